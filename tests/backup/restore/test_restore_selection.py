"""Which cluster and which entry a restore takes, and when it refuses to choose."""

from dataclasses import replace

import pytest

from kvshim.backup.layout.encryption import Keyring
from kvshim.backup.layout.markers import Mark, Predecessor
from kvshim.backup.layout.names import MANIFEST, PREDECESSOR, cluster_folder
from kvshim.backup.layout.restorable import Restorable
from kvshim.backup.layout.times import format_start, format_time
from kvshim.backup.restore.restore_plan import IncompleteBackup, RestorePoint, plan_restore
from kvshim.backup.restore.restore_selection import BackupNotFound, SeveralClusters
from tests.backup.generated_backups import DAY, HOUR, Writer, ms_at
from tests.backup.memory_destination import MemoryDestination
from tests.support.messages import pattern, says, wording


@pytest.fixture
def place():
    return MemoryDestination()


@pytest.fixture
def old(place):
    """The cluster a: entries 1 to 13, in its first 12 seconds."""
    return Writer(place).begin().run()


async def plan(place, at=None, **wanted):
    point = RestorePoint(time_ms=None if at is None else ms_at(at), **wanted)
    return await plan_restore(place, point, Keyring())


async def chosen(place, at=None, **wanted):
    """The cluster's id and the last entry."""
    target = (await plan(place, at, **wanted)).target
    return target.history.cluster_id, target.index


async def candidates(place, at=None, **wanted):
    """The labels that restore offers."""
    asks = pattern(wording("restore.several_clusters", "--cluster"))
    with pytest.raises(SeveralClusters, match=asks) as caught:
        await plan(place, at, **wanted)
    return [line.split()[1].rstrip(":") for line in caught.value.candidates]


async def refused(place, missing, at=None, **wanted):
    """What --allow-missing gives for a state that is refused without it."""
    with pytest.raises(IncompleteBackup) as caught:
        await plan(place, at, **wanted)
    assert says(caught.value, wording("restore.incomplete", "--allow-missing", missing=missing))
    accepted = await plan(place, at, **wanted, allow_missing=True)
    assert says(accepted.target.missing, missing)
    return accepted.target.history.cluster_id, accepted.target.index


# -- clusters


async def test_restored_cluster_is_taken_without_a_question(place, old):
    second = old.successor(0xB).begin().run()
    second.successor(0xC, old).begin().run(1)
    assert await chosen(place) == (0xC, 5)
    assert await chosen(place, 114) == (0xB, 3)
    assert await chosen(place, 5) == (0xA, 6)
    assert await chosen(place, cluster="a") == (0xA, 13)
    assert await chosen(place, revision=11_003) == (0xB, 13)
    assert await chosen(place, revision=3) == (0xA, 13)


async def test_revision_is_taken_from_a_timeline_that_reaches_it(place, old):
    """A second member sent entries 13 to 17 to a timeline of its own, while the first continued."""
    replace(old).begin().run(1)
    old.run()

    async def start_and_end(revision):
        target = (await plan(place, revision=revision)).target
        return target.backup.index, target.index

    assert await start_and_end(17) == (13, 17)
    assert await start_and_end(18) == (1, 25)


async def test_second_try_at_a_restore_replaces_the_first(place, old):
    old.successor(0xC, old.successor(0xB).begin().run()).begin()
    assert await chosen(place) == (0xC, 1)


@pytest.mark.parametrize("goes_on", [Writer.run, lambda old: old.idle(4)])
@pytest.mark.parametrize("clock", [-DAY, 100, DAY])
async def test_predecessor_that_was_still_alive_leads_to_a_question(place, old, goes_on, clock):
    """Whatever the clock of the machine that restored it said."""
    old.successor(0xB, after=clock).begin().run()
    assert await chosen(place) == (0xB, 13)
    goes_on(old)
    assert await candidates(place) == ["a", "b"]
    assert await chosen(place, cluster="b") == (0xB, 13)


async def test_recovered_cluster_knows_only_the_time_of_its_beginning(place, old):
    recovered = Writer(place, 0xB, index=9, seconds=60)
    recovered.predecessors = [Predecessor(0xA, 1, Mark(0, ms_at(50)))]
    recovered.begin()
    old.idle(30)
    assert await chosen(place) == (0xB, 9)
    old.idle(30)
    assert await candidates(place) == ["a", "b"]


async def test_time_before_all_other_clusters_needs_no_choice(place, old):
    for number in range(3):
        old.successor(0xB + number, after=-7).begin()
    assert await chosen(place, 3) == (0xA, 4)
    assert await candidates(place, 8) == ["a", "b", "c", "d"]


async def test_candidates_show_times_keys_and_the_flag(place, old):
    old.copy()
    old.run(1)
    Writer(place, 0xB, seconds=100).begin()
    with pytest.raises(SeveralClusters) as caught:
        await plan(place)
    begin, end = "2025-12-22T10:40:00Z", "2025-12-22T10:40:16Z"
    assert caught.value.candidates[0] == wording(
        "restore.candidate", "--cluster", label="a", begin=begin, end=end
    ) + ", " + wording("recover.backup_contents", keys=13, time="2025-12-22T10:40:12Z", changes=4)
    unknown = wording("restore.unknown_cluster", label="cc", there="a, b")
    with pytest.raises(BackupNotFound, match=pattern(unknown)):
        await plan(place, cluster="cc")


@pytest.mark.parametrize("entries", [1, 5000])
async def test_same_id_with_another_founding_is_another_cluster(place, old, entries):
    """A second site, or a new beginning whose first backups have long expired."""
    Writer(place, founding=2, index=entries, seconds=90 * DAY).begin().run()
    first, second = await candidates(place)
    assert await candidates(place, cluster="a") == [first, second]
    assert await chosen(place, cluster=first) == (0xA, 13)
    assert await chosen(place, cluster=second) == (0xA, entries + 12)
    assert await chosen(place, 5) == (0xA, 6)
    assert await candidates(place, 90 * DAY + 5) == [first, second]


async def test_successor_of_one_site_does_not_replace_the_other(place, old):
    Writer(place, founding=2).begin().run()
    old.successor(0xB).begin()
    assert len(await candidates(place)) == 3


async def test_successor_without_a_full_backup_is_not_passed_over_in_silence(place, old):
    old.successor(0xB).begin(whole=False).run()
    assert await refused(place, wording("restore.successor_incomplete", label="b")) == (0xA, 13)
    assert await chosen(place, cluster="a") == (0xA, 13)
    with pytest.raises(BackupNotFound, match=pattern(wording("restore.nothing_restorable"))):
        await plan(place, cluster="b")


async def test_circle_of_predecessors_leads_to_a_question(place, old):
    second = old.successor(0xB).begin()
    old.put(Predecessor(0xB, 0xB, Mark(second.index, second.now_ms)).file)
    assert await candidates(place) == ["a", "b"]


async def test_damaged_manifest_of_a_predecessor_blocks_nothing(place, old):
    old.successor(0xB).begin()
    (manifest,) = (name for name in place.data if name.startswith(old.folder) and MANIFEST in name)
    for damage in (b"{", b"[]", b'{"revision": null}'):
        place.data[manifest] = damage
        assert await chosen(place) == (0xB, 1)


async def test_first_revision_is_above_all_in_the_destination(place, old):
    Writer(place, 0xB, first_revision=300 * 10**9).begin().run()
    found = await plan(place, 5, cluster="a")
    assert found.newest_revision == 300 * 10**9 + 13
    assert found.new_revision(ms_at(100)) > found.newest_revision


# -- backups of 0.2.0


async def test_old_backups_are_one_history_while_their_entries_rise(place):
    cluster = Writer(place, founding=None).begin().run().wait(100).begin().run()
    cluster.founding = 1
    cluster.wait(100).begin().run()
    assert await chosen(place) == (0xA, 37)
    Writer(place, founding=None, seconds=500).begin()
    assert len(await candidates(place)) == 2


async def test_cluster_that_the_old_program_restored_is_taken_without_a_question(place):
    first = Writer(place, founding=None).begin().run()
    for cluster_id in (0xB, 0xC):
        Writer(place, cluster_id, founding=None, seconds=cluster_id * 100).begin().run()
        place.data[cluster_folder(cluster_id) + PREDECESSOR] = b"%016x" % (cluster_id - 1)
    assert await chosen(place) == (0xC, 13)
    first.wait(5000).run()
    assert await candidates(place) == ["a", "b", "c"]


# -- moments


async def test_time_gives_the_last_moment_up_to_it(place, old):
    old.copy()
    old.run(2).idle(100)
    for seconds, index in {0: 1, 0.9: 1, 1: 2, 4.5: 5, 12: 13, 13.2: 14, 20: 21, 120.9: 21}.items():
        assert await chosen(place, seconds) == (0xA, index), seconds


async def test_time_outside_the_backups_is_refused(place, old):
    early = wording("restore.time_too_early", oldest="2025-12-22T10:40:00Z")
    with pytest.raises(BackupNotFound, match=pattern(early)):
        await plan(place, -1, allow_missing=True)
    assert await refused(place, wording("restore.time_too_late"), 14) == (0xA, 13)


@pytest.mark.parametrize(
    "interrupt", [lambda old: old.gap(100), lambda old: old.wait(100).begin()], ids=["gap", "new"]
)
async def test_time_in_a_gap_is_refused(place, old, interrupt):
    interrupt(old).run()
    gap = wording("restore.time_in_gap", begin="2025-12-22T10:40:12Z")
    assert await refused(place, gap, 60) == (0xA, 13)
    assert await chosen(place, 114) == (0xA, 15)


async def test_time_between_two_clusters_is_a_gap(place, old):
    old.successor(0xB).begin().run()
    assert await refused(place, wording("restore.time_too_late"), 60) == (0xA, 13)


async def test_daily_backup_is_restored_by_the_time_that_is_printed(place, old):
    old.wait(0.4).copy()
    old.run().copy()
    old.run()
    await place.delete([name for name in place.data if "/changes/" in name][:6])
    assert format_start(ms_at(12.4)) == format_time(ms_at(13))
    assert await chosen(place, 13) == (0xA, 13)
    assert await refused(place, wording("restore.time_in_gap"), 18) == (0xA, 13)
    assert await chosen(place, 26.5) == (0xA, 27)


async def test_lost_file_makes_the_newest_state_incomplete(place, old):
    lost = old.changes()
    old.run()
    del place.data[lost]
    assert await refused(place, wording("restore.newest_incomplete")) == (0xA, 13)
    old.copy()
    assert await chosen(place) == (0xA, 29)


async def test_lost_last_file_is_noticed_by_the_idle_marker(place, old):
    lost = old.changes()
    old.idle(4)
    del place.data[lost]
    assert await refused(place, wording("restore.newest_incomplete")) == (0xA, 13)


async def test_damaged_file_that_holds_the_time_is_not_skipped(place, old):
    place.data[old.changes()] = b"damaged"
    assert await refused(place, wording("backup_file.damaged"), 15) == (0xA, 13)
    assert await chosen(place, 12.5) == (0xA, 13)


async def test_clock_that_jumped_hides_no_backups(place, old):
    """It began in the past, as on a machine without a battery, and was set."""
    old.seconds -= 1000 * DAY
    old.begin().run().gap(1000 * DAY + 100).run()
    assert await chosen(place, 5) == (0xA, 6)
    assert await chosen(place) == (0xA, 37)


def copy_by_a_clock_ahead(writer, seconds):
    """As `kvshim backup now` on a member that does not send the changes."""
    replace(writer, seconds=writer.seconds + seconds).copy()


@pytest.mark.parametrize("ahead", [30, 3 * HOUR, 700 * DAY])
async def test_full_backup_with_a_clock_ahead_does_not_date_later_changes(place, old, ahead):
    copy_by_a_clock_ahead(old, ahead)
    old.changes()
    target = (await plan(place)).target
    assert (target.index, target.time_ms) == (17, ms_at(16))
    assert Restorable.of(target.history).time_ms == ms_at(16)
    old.idle(10)
    assert (await plan(place)).target.time_ms == ms_at(26)


async def test_last_upload_of_a_member_with_a_clock_ahead_does_not_date_later_changes(place, old):
    """Each member uploads the last changes when it stops, and the sender sends them again."""
    replace(old, seconds=old.seconds + 3 * HOUR).changes(entries=2)
    old.run()
    target = (await plan(place)).target
    assert (target.index, target.time_ms) == (25, ms_at(24))


async def test_full_backup_dates_later_changes_whose_last_moment_is_just_before_it(place, old):
    copy_by_a_clock_ahead(old, 2)
    old.changes(seconds=1)
    assert (await plan(place)).target.time_ms == ms_at(14)


async def test_pin_names_its_cluster(place, old):
    old.copy(".pin-before")
    old.run().successor(0xB).begin()
    assert await chosen(place, pin="before") == (0xA, 13)
    unknown = wording("restore.unknown_pin", pin="after", pins="before")
    with pytest.raises(BackupNotFound, match=pattern(unknown)):
        await plan(place, pin="after")
    Writer(place, 0xC).begin().wait(1).copy(".pin-before")
    assert await candidates(place, pin="before") == ["a", "c"]
