"""Compares what the product's commands make of the destination with the model.

After each step, these checks must hold:

- `offered`, `exact`: the ends and random moments of each period that `list` offers restore to the
  state at that time, within 1 s (6 s around an election; 12 s if clocks differed too).
- `gap`, `heals`: every point in time can be restored, unless the model can explain the gap; uploads
  resume after every fault.
- `kept`, `daily`, `pinned`: nothing is deleted before it is older than the retention in true time.
- `foreign`, `histories`: no cluster deletes another's files, and no two clusters count as one.
- `revisions`: no revision repeats across restores and recoveries.
- `guesses`, `asks`, `newest`: a plain `restore` gives the newest state of the cluster that replaced
  all others, and asks only if there is none.
- `verify`, `backup now`: both succeed in a healthy destination.
- `grows`: expired files are deleted, also from a full destination.

Each fault in `faults.py` must fail its own check. The only exception to `exact` is a small step
back of the clock (docs/limits.md#backups-and-restores).
"""

import shutil
from dataclasses import dataclass
from datetime import datetime

from kvshim.backup.layout import overview
from kvshim.backup.layout.histories import History, read_histories
from kvshim.backup.layout.names import PREDECESSOR
from kvshim.backup.layout.times import format_moment
from kvshim.backup.restore.restore_plan import IncompleteBackup, RestorePoint, plan_restore
from kvshim.backup.restore.restore_selection import SeveralClusters
from kvshim.backup.restore.restore_target import TimeSeenTwice
from kvshim.backup.restore.verification import Verification
from kvshim.base.errors import KvshimError
from tests.support.backups import content
from tests.system.backup_months.model import FOR_EVER, Life, Violation, require
from tests.system.backup_months.small_step_back import excused_times
from tests.system.backup_months.virtual_time import DAY_MS, HOUR_MS, SECOND_MS, true_ms
from tests.system.backup_months.world import no_progress


@dataclass
class Listed:
    """One cluster of `kvshim backup list`."""

    life: Life
    history: History
    periods: list
    """(first, last) clock readings."""
    missing: list


async def listing(world):
    """The clusters that have a whole full backup."""
    found = []
    for history in await read_histories(world.bucket):
        lives = {
            world.bucket.origins[name].writer
            for name in world.bucket.data
            if name.startswith(tuple(each.folder for each in history.timelines))
        }
        require(len(lives) == 1, "histories", f"{history.label} mixes {lives}")
        (life,) = lives
        require(not life.is_rehearsal, "histories", f"the rehearsal {life} sent backups")
        require(all(each.life is not life for each in found), "histories", f"{life} is split")
        if history.restorable_timelines:
            shown = await overview.read_overview(world.bucket, history)
            periods = [(_ms(each.start), _ms(each.end)) for each in shown.periods]
            found.append(Listed(life, history, periods, shown.missing))
    return found


class Checks:
    """`after_step` raises `Violation`."""

    def __init__(self, world):
        self._world = world
        self._tried = set()

    async def after_step(self, *, thorough=False):
        world = self._world
        require(not world.bucket.foreign_deletes, "foreign", world.bucket.foreign_deletes[:3])
        for cluster in world.running:
            cluster.life.age()
        found = await listing(world)
        for life in world.lives:
            periods = [period for each in found if each.life is life for period in each.periods]
            _check_kept(life, periods)
            _check_owed(life, periods)
            self._check_daily(life)
        for each in found:
            await self._check_offered(each, thorough=thorough)
            await self._check_pins(each, thorough=thorough)
            if each.life.is_steady:
                require(not each.missing, "verify", f"{each.life}: {each.missing}")
                if thorough:
                    await self._verify(each)
        await self._check_plain_restore(found)

    async def _restored(self, plan):
        directory = self._world.new_directory()
        store, _ = await plan.rebuild(directory / "kv.db", no_progress)
        try:
            return content(store)
        finally:
            store.close()
            shutil.rmtree(directory)
            self._world.counts["restores"] += 1

    async def _restore(self, check, **wanted):
        world = self._world
        try:
            return await self._restored(
                await plan_restore(world.bucket, RestorePoint(**wanted), world.keys)
            )
        except TimeSeenTwice:
            raise
        except KvshimError as error:
            raise Violation(check, f"{wanted} is refused: {error}") from error

    async def _states_at(self, listed, reading):
        """Each state of a clock reading, the last first. Only wrong clocks make several."""
        wanted = {"time_ms": reading, "cluster": listed.history.label}
        try:
            return [await self._restore("offered", **wanted)]
        except TimeSeenTwice as error:
            offsets = [clock.offset_ms for clock in listed.life.clocks]
            require(max(offsets) - min(offsets) > 3 * SECOND_MS, "offered", error)
            numbers = range(len(error.targets), 0, -1)
        return [await self._restore("offered", **wanted, occurrence=each) for each in numbers]

    async def _check_offered(self, listed, *, thorough):
        """Both ends of each period that is new or has changed, and some moments in it."""
        life, chance = listed.life, self._world.chance
        for first, last in listed.periods:
            if (life, first, last) in self._tried and not thorough:
                continue
            self._tried.add((life, first, last))
            recent = max(first, last - chance.randrange(20) * SECOND_MS)
            readings = {last, recent, chance.randrange(first, last + 1, SECOND_MS)}
            if thorough or first not in life.offered:
                readings.add(first)
            for reading in sorted(readings):
                await self.check_reading(listed, reading)

    async def check_reading(self, listed, reading):
        """Restore each occurrence of a clock reading, and return their contents."""
        life, states = listed.life, await self._states_at(listed, reading)
        origins = self._world.bucket.origins
        for got in states:
            times = life.times_of(reading, got) or excused_times(life, origins, reading, got)
            held = [time_ms - reading for time_ms, each in life.states if each == got]
            require(times, "exact", f"{life} at {format_moment(reading)} gives that of {held} ms")
            life.offered.setdefault(reading, min(times))
        return states

    async def _check_pins(self, listed, *, thorough):
        for pin, contents in listed.life.pins.items():
            require(pin in listed.history.pins, "pinned", f"{pin} is gone")
            if thorough:
                got = await self._restore("pinned", pin=pin, cluster=listed.history.label)
                require(got in contents, "pinned", f"{pin} has other content")

    def _check_daily(self, life):
        """A deleted full backup leaves one of its day."""
        bucket = self._world.bucket
        made = {
            name: origin.true_ms
            for name, origin in bucket.origins.items()
            if origin.writer is life and name.endswith(".json")
        }
        kept = [time_ms for name, time_ms in made.items() if name in bucket.data]
        for name, time_ms in made.items():
            if time_ms > life.daily_expired_ms + DAY_MS:
                is_kept = any(abs(time_ms - each) <= DAY_MS + HOUR_MS for each in kept)
                require(is_kept, "daily", f"{life} has no full backup of the day of {name}")

    async def _verify(self, listed):
        world = self._world
        folder = world.new_directory()
        verification = Verification(world.bucket, listed.history, world.keys, folder, no_progress)
        problems = await verification.missing()
        problems += [each.problem async for each in verification.every() if each.problem]
        require(not problems, "verify", f"{listed.life}: {problems}")

    async def _check_plain_restore(self, found):
        if not found:
            return
        world, lives = self._world, {each.life for each in found}
        sure = [each for each in lives if lives <= {each, *each.replaced(surely=True)}]
        try:
            plan = await plan_restore(world.bucket, RestorePoint(), world.keys)
        except SeveralClusters as error:
            require(not sure, "asks", f"{sure} replaced all others: {error.candidates}")
            return
        except IncompleteBackup as error:
            senders = {world.bucket.origins[name].writer for name in world.bucket.data}
            require(not all(each.is_steady for each in senders), "asks", error)
            return
        life = next(each.life for each in found if each.history.label == plan.family[0].label)
        others = lives - {life, *life.replaced(surely=False)}
        require(not others, "guesses", f"restore takes {life}, which did not replace {others}")
        if (life, plan.target.index) not in self._tried:
            self._tried.add((life, plan.target.index))
            newest = life.contents_between(life.settled_ms, FOR_EVER)
            require(await self._restored(plan) in newest, "newest", f"{life} lost writes")


def check_expired(world, life, *, before_ms):
    """Of what is older, only pinned backups and the newest verified one may be left."""
    bucket = world.bucket
    old = [name for name in bucket.files_of(life) if bucket.origins[name].true_ms < before_ms]
    verified = [name for name in old if name.endswith(".proved")]
    base = max(verified, key=lambda name: bucket.origins[name].true_ms, default=None)
    if base is None:
        return
    kept = [name.partition("Z.pin-")[0] for name in bucket.files_of(life) if "Z.pin-" in name]
    kept.append(base.removesuffix(".proved"))
    folders = [stem.partition("copies/")[0] for stem in kept]
    kept += [folder + markers for folder in folders for markers in ("about/", "keys/", "idle/")]
    left = [
        name
        for name in old
        if not name.startswith(tuple(kept))
        and not name.endswith(PREDECESSOR)
        and bucket.origins[name].true_ms < bucket.origins[base].true_ms - HOUR_MS
    ]
    days = (true_ms() - before_ms) // DAY_MS
    require(not left, "grows", f"{life} keeps {len(left)} files for over {days} days: {left[:5]}")


def _check_kept(life, periods):
    """A successor's gap may begin some seconds before the end of what the last sender sent."""
    for reading, time_ms in life.offered.items():
        if time_ms > life.expired_ms + 10 * SECOND_MS and not life.precedes_a_change(time_ms):
            hours = (true_ms() - time_ms) / HOUR_MS
            require(
                any(first <= reading <= last + SECOND_MS for first, last in periods),
                "kept",
                f"{life} no longer offers {format_moment(reading)}, after {hours:.1f} hours",
            )


def _check_owed(life, periods):
    for owed in life.owed:
        reading = max(owed.from_ms, life.expired_ms) + owed.offset_ms
        for first, last in sorted(periods):
            if first <= reading + SECOND_MS:
                reading = max(reading, last + SECOND_MS)
        require(
            reading >= owed.to_ms + owed.offset_ms,
            "gap",
            f"{life} has a gap without a cause from {format_moment(reading)} on",
        )


def _ms(text):
    return int(datetime.fromisoformat(text).timestamp()) * 1000
