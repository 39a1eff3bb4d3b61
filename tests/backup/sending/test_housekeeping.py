"""What a running sender deletes, and what it warns of."""

import asyncio
from contextlib import closing
from dataclasses import replace

import pytest

from kvshim.backup.destination.destinations import DeleteRefused, DestinationError
from kvshim.backup.layout.encryption import AgeCipher, Keyring, key_of, read_keyring
from kvshim.backup.layout.histories import read_histories
from kvshim.backup.layout.markers import Mark
from kvshim.backup.restore.restore_plan import RestorePoint, plan_restore
from kvshim.backup.sending import left_behind
from kvshim.backup.sending.host import NotCaughtUp
from kvshim.backup.sending.sender_assignment import SenderAssignment
from kvshim.base.errors import KvshimError
from kvshim.store.apply.members import store_founding
from tests.support.backup_senders import Member, newest, settled
from tests.support.backups import Source
from tests.support.messages import pattern, says, wording
from tests.support.waiting import async_wait_until

pytestmark = pytest.mark.long

DAY = 86_400


async def backups_of_three_days(pair, pin=""):
    for day in range(3):
        await pair.write()
        assert (await pair.member.sender.back_up_now("" if day else pin)).verified
        await pair.member.sender.prune(dry_run=True)
        pair.member.uptime_skipped += DAY


def keep_an_hour(member, *unpublished):
    member.kept = replace(member.kept, keep_ms=3_600_000, keep_daily_ms=0, unpublished=unpublished)


async def copies(pair):
    return [copy for timeline in await pair.timelines() for copy in timeline.full_backups]


async def until_copies(pair, count):
    async def has_them():
        return len(await copies(pair)) == count

    await async_wait_until(has_them, 30, pair.member.sender.report)


async def reported(member, name):
    return await async_wait_until(
        lambda: getattr(member.sender.report(), name), 30, member.sender.report
    )


async def test_full_destination_heals_when_the_retention_is_lowered(pair):
    await backups_of_three_days(pair)
    member, folder = pair.member, pair.source.place

    async def put_unless_full(name, data):
        if len(await copies(pair)) > 1:
            raise DestinationError("it is full")
        await folder.put(name, data)

    member.place.put = put_unless_full
    pair.source.write(5)
    await reported(member, "error")
    keep_an_hour(member)
    await settled([member], pair.source)
    await async_wait_until(lambda: not member.sender.failure, 30)


async def test_time_in_which_nobody_ran_does_not_count(pair):
    await backups_of_three_days(pair)
    pair.member.assignment = SenderAssignment(1, pair.member.now)
    await pair.restart(uptime_skipped=400 * DAY)
    assert (await pair.member.sender.prune(dry_run=False)).full_backups == 0


async def test_nothing_is_deleted_or_pinned_while_an_older_member_remains(pair):
    keep_an_hour(pair.member, "old-member")
    await pair.write()
    for _ in range(2):
        await pair.member.sender.back_up_now()
        await pair.write()
        pair.member.uptime_skipped += DAY
    blocked = wording("backup_prune.unpublished", members="old-member")
    assert says(await reported(pair.member, "not_deleted"), blocked)
    with pytest.raises(KvshimError, match=pattern(blocked)):
        await pair.member.sender.prune(dry_run=False)
    with pytest.raises(KvshimError, match=pattern(wording("backup_now.pin_refused"))):
        await pair.member.sender.back_up_now("before")
    assert not any(getattr(job, "retention", None) for job in pair.member.jobs[2:])
    keep_an_hour(pair.member)
    await until_copies(pair, 1)


async def test_pinned_backup_stays_and_is_restored_by_its_name(pair):
    await backups_of_three_days(pair, pin="before")
    with pytest.raises(KvshimError, match=pattern(wording("backup_now.pin_taken", pin="before"))):
        await pair.member.sender.back_up_now("before")
    keep_an_hour(pair.member)
    await until_copies(pair, 2)
    plan = await plan_restore(pair.source.place, RestorePoint(pin="before"), Keyring())
    assert plan.target.index == 21


async def test_refused_deletes_are_a_warning_while_backups_go_on(pair):
    await backups_of_three_days(pair)

    async def refuse(_names):
        raise DeleteRefused("403")

    pair.member.place.delete = refuse
    keep_an_hour(pair.member)
    assert await reported(pair.member, "not_deleted") == "403"
    await pair.write()
    del pair.member.place.delete
    await async_wait_until(lambda: not pair.member.sender.report().not_deleted, 30)


async def test_replaced_key_file_is_used_and_reported_until_it_holds_both_keys(pair):
    first, second = (key_of(f"passphrase number {number}", 1) for number in (1, 2))
    key_file = pair.key_file(first)
    await pair.restart(key_file=key_file)
    await pair.write()
    pair.key_file(second)
    assert (await pair.member.sender.back_up_now()).verified
    await plan_restore(pair.source.place, RestorePoint(), read_keyring(key_file))
    lacking = wording("backup_sender.key_lacking", key=AgeCipher(first).name)
    assert await reported(pair.member, "key_problem") == lacking

    pair.key_file(f"{second}\n{first}\n")
    await async_wait_until(lambda: not pair.member.sender.report().key_problem, 30)
    key_file.unlink()
    assert str(key_file) in await reported(pair.member, "key_problem")
    await pair.write()
    assert (await pair.timelines())[-1].key == AgeCipher(second).name


async def test_forgotten_key_is_reported(pair):
    await pair.restart(key_file=pair.key_file(key_of("a passphrase of some length", 1)))
    await pair.write()
    await pair.restart(key_file=None)
    assert says(await reported(pair.member, "key_problem"), wording("backup_sender.key_forgotten"))


@pytest.mark.parametrize("other", ["replaced", "ran-again", "unrelated"])
async def test_only_a_replaced_history_needs_no_warning_before_the_first_backup(
    pair, tmp_path, monkeypatch, other
):
    """`etcdutl snapshot restore` keeps the cluster's id."""
    monkeypatch.setattr(left_behind, "CLOCK_MS_MIN", 0)  # or the test's clock counts as not set
    await pair.write()
    await pair.member.kill()
    (old,) = await read_histories(pair.member.place)
    link = old.as_predecessor()
    if other == "unrelated":
        link = replace(link, founding=0xF3)
    elif other == "ran-again":
        await pair.restart()
        await pair.write()
    with closing(Source(tmp_path / "restored", pair.source.place, seed=2)) as source:
        source.write(200)
        restored = Member(1, source, pair.member.place, SenderAssignment(1, pair.member.now))
        restored.founding_id, restored.predecessors = 0xF2, lambda: [link]
        housekeeping = restored.make_sender().housekeeping
        await housekeeping.locate()
    if other == "replaced":
        assert not housekeeping.other_clusters
        assert not housekeeping.left_behind
    else:
        assert list(housekeeping.other_clusters) == [old.label]


async def test_replaced_history_needs_no_warning_while_markers_are_missing(pair, tmp_path):
    await pair.write()
    await pair.member.kill()
    place = pair.member.place
    (old,) = await read_histories(place)
    link = replace(old.as_predecessor(), last=Mark(0, old.newest.time_ms))  # as from a snapshot

    async def put(name, data):
        if name.endswith(link.file):
            raise DestinationError("503")
        await pair.source.place.put(name, data)

    place.put = put
    with closing(Source(tmp_path / "restored", pair.source.place, seed=2)) as source:
        source.write(200)
        restored = Member(1, source, place, SenderAssignment(1, pair.member.now))
        restored.founding_id, restored.predecessors = 0xF2, lambda: [link]
        sender = restored.make_sender()
        with pytest.raises(KvshimError, match="503"):
            await sender.back_up_now("")
        await sender.housekeeping.prune(dry_run=True)
    assert [history.predecessors for history in await read_histories(place)] == [[], []]
    assert not sender.housekeeping.other_clusters


async def test_two_sites_with_one_id_keep_apart_and_both_warn(pair, tmp_path):
    await backups_of_three_days(pair)
    source = Source(tmp_path / "other", pair.source.place, seed=2)
    source.write(200)
    other = Member(1, source, pair.member.place, SenderAssignment(1, pair.member.now))
    other.founding_id, other.copy_seconds = 0xF2, 1_000_000
    keep_an_hour(other)
    before = len(await copies(pair))
    other.start()
    try:
        for member in (pair.member, other):
            assert len(await reported(member, "other_clusters")) == 1
        other.uptime_skipped += 40 * DAY
        assert (await other.sender.prune(dry_run=False)).full_backups == 0
        await asyncio.sleep(0.3)
    finally:
        await other.kill()
        source.close()
    assert len(await pair.member.sender.dismiss()) == 1
    assert not pair.member.sender.report().other_clusters
    assert len(await pair.timelines()) == 2
    assert len(await copies(pair)) == before + 1


@pytest.mark.parametrize("founding", [0xF1, 0xF2])
async def test_timeline_of_the_old_program_expires_only_if_it_is_the_clusters_own(pair, founding):
    member, source = pair.member, pair.source
    await member.kill()
    with source.store.write() as batch:
        store_founding(batch, founding)
    source.cluster_version = 7
    await source.copy()
    source.write(20)
    await source.send()
    source.cluster_version = 9
    member.start()
    await async_wait_until(lambda: member.sender.report().verified_ms, 30)
    keep_an_hour(member)

    async def is_marked():
        return all(timeline.owner for timeline in await pair.timelines())

    await async_wait_until(is_marked, 30)
    assert len(await copies(pair)) == 2, "its age counts from the upgrade"
    member.uptime_skipped += DAY
    await member.sender.prune(dry_run=False)
    histories = len(await read_histories(source.place))
    assert (histories, len(await pair.timelines())) == ((1, 1) if founding == 0xF1 else (2, 2))
    assert await newest(source) == source.index


async def test_election_delays_the_retention_without_a_warning(pair):
    await backups_of_three_days(pair)
    member, tries = pair.member, []

    async def no_leader():
        tries.append(member.sender.report().not_deleted)
        raise NotCaughtUp("no leader")

    member.caught_up = no_leader
    keep_an_hour(member)
    await async_wait_until(lambda: len(tries) > 1, 30)
    assert (any(tries), len(await copies(pair)) > 1) == (False, True)
    del member.caught_up
    await until_copies(pair, 1)
