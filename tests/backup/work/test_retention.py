"""Retention deletes only what a verified backup of the same history supersedes."""

import random

import pytest

from kvshim.backup.destination.destinations import DeleteRefused, DestinationError
from kvshim.backup.layout.encryption import Keyring
from kvshim.backup.layout.missing_files import missing_files
from kvshim.backup.layout.spans import Span, read_runs, spans_of
from kvshim.backup.restore.restore_plan import RestorePoint, plan_restore
from kvshim.backup.work.jobs import Uptime
from kvshim.backup.work.retention import DAY_MS, Retention
from tests.backup.generated_backups import DAY, HOUR, Writer, ms_at
from tests.backup.work.support import KEEP, LimitedPlace, own, prune
from tests.support.seeds import seeds

pytestmark = [pytest.mark.ci, pytest.mark.tiny_limits]


@pytest.fixture
def place():
    return LimitedPlace()


def live(cluster: Writer, days: float, hours_between_copies: float = 6) -> Writer:
    for _ in range(int(days * 24 / hours_between_copies)):
        for _ in range(2):
            cluster.changes(1, hours_between_copies * HOUR / 2)
        cluster.copy()
    return cluster


async def state(cluster: Writer):
    """The spans that can be restored, and what is reported as missing."""
    history = await own(cluster)
    runs = {each.name: await read_runs(cluster.place, each) for each in history.timelines}
    spans = [span for each in history.timelines for span in spans_of(each, runs[each.name])]
    return spans, missing_files(history, runs)


async def copy_days(cluster: Writer) -> list[int]:
    return [copy.name.time_ms // DAY_MS for _, copy in (await own(cluster)).full_backups]


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(15))
async def test_retention_interrupted_anywhere_keeps_the_last_week(place, seed):
    chance = random.Random(seed)
    cluster = Writer(place).begin()

    def perhaps_copy():
        if chance.random() < 0.3:
            cluster.copy(whole=chance.random() < 0.9, proved=chance.random() < 0.7)

    for _ in range(chance.randint(5, 100)):
        cluster.changes(chance.randint(1, 4), chance.randint(1, 20) * HOUR, perhaps_copy)
        if chance.random() < 0.05:
            cluster.wait(HOUR).index += 1
            cluster.begin()
    cluster.wait(chance.choice([0, HOUR, 3 * DAY, 60 * DAY]))
    moments = [cluster.now_ms - chance.randrange(KEEP.moments_ms) for _ in range(30)]
    before, _ = await state(cluster)
    copies = [copy for _, copy in (await own(cluster)).full_backups]
    newest_verified = [copy.name for copy in copies if copy.verified][-1]

    is_done = False
    while not is_done:
        place.deletes_left = chance.randint(1, 40)
        try:
            await prune(cluster)
            is_done = True
        except DestinationError:
            pass
        spans, missing = await state(cluster)
        assert not missing
        for moment in moments:
            assert any(s.holds(moment) for s in spans) == any(s.holds(moment) for s in before)
        left = [copy.name for _, copy in (await own(cluster)).full_backups]
        assert {newest_verified, copies[-1].name} <= set(left)


@pytest.mark.parametrize("entry", [1, 2, 3, 4])
async def test_every_moment_since_a_base_at_any_entry_of_a_file_is_restored(place, entry):
    cluster, times, bases = Writer(place).begin(), {}, []

    def after_entry():
        times[cluster.index] = cluster.now_ms
        if cluster.index % 8 == 1 + entry:  # in every second file
            cluster.copy()
            bases.append(cluster.index)

    files = {cluster.changes(4, DAY, after_entry): cluster.index for _ in range(12)}
    base = max(index for index in bases if times[index] <= cluster.now_ms - KEEP.moments_ms)

    await prune(cluster)

    assert {name for name in files if name in place.data} == {
        name for name, last in files.items() if last > base
    }
    spans, missing = await state(cluster)
    assert (spans[-1], missing) == (Span(times[base], cluster.now_ms), [])
    for index in range(base, cluster.index + 1):
        plan = await plan_restore(place, RestorePoint(times[index] + 500), Keyring())
        start = max(each for each in bases if each <= index)
        assert (plan.backup.index, plan.target.index) == (start, index)
    assert (await plan_restore(place, RestorePoint(), Keyring())).target.index == cluster.index


async def test_retention_over_two_months_keeps_a_week_and_a_backup_a_day(place):
    cluster = Writer(place).begin()
    for _ in range(20):
        await prune(live(cluster, 3))
    spans, missing = await state(cluster)
    assert not missing
    assert spans[-1].from_ms == cluster.now_ms - KEEP.moments_ms
    today, days = cluster.now_ms // DAY_MS, await copy_days(cluster)
    assert sorted(set(days)) == list(range(today - 30, today + 1))
    assert len(days) <= 31 + 7 * 3 + 1
    assert (await prune(cluster)).size == 0


async def test_retention_prefers_a_verified_backup_for_each_day(place):
    cluster = Writer(place, seconds=-10 * HOUR).begin()
    cluster.changes(1, DAY)
    unverified = cluster.copy(proved=False)
    cluster.changes(1, HOUR)
    verified = cluster.copy()
    await prune(live(cluster, 10))
    assert (unverified + ".json" in place.data, verified + ".json" in place.data) == (False, True)


async def test_nothing_is_superseded_by_a_backup_that_is_not_verified(place):
    cluster = Writer(place).begin()
    for _ in range(50):
        cluster.changes(1, DAY)
        cluster.copy(proved=False)
    assert (await prune(cluster)).size == 0


@pytest.mark.parametrize("jump", [-50 * 365 * DAY, 40 * DAY, 70 * 365 * DAY])
async def test_no_jump_of_the_clock_makes_a_backup_expire(place, jump):
    cluster = live(Writer(place).begin(), 3)
    cluster.seconds += jump
    live(cluster.begin(), 3)
    assert (await prune(cluster)).size == 0
    await prune(live(cluster, 40))
    assert len(await copy_days(cluster)) <= 32 + 7 * 3 + 1, "nor does one keep them for ever"


async def test_clock_that_starts_at_the_same_date_each_day_keeps_daily_backups(place):
    cluster = Writer(place).begin()
    for _ in range(20):
        cluster.changes(1, DAY)
        cluster.seconds = 0
        cluster.begin()
    await prune(cluster)
    assert len(await copy_days(cluster)) == 21


def test_running_time_counts_only_since_the_newest_stamp_was_seen():
    uptime = Uptime().seeing(5000, now=10.0).seeing(5000, now=20.0).seeing(4000, now=30.0)
    assert uptime.now_ms(newest_ms=5000, now=70.0) == 65_000
    assert uptime.now_ms(newest_ms=5001, now=70.0) == 5001, "that one may be a second old"
    assert uptime.now_ms(newest_ms=0, now=70.0) == 65_000, "the destination was emptied"
    assert Uptime().now_ms(newest_ms=5000, now=70.0) == 5000


async def test_pinned_backup_outlives_the_retention_and_its_timeline(place):
    cluster = Writer(place).begin().run()
    pinned = cluster.copy(".pin-before")
    await prune(live(cluster.run().wait(1).begin(), 40))
    assert pinned + ".db.zst" in place.data
    assert (await own(cluster)).timelines[0].owner is not None
    del place.data[pinned + ".pin-before"]
    await prune(cluster)
    assert all(name.startswith(cluster.folder) for name in place.data)


@pytest.mark.parametrize(
    "other", [{"cluster_id": 0xB}, {"founding": 2}, {"fork": 7}, {"founding": None}], ids=str
)
async def test_retention_leaves_other_histories_and_unmarked_timelines(place, other):
    live(Writer(place, **other).begin(), 2)
    place.data["000000000000000a/notes.txt"] = b""
    foreign = set(place.data)
    assert (await prune(live(Writer(place, index=100, seconds=3 * DAY).begin(), 60))).full_backups
    assert foreign <= set(place.data)


async def test_retention_leaves_what_another_member_is_still_writing(place):
    cluster = live(Writer(place).begin(), 1)
    known = set(place.data)
    cluster.changes()
    cluster.copy(whole=False)
    Writer(place, index=cluster.index, seconds=cluster.seconds + 1).begin(whole=False).run()
    under_way = {name for name in set(place.data) - known if "000002" in name or ".db" in name}
    cluster.run(5).copy()
    await prune(cluster.wait(60), Retention(1000, 0))
    assert len(await copy_days(cluster)) == 1
    assert under_way <= set(place.data)

    await prune(cluster.wait(DAY), Retention(1000, 0))
    assert not under_way & set(place.data), "after a day it is abandoned"


async def test_full_destination_is_pruned_before_it_takes_the_note(place):
    cluster = live(Writer(place).begin(), 10)
    place.is_full = True
    assert (await prune(cluster)).full_backups
    assert not (await state(cluster))[1]


async def test_dry_run_counts_what_a_real_one_deletes(place):
    cluster = live(Writer(place).begin(), 10).idle(4).idle(4)
    before = dict(place.data)
    counted = await prune(cluster, dry_run=True)
    assert place.data == before
    assert counted == await prune(cluster)
    assert counted.size == sum(len(data) for name, data in before.items() if name not in place.data)


async def test_only_the_newest_idle_marker_stays(place):
    cluster = Writer(place).begin()
    for _ in range(5):
        cluster.idle(4)
    await prune(cluster)
    assert sum("/idle/" in name for name in place.data) == 1
    assert (await own(cluster)).latest.end[1] == ms_at(20)


async def test_one_protected_file_keeps_only_its_own_backup(place):
    cluster = live(Writer(place).begin(), 10)
    place.protected = min(name for name in place.data if name.endswith(".proved"))
    with pytest.raises(DeleteRefused):
        await prune(cluster, Retention(1000, 0))
    assert len(await copy_days(cluster)) == 3
    assert not (await state(cluster))[1]


async def test_lifecycle_rule_of_a_bucket_that_refuses_deletes_leaves_nothing_missing(place):
    cluster = live(Writer(place).begin(), 10)
    place.protected = "/"
    for _ in range(2):
        old = [name for name, data in place.data.items() if data or name.endswith(".proved")]
        with pytest.raises(DeleteRefused):
            await prune(live(cluster, 10))
    for name in old:
        del place.data[name]
    assert not (await state(cluster))[1]
