"""A large store gets its full backups less often, and its changes are read back in between."""

import os
from dataclasses import replace

import pytest
from pyrage import x25519

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout.histories import read_histories
from kvshim.backup.sending import sender_assignment
from kvshim.backup.sending.pacing import paced_seconds
from kvshim.backup.work import copier
from kvshim.backup.work.jobs import ReadBackJob, UploadJob
from kvshim.backup.work.retention import newest_uptime
from kvshim.logs import LogEvent
from kvshim.store.backend.repairs import RECORD_NAME, Part, begin_repair, update_repair_time
from tests.support.backup_senders import Flaky, Member, send_to
from tests.support.backups import Source

pytestmark = [pytest.mark.long, pytest.mark.ci]

HOUR = 3600


class Hours:
    """Steps the senders by hand, so that a test can tell that nothing was due."""

    def __init__(self, member):
        self.source, self.member = member.source, member
        self.members = [self.member]

    def add_member(self, **settings):
        own = self.member
        other = Member(2, self.source, own.place, own.assignment)
        vars(other).update(copy_seconds=None, store_bytes=own.store_bytes, key_file=own.key_file)
        vars(other).update(settings)
        other.make_sender()
        self.members.append(other)
        return other

    async def tick(self):
        for _ in range(4):
            for member in self.members:
                member.uptime_skipped += 1
                await member.sender.ask_for_assignment()
                await member.sender.send()
                await member.sender.full_backups.finish()
                await member.sender.full_backups.pacing.look_for_repair()

    async def live(self, hours, writes=3):
        """What each hour has ended with: `r` for a read-back, `F` for a full backup, or `-`."""
        ends = []
        for _ in range(hours):
            for member in self.members:
                member.jobs.clear()
            if writes:
                self.source.write(writes)
            await self.tick()
            self.source.wait(HOUR)
            for member in self.members:
                member.uptime_skipped += HOUR
            await self.tick()
            kinds = (type(job) for member in self.members for job in member.jobs)
            ends.append("".join({ReadBackJob: "r", UploadJob: "F"}.get(k, "") for k in kinds))
        return " ".join(end or "-" for end in ends)

    async def copies_in(self, minutes):
        """How often the store is copied, while clients write."""
        self.member.jobs.clear()
        for _ in range(minutes):
            self.source.write(1)
            self.member.uptime_skipped += 60
            await self.member.sender.send()
            await self.member.sender.full_backups.finish()
        return sum(isinstance(job, UploadJob) for job in self.member.jobs)

    def logged(self, event):
        return [fields for name, fields in self.member.logger.lines if name == event]


@pytest.fixture
async def large(tmp_path, monkeypatch):
    """A store of 600 MiB, with encrypted backups of which the first is just verified."""
    (tmp_path / "place").mkdir()
    source = Source(tmp_path / "source", await Folder.open(tmp_path / "place"))
    send_to(place := Flaky(source.place, None), monkeypatch)
    monkeypatch.setattr(copier, "require_space", lambda *_: None)
    monkeypatch.setattr(sender_assignment, "GATHER_SECONDS", 0)
    member = Member(1, source, place, sender_assignment.SenderAssignment(9, lambda: 0.0))
    member.copy_seconds, member.store_bytes, member.key_file = None, 600 << 20, tmp_path / "key"
    member.key_file.touch(0o600)
    member.key_file.write_text(str(x25519.Identity.generate()))
    member.make_sender()
    hours = Hours(member)
    await hours.tick()
    assert member.sender.report().verified_ms
    yield hours
    source.close()


def test_interval_is_an_hour_for_each_100_mib_up_to_six():
    sizes = (0, 100, 101, 500, 501, 8000)
    assert [paced_seconds(mib << 20) / HOUR for mib in sizes] == [1, 1, 2, 5, 6, 6]


async def test_large_store_is_read_back_hourly_and_copied_every_six_hours(large, tmp_path):
    assert await large.live(7) == "r r r r r F r"
    assert [line["files"] for line in large.logged(LogEvent.CHANGES_READ_BACK)] == [1] * 6
    assert len(list(tmp_path.glob("place/*/*/index/*"))) == 1


@pytest.mark.parametrize(
    ("settings", "ends"),
    [
        ({"store_bytes": 100 << 20}, "F F"),
        ({"copy_seconds": HOUR}, "F F"),
        ({"copy_seconds": 2 * HOUR}, "- F"),
    ],
)
async def test_small_store_and_set_interval_are_not_paced(large, settings, ends):
    vars(large.member).update(settings)
    large.member.make_sender()
    assert await large.live(2) == ends


async def test_restarts_postpone_neither_backups_nor_their_expiry(large):
    for _ in range(5):
        large.member.make_sender()
        assert set(await large.live(1)) == {"r"}
    (history,) = await read_histories(large.source.place)
    age_ms = newest_uptime(history) - history.latest.full_backups[-1].uptime_ms
    assert round(age_ms / 1000 / HOUR) == 5
    assert await large.live(1) == "F"


async def test_next_sender_keeps_the_schedule(large):
    other = large.add_member()
    assert await large.live(4) == "r r r r"
    large.members = [other]
    other.assignment = sender_assignment.SenderAssignment(9, lambda: 0.0)
    assert await large.live(2) == "rr F"


async def test_damaged_changes_are_followed_by_hourly_backups_until_one_verifies(large, tmp_path):
    large.source.write(3)
    await large.tick()
    max(tmp_path.glob("place/*/*/changes/*")).write_bytes(b"damaged")
    assert await large.live(1) == "rF"
    assert large.member.sender.report().unverified
    large.member.make_sender()
    assert await large.live(2) == "F r"


async def test_file_that_is_lost_after_its_read_back_fails_the_next(large, tmp_path):
    await large.live(2)
    min(tmp_path.glob("place/*/*/changes/*")).unlink()
    sender = large.member.sender
    assert not await sender.full_backups.pacing.read_back(sender.progress.position)


def member_with_own_repairs(large):
    """Repairs are recorded beside the log, which the members of these tests share."""
    other = large.add_member()
    other.log_path = other.directory / "raft.db"
    return other


async def test_repair_of_any_member_brings_one_early_backup(large):
    other = member_with_own_repairs(large)
    assert await large.live(1) == "r"
    update_repair_time(other.directory)
    assert await large.live(2) == "F r"


async def test_idle_store_gets_one_backup_after_a_repair(large):
    other = member_with_own_repairs(large)
    assert await large.live(1, writes=0) == "-"
    update_repair_time(other.directory)
    assert await large.live(2, writes=0) == "F -"


async def test_idle_store_gets_a_backup_after_a_failed_verification(large, tmp_path):
    large.source.write(3)
    await large.tick()
    max(tmp_path.glob("place/*/*/changes/*")).write_bytes(b"damaged")
    assert await large.live(3, writes=0) == "rF F -"
    assert not large.member.sender.report().unverified


@pytest.mark.parametrize(
    ("hours_ago", "ends"), [(0, "F r"), (0.5, "F r"), (2, "r r")], ids=["new", "slow clock", "old"]
)
async def test_repair_before_the_start_counts_unless_it_is_backed_up(large, hours_ago, ends):
    begin_repair(large.source.directory, Part.STORE, "a finding")
    at = large.source.time_ms / 1000 - hours_ago * HOUR
    os.utime(large.source.directory / RECORD_NAME, (at, at))
    large.member.make_sender()
    assert await large.live(2) == ends


async def test_hour_that_is_set_on_another_member_is_kept(large):
    large.add_member(copy_seconds=HOUR)
    assert await large.live(2) == "F F"


async def test_backups_stay_hourly_beside_a_member_that_objects(large):
    report = replace(large.member.sender.report(), member_id=2, sends=False)
    large.member.assignment.ask(sender_assignment.AssignmentRequest(report))
    assert await large.live(2) == "F F"


@pytest.mark.parametrize("has_second", [False, True])
async def test_late_hash_leaves_a_backup_unverified_unless_another_came(
    large, monkeypatch, has_second
):
    member = large.member
    monkeypatch.setattr(copier, "_HASH_SECONDS_MAX", 0.01)
    member.store_bytes = 0
    member.hashes = [lambda _: None, *member.hashes * has_second]
    large.source.write(3)
    await large.tick()
    done = await member.sender.back_up_now()
    (history,) = await read_histories(large.source.place)
    backup = history.latest.full_backups[-1]
    assert (backup.name.stem, backup.verified, done.verified) == (done.stem, has_second, has_second)
    (line,) = large.logged(LogEvent.BACKUP_HASH_LATE)
    assert member.sender.report().unverified == ("" if has_second else line["reason"])


async def refuse(*_):
    raise DestinationError("refused")


@pytest.fixture
async def due(large):
    """A full backup is due."""
    large.source.write(1)
    await large.tick()
    large.source.wait(6 * HOUR)
    await large.member.sender.changes.record_moment(1)
    await large.member.sender.housekeeping.locate()
    return large


async def test_store_is_not_copied_during_an_outage(due, monkeypatch):
    with monkeypatch.context() as outage:
        outage.setattr(due.source.place, "exists", refuse)
        assert await due.copies_in(3) == 0
        assert due.member.sender.report().error
    assert await due.copies_in(1) == 1


async def test_failing_upload_is_repeated_ever_more_rarely(due, monkeypatch):
    with monkeypatch.context() as nearly_full:
        nearly_full.setattr(due.source.place, "put_file", refuse)
        await due.copies_in(10)
        assert await due.copies_in(8) == 1
        assert due.member.sender.report().error
    due.member.uptime_skipped += HOUR
    assert await due.copies_in(2) == 1
    assert not due.member.sender.report().error


async def copies_in_turns(hours, turns):
    """Failing members take turns to send, and each forgets its failure in between."""
    member, copies = hours.member, 0
    for _ in range(turns):
        member.sender.sends = False
        member.uptime_skipped += 61
        await member.sender.send()
        assert not member.sender.report().error
        member.sender.sends = True
        copies += await hours.copies_in(1)
        await member.sender.send()
        assert member.sender.report().error
    return copies


@pytest.mark.parametrize("refused", [["put_file"], ["put_file", "put"]])
async def test_pause_between_failed_copies_outlasts_a_change_of_sender(due, monkeypatch, refused):
    for name in refused:
        monkeypatch.setattr(due.source.place, name, refuse)
    await copies_in_turns(due, 12)
    assert await copies_in_turns(due, 8) == 1


async def test_backup_by_another_member_ends_the_pause_between_failed_copies(due, monkeypatch):
    with monkeypatch.context() as nearly_full:
        nearly_full.setattr(due.source.place, "put_file", refuse)
        await due.copies_in(12)
    other = Member(2, due.source, due.member.place, due.member.assignment)
    other.key_file = due.member.key_file
    await other.make_sender().back_up_now()
    await due.member.sender.prune(dry_run=True)  # whose survey finds it
    due.source.write(1)
    await due.tick()
    due.source.wait(6 * HOUR)
    await due.member.sender.changes.record_moment(1)
    await due.member.sender.housekeeping.locate()
    assert await due.copies_in(1) == 1
    assert not due.member.sender.report().error


async def test_full_backup_follows_as_soon_as_changes_are_accepted_again(due, monkeypatch):
    with monkeypatch.context() as full:
        full.setattr(due.source.place, "put_file", refuse)
        full.setattr(due.source.place, "put", refuse)
        assert await due.copies_in(10) == 7
    assert await due.copies_in(2) == 1


async def test_first_full_backup_of_a_timeline_is_repeated_every_minute(large, monkeypatch):
    large.member.key_file.write_text(str(x25519.Identity.generate()))
    await large.member.sender.progress.destination.read_keys()
    monkeypatch.setattr(large.source.place, "put_file", refuse)
    assert await large.copies_in(8) == 8
