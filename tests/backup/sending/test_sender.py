"""When a sender makes copies and begins timelines."""

import asyncio
import re
from copy import copy as shallow_copy
from dataclasses import replace
from itertools import pairwise
from unittest.mock import Mock

import pytest

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.folder import ID_NAME
from kvshim.backup.layout import catalog
from kvshim.backup.layout.encryption import AgeCipher, KeyFileError, Keyring, read_keyring
from kvshim.backup.layout.names import TimelineName
from kvshim.backup.restore.restore_plan import RestorePoint, plan_restore
from kvshim.backup.sending import full_backups, housekeeping, resuming, sender, sender_assignment
from kvshim.backup.sending.change_sender import PENDING_BYTES_MAX
from kvshim.backup.sending.sender_assignment import Assignment, SenderAssignment
from kvshim.backup.work import copier
from kvshim.backup.work.jobs import UploadJob
from kvshim.base.errors import KvshimError
from kvshim.logs import LogEvent
from raft.core.types import Compacted
from raft.interface import Index, ProposalDropped
from tests.support.backup_senders import Member, newest, settled
from tests.support.backups import CLUSTER, content
from tests.support.messages import pattern, says, wording
from tests.support.waiting import async_wait_until

pytestmark = [pytest.mark.long, pytest.mark.tiny_limits]


async def test_sender_makes_a_copy_before_changes_take_long_to_apply(pair, monkeypatch):
    monkeypatch.setattr(full_backups, "REPLAY_ENTRIES_MAX", 100)

    def has_no_copy_due():
        return pair.source.index - pair.member.sender.progress.position.full_backup_index < 100

    await pair.write()
    for _ in range(12):
        await pair.write(25)
        await async_wait_until(has_no_copy_due, 30)
    (timeline,) = await pair.timelines()
    copies = [copy.index for copy in timeline.full_backups]
    assert len(copies) >= 3
    assert all(after - before >= 75 for before, after in pairwise(copies))


async def test_sender_makes_no_further_copies_of_a_quiet_cluster(pair):
    await pair.restart(copy_seconds=0)
    await pair.write()
    await async_wait_until(lambda: pair.member.sender.progress.position.full_backup_index == 21, 30)
    (before,) = await pair.timelines()
    await asyncio.sleep(0.5)
    (after,) = await pair.timelines()
    assert len(after.full_backups) == len(before.full_backups)


async def test_sender_begins_a_timeline_if_the_log_was_cut_before_sending(pair):
    await pair.write()
    await pair.member.kill()
    pair.source.write(50)
    pair.source.log.compact(Index(pair.source.index - 5))
    pair.member.start()
    await settled([pair.member], pair.source)
    first, second = await pair.timelines()
    assert first.end[0].index < second.full_backups[0].index
    assert first.owner.history == second.owner.history


async def test_sender_begins_a_timeline_if_the_clock_goes_back(pair, tmp_path):
    """Writes with the wrong time can still be restored, by that time."""
    await pair.write(40)
    wrong_ms = pair.source.time_ms
    pair.source.time_ms -= 3_600_000
    await pair.write(40)
    await pair.write(40)
    assert len(await pair.timelines()) == 2
    for number, time_ms in enumerate([wrong_ms, pair.source.time_ms]):
        plan = await plan_restore(pair.source.place, RestorePoint(time_ms=time_ms), Keyring())
        store, _ = await plan.rebuild(tmp_path / f"{number}.db", lambda _: lambda *_: None)
        assert content(store) == pair.source.contents[store.applied_index]
        assert (store.applied_index > 45) is (time_ms != wrong_ms)
        store.close()


async def test_sender_begins_a_timeline_if_the_last_entry_was_replaced(pair):
    """A sole member that was put back to an older copy of its directory reuses index and term."""
    await pair.write(30)
    member, source = pair.member, pair.source
    await member.kill()
    last = source.log.last_index
    entry = source.log.entries(last, last, 1)[0]
    entry.data = entry.data + source._command(last).SerializeToString()
    source.log.append([entry])  # replaces the last one
    member.assignment = SenderAssignment(1, member.now)
    member.start()
    source.write(5)
    await settled([member], source)
    abandoned, present = await pair.timelines()
    assert abandoned.owner.history != present.owner.history, "its last entries are not superseded"
    assert len(member.sender.report().other_clusters) == 1


async def test_sender_asked_for_a_copy_at_once_begins_the_only_timeline(pair):
    """The copy is requested before the leader has named a sender."""
    await pair.member.kill()
    pair.member.start()
    done = await pair.member.sender.back_up_now()
    assert done.verified
    await pair.write()
    (timeline,) = await pair.timelines()
    assert timeline.full_backups[-1].verified


async def test_member_that_has_just_joined_adds_its_copy_to_the_senders_timeline(pair, monkeypatch):
    """Its log begins after the last file of changes, so only the leader can name the timeline."""
    await pair.restart(copy_seconds=1e6)
    await pair.write()
    member = pair.member
    joined = Member(member.number + 1, pair.source, member.place, member.assignment)
    monkeypatch.setattr(resuming, "read_after", Mock(side_effect=Compacted))

    assert (await joined.make_sender().back_up_now()).verified

    (timeline,) = await pair.timelines()
    assert timeline.full_backups[-1].index == pair.source.index


async def test_members_asked_for_copies_in_a_clusters_first_second_share_one_timeline(
    pair, monkeypatch
):
    monkeypatch.setattr(sender_assignment, "GATHER_SECONDS", 0.5)
    await pair.member.kill()
    files = await pair.source.place.files("")
    await pair.source.place.delete([file.name for file in files if "/" in file.name])
    place, assignment = pair.member.place, SenderAssignment(1, pair.member.now)
    members = [Member(number, pair.source, place, assignment) for number in (2, 3, 4)]
    for member in members:
        member.start()
    try:
        done = await asyncio.gather(*(member.sender.back_up_now() for member in members))
    finally:
        await asyncio.gather(*(member.kill() for member in members))

    assert all(each.verified for each in done)
    events = [event for member in members for event, _ in member.logger.lines]
    assert events.count(LogEvent.BACKUP_TIMELINE) == 1


async def test_verified_backup_of_another_member_ends_the_senders_warning(pair, tmp_path):
    await pair.restart(copy_seconds=1e6)
    member = pair.member
    await pair.write()
    await member.sender.back_up_now()
    await pair.write()
    max(tmp_path.glob("**/changes/*")).write_bytes(b"damaged")
    assert not (await member.sender.back_up_now()).verified
    await member.sender.prune(dry_run=True)  # surveys the destination
    await pair.write()
    assert member.sender.report().unverified

    other = Member(member.number + 1, pair.source, member.place, member.assignment)
    assert (await other.make_sender().back_up_now()).verified

    await async_wait_until(lambda: not member.sender.report().unverified, 30)


async def test_sender_begins_a_timeline_if_the_place_was_emptied(pair):
    """Somebody deleted the bucket's content; only the id of the place is left."""
    await pair.write()
    await asyncio.sleep(0.2)
    (before,) = await pair.timelines()
    files = await pair.source.place.files("")
    await pair.source.place.delete([file.name for file in files if "/" in file.name])
    await pair.write()
    after = await pair.timelines()
    assert [each.name for each in after if each.full_backups] != [before.name]
    assert says(str(pair.member.logger.lines), wording("backup_sender.sent_again"))


async def test_sender_surveys_another_disk_at_once(pair, monkeypatch):
    await pair.write()
    monkeypatch.setattr(housekeeping, "CHECK_SECONDS", 3600)
    monkeypatch.setattr(housekeeping, "SURVEY_SECONDS", 3600)
    await async_wait_until(lambda: pair.member.sender.report().verified_ms, 30)
    await asyncio.sleep(0.5)  # for the survey that follows a full backup
    place = pair.source.place
    await place.delete([file.name for file in await place.files("") if "/" in file.name])
    await place.put(ID_NAME, b"another disk\n")
    await pair.write()
    assert any(timeline.full_backups for timeline in await pair.timelines())


async def test_sender_sends_the_entries_of_an_emptied_file_again(pair):
    await pair.write()
    await pair.write()
    place = pair.source.place
    (timeline,) = await pair.timelines()
    emptied = timeline.changes[-1]
    await pair.write()
    await place.put(timeline.folder + emptied.file, b"")

    async def is_whole():
        found = (await pair.timelines())[-1]
        if found.end[0].index != pair.source.index:
            return False
        needed = found.since(found.full_backups[-1].index)
        return all([await place.get(found.folder + each.file) for each in needed])

    await async_wait_until(is_whole, 30)


async def test_sender_gives_a_single_write_its_own_moment(pair):
    """The write can be restored by its time, even if nothing follows it."""
    for _ in range(25):
        await pair.write(1)
        (timeline,) = await pair.timelines()
        assert timeline.end[1] == pair.source.time_ms


async def test_sender_warns_once_of_an_ambiguous_key_file_and_still_uses_it(pair, tmp_path):
    text = "the new passphrase\nthe old passphrase"
    await pair.write()
    await pair.member.kill()
    pair.member.key_file = tmp_path / "key"
    pair.member.key_file.write_text(text)
    pair.member.start()
    await pair.write()
    await pair.member.sender.progress.destination.read_keys()
    warning = wording("backup_key.joined", line=1, last=2)
    assert sum(says(str(line), warning) for line in pair.member.logger.lines) == 1
    *_, timeline = await pair.timelines()
    assert timeline.key == Keyring([text]).named("", timeline.cluster_id).name


@pytest.mark.parametrize(
    ("pod", "mode", "advised"),
    [("", 0o440, ["600"]), ("a/b-0", 0o440, []), ("a/b-0", 0o444, ["0440"])],
)
async def test_sender_advises_a_key_mode_that_can_be_set(pair, monkeypatch, pod, mode, advised):
    monkeypatch.setenv("KVSHIM_POD", pod)
    await pair.write()
    await pair.member.kill()
    pair.member.key_file = key = pair.member.log_path.with_name("key")
    key.write_text("a long passphrase")
    key.chmod(mode)
    pair.member.start()
    await pair.member.sender.progress.destination.read_keys()
    assert re.findall(r"(?:chmod|mode) (\d+)", str(pair.member.logger.lines)) == advised


async def test_sender_begins_a_timeline_for_another_key(pair, tmp_path):
    """The key was changed, or members have different keys."""
    await pair.write()
    sealed_with = []
    for number in (1, 2):
        key_file = tmp_path / f"key-{number}"
        key_file.write_text(f"a passphrase with the number {number}")
        key_file.chmod(0o600)
        await pair.member.kill()
        pair.member.key_file = key_file
        pair.member.start()
        await pair.write()
        sealed_with.append(read_keyring(key_file))
    plain, first, second = await pair.timelines()
    assert not plain.key
    assert len({first.key, second.key}) == 2
    (derived,) = pair.member.sender.progress.job().secrets
    assert AgeCipher(derived).name == second.key, "a job need not derive the key again"
    with pytest.raises(KeyFileError, match=pattern(wording("restore.wrong_key", key=second.key))):
        await plan_restore(pair.source.place, RestorePoint(), sealed_with[0])
    plan = await plan_restore(pair.source.place, RestorePoint(), sealed_with[1])
    store, rebuilt = await plan.rebuild(tmp_path / "restored.db", lambda _: lambda *_: None)
    assert content(store) == pair.source.contents[pair.source.index]
    assert not rebuilt.problems
    store.close()


async def test_sender_without_room_for_a_copy_leaves_no_timelines(pair, tmp_path, monkeypatch):
    await pair.write()
    await pair.member.kill()
    monkeypatch.setattr(copier, "SPARE_BYTES", 1 << 62)
    pair.member.key_file = tmp_path / "key"
    pair.member.key_file.write_text("a passphrase for the backups")
    pair.member.key_file.chmod(0o600)
    pair.member.start()
    await async_wait_until(
        lambda: says(pair.member.sender.failure, wording("store.no_space_for_copy")), 20
    )
    await asyncio.sleep(0.5)
    assert len(await catalog.timeline_names(pair.source.place, CLUSTER)) <= 2


async def test_sender_makes_concurrently_requested_copies_one_by_one(pair):
    await pair.write()
    done = await asyncio.gather(*(pair.member.sender.back_up_now() for _ in range(3)))
    assert all(each.verified for each in done)


async def test_sender_sends_removed_changes_again(pair):
    """Changes after a lost file could not be restored."""
    await pair.write()
    for _ in range(3):
        await pair.write()
    (timeline,) = await pair.timelines()
    lost = next(name for name in timeline.changes if name.first > timeline.full_backups[-1].index)
    await pair.source.place.delete([timeline.folder + lost.file])
    await settled([pair.member], pair.source)
    (timeline,) = await pair.timelines()
    assert timeline.end[0].index == pair.source.index
    assert lost.first in {name.first for name in timeline.changes}


async def begin_timeline_elsewhere(pair):
    """As another member of the same cluster does."""
    source, (first,) = pair.source, await pair.timelines()
    source.timeline = TimelineName(2, source.time_ms)
    await source.place.put(source.folder + replace(first.owner, first_index=source.index).file, b"")
    await source.copy()


class Refusing:
    """An assignment that names another member."""

    def ask(self, _request):
        return Assignment(may_send=False)


async def test_sender_named_again_continues_the_newest_timeline(pair):
    await pair.write()
    member = pair.member
    assignment, member.assignment = member.assignment, Refusing()
    await async_wait_until(lambda: not member.sender.sends, 60)
    await member.sender.back_up_now()
    await begin_timeline_elsewhere(pair)
    member.assignment = assignment
    await pair.write()
    assert [each.name.number for each in await pair.timelines()] == [1, 2]


async def test_sender_leaves_its_timeline_for_a_newer_one(pair):
    await pair.write()
    await begin_timeline_elsewhere(pair)
    await pair.write()
    assert [each.name.number for each in await pair.timelines()] == [1, 2]


async def test_sender_whose_clock_is_ahead_deletes_nothing(pair):
    await pair.write()
    await pair.member.sender.back_up_now()
    (timeline,) = await pair.timelines()
    kept = {copy.index for copy in timeline.full_backups}
    await pair.write()
    await pair.member.sender.back_up_now()
    pair.source.time_ms += 40 * 86_400_000
    await pair.write()
    await pair.member.sender.back_up_now()
    assert kept <= {copy.index for each in await pair.timelines() for copy in each.full_backups}


async def test_restore_point_is_not_that_of_an_earlier_full_backup_with_a_clock_ahead(pair):
    await pair.write()
    sender, other = pair.member.sender, shallow_copy(pair.source)
    other.timeline, other.time_ms = sender.progress.position.timeline, other.time_ms + 600_000
    await other.copy()
    await pair.write()
    await async_wait_until(lambda: sender.report().full_backup_ms == other.time_ms, 30)
    assert sender.report().sent_ms <= pair.source.time_ms


async def test_changes_count_as_sent_once_their_first_copy_is(pair):
    may_end = asyncio.Event()
    run_job = pair.member.run_job

    async def upload_late(job, on_report):
        if isinstance(job, UploadJob):
            await may_end.wait()
        return await run_job(job, on_report)

    pair.member.run_job = upload_late
    pair.source.write(20)
    while not (found := await pair.timelines()) or not found[0].changes:
        pair.source.write(1)
        await asyncio.sleep(0.01)
    pair.source.time_ms += 60_000
    report = pair.member.sender.report()
    assert (report.sent_ms, report.lag_seconds >= 60) == (0, True)

    may_end.set()
    await async_wait_until(lambda: pair.member.sender.report().sent_ms, 10)


async def test_sender_sends_only_what_is_committed_in_its_own_log(pair):
    await pair.write()
    pair.member.uncommitted = 5
    pair.source.write(20)
    last = pair.source.index
    await asyncio.sleep(0.3)
    (timeline,) = await pair.timelines()
    assert max((each.last.index for each in timeline.changes), default=0) <= last - 5


async def test_sender_begins_a_timeline_when_the_cluster_version_rises(pair):
    """The older program refuses a timeline that ends with a newer file."""
    pair.source.cluster_version = 7
    await pair.write()
    pair.source.cluster_version = 9
    await pair.write()
    old, new = await pair.timelines()
    assert (old.end[0].index, new.end[0].index) == (21, 41)


async def test_idle_sender_shows_that_it_is_alive_without_a_file_of_changes(pair):
    await pair.write()
    (before,) = await pair.timelines()
    pair.source.wait(4)
    await async_wait_until(lambda: pair.member.sender.report().sent_ms == pair.source.time_ms, 30)
    (after,) = await pair.timelines()
    assert (after.end, after.changes) == ((before.end[0], pair.source.time_ms), before.changes)


async def test_moments_that_nobody_noted_are_not_offered(pair):
    await pair.write()
    await pair.member.kill()
    pair.source.write(300)
    pair.member.start()
    await pair.write()
    (timeline,) = await pair.timelines()
    (gap,) = timeline.gaps
    assert gap.to_ms - gap.from_ms >= 30_000
    with pytest.raises(KvshimError, match=pattern(wording("restore.time_in_gap"))):
        await plan_restore(pair.source.place, RestorePoint(gap.from_ms + 15_000), Keyring())


async def test_burst_of_large_values_is_sent_before_its_time(pair):
    await pair.restart(send_seconds=3600)
    await pair.write()
    await pair.member.sender.back_up_now()
    pair.source.write(3)
    await asyncio.sleep(0.1)
    assert await newest(pair.source) < pair.source.index
    pair.member.bytes_written += PENDING_BYTES_MAX
    await settled([pair.member], pair.source)


@pytest.mark.ci
async def test_stop_sends_what_is_left_or_says_that_it_could_not(pair, monkeypatch):
    await pair.write()
    await pair.member.kill()
    pair.source.write(7)
    await pair.member.sender.flush()
    assert await newest(pair.source) == pair.source.index
    assert (await pair.timelines())[0].idle.index == pair.source.index, "it shows a lost last file"

    pair.source.write(7)
    monkeypatch.setattr(sender, "FLUSH_SECONDS_MAX", 0.05)
    pair.member.place.put = lambda *_: asyncio.Event().wait()
    await pair.member.sender.flush()
    assert says(str(pair.member.logger.lines[-1]), wording("backup_sender.not_flushed"))


async def test_successor_continues_without_waiting_for_a_listing(pair):
    first, source = pair.member, pair.source
    await pair.write()
    second = Member(2, source, first.place, first.assignment)
    second.copy_seconds, second.run_job = 1_000_000, lambda *_: asyncio.Event().wait()
    second.start()
    try:
        await async_wait_until(lambda: second.sender.progress.position, 30)
        await first.kill()
        source.write(20)
        await settled([second], source)
    finally:
        await second.kill()
    assert len(await pair.timelines()) == 1


async def test_silent_destination_does_not_keep_the_sender_from_reporting(pair):
    await pair.write()
    member, asked = pair.member, []
    member.place.put = lambda *_: asyncio.Event().wait()
    ask = member.ask_leader
    member.ask_leader = lambda report: asked.append(report) or ask(report)
    pair.source.write(20)
    await asyncio.sleep(0.05)
    pair.source.wait(40)
    await async_wait_until(lambda: asked and asked[-1].report.lag_seconds >= 40, 30)


async def test_relieved_sender_does_not_go_back_to_an_older_position(pair):
    """Its last upload may end after its last report."""
    await pair.write()
    member = pair.member
    await async_wait_until(lambda: member.sender.progress.position.at.index == 21, 30)
    older = member.sender.progress.position
    await pair.write()
    await async_wait_until(lambda: member.sender.progress.position.at.index == 41, 30)
    member.assignment.ask = lambda *_: Assignment(may_send=False, position=older)
    await async_wait_until(lambda: not member.sender.sends, 30)
    assert member.sender.progress.position.at.index == 41


async def test_member_whose_destination_does_not_open_tells_the_leader(pair):
    member = pair.member
    await member.kill()
    member.assignment = SenderAssignment(member.number, lambda: 0.0)
    restarted = member.make_sender()
    await restarted.ask_for_assignment()
    assert not member.assignment.candidates()
    member.uptime_skipped += sender.OPEN_SECONDS
    await restarted.ask_for_assignment()
    (report,) = member.assignment.reports()
    assert says(report.error, wording("backup_sender.still_opening"))
    assert not restarted.sends


@pytest.mark.parametrize("step", ["full backup", "resuming"])
@pytest.mark.parametrize("lost", ["leader", "destination"])
async def test_relieved_sender_forgets_only_a_failure_for_lack_of_a_leader(
    pair, monkeypatch, step, lost
):
    async def read_index():
        raise ProposalDropped("no leader")

    monkeypatch.setattr(sender, "FAILURE_SECONDS", 3600)
    await pair.write()
    member = pair.member
    await member.kill()
    if lost == "leader":
        member.read_index = read_index
    else:
        member.place._fail_at_random = Mock(side_effect=DestinationError("503"))
    if step == "resuming":
        member.uncommitted, member.assignment = 1, SenderAssignment(member.number, member.now)
    else:
        member.copy_seconds = 0
        pair.source.write(20)
    member.start()
    await async_wait_until(lambda: member.sender.failure, 30)
    member.assignment.ask = lambda *_: Assignment(may_send=False)
    await async_wait_until(lambda: not member.sender.sends, 30)
    await member.kill()
    member.uptime_skipped += sender.RETRY_SECONDS
    await member.sender.send()
    assert bool(member.sender.report().error) == (lost == "destination")


@pytest.mark.parametrize("verified", [True, False])
async def test_relieved_sender_forgets_its_failure_once_backup_now_is_verified(
    pair, monkeypatch, verified
):
    """Status tells the user to check with that command, and `kvshim setup` runs it."""
    monkeypatch.setattr(sender, "FAILURE_SECONDS", 3600)
    await pair.write()
    member = pair.member
    member.place._fail_at_random = Mock(side_effect=DestinationError("503"))
    pair.source.write(1)
    await async_wait_until(lambda: member.sender.failure, 30)
    member.assignment.ask = lambda *_: Assignment(may_send=False)
    await async_wait_until(lambda: not member.sender.sends, 30)
    await member.kill()  # an upload that is under way would succeed, and end the failure
    member.place._fail_at_random = Mock()
    assert member.sender.report().error

    make = member.sender.full_backups.make

    async def make_with_that_result(pin):
        return replace(await make(pin), verified=verified)

    monkeypatch.setattr(member.sender.full_backups, "make", make_with_that_result)
    await member.sender.back_up_now()
    await member.sender.send()
    assert bool(member.sender.report().error) != verified
