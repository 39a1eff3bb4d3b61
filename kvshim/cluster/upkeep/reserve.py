"""The reserve above the quota: old history goes first, and then only the runaway is refused.

Each member decides by its own store before it proposes, and keeps nothing on disk, so a restart or
a new leader changes nothing. Below 80 % of the quota it reads nothing. Event loop.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from kvshim.base.errors import NoSpace, RequestError, RequestTimedOut, StorageError
from kvshim.base.periodic import run_periodically
from kvshim.base.requests import Put
from kvshim.base.types import KeyRange, Revision
from kvshim.cluster.upkeep import reserve_rules as rules
from kvshim.cluster.upkeep.counting import WAIT_SECONDS, ReserveContext, ReserveMode, UsageCounter
from kvshim.cluster.upkeep.disk_space import CHECK_SECONDS, DiskSpace
from kvshim.cluster.upkeep.reserve_rules import DiskRoom, Level, Stage, Write, reserve_bytes
from kvshim.cluster.upkeep.usage import ResourceUsage, name_list
from kvshim.config.model import QuotaPolicy
from kvshim.logs import LogEvent
from kvshim.store.apply.commands import Command

_STEPS: Final = 32
"""At most one such part of the reserve is in flight, and one more is not counted yet."""


@dataclass(frozen=True, slots=True)
class ReserveState:
    """What a member refuses without an alarm."""

    reserve_bytes: int = 0
    """0 if the store behaves as etcd's, or is too small to have been looked at."""
    stage: Stage = Stage.BELOW
    refused: tuple[ResourceUsage, ...] = ()
    """The resources that may not grow."""
    held: tuple[ResourceUsage, ...] = ()
    """Those of them whose updates wait for a compaction."""
    disk_is_low: bool = False
    """True while new keys are refused for lack of disk space."""


class Reserve:
    """`guards_disk` is true while the cluster would stop with this member."""

    def __init__(
        self,
        member: ReserveContext,
        disk: DiskSpace,
        compact: Callable[[Revision], Awaitable[None]],
        guards_disk: Callable[[], bool],
    ) -> None:
        self._member = member
        self._quota = member.config.quota_backend_bytes
        self._disk = disk
        self._counter = UsageCounter(member, compact)
        self._guards_disk = guards_disk
        self._step_bytes = reserve_bytes(self._quota) // _STEPS
        self._in_flight = 0
        self._turn = asyncio.Lock()
        self._logged: list[str] = []
        self.refused_total = 0

    # --- state -------------------------------------------------------------------------------

    @property
    def mode(self) -> ReserveMode:
        """Any thread."""
        return self._counter.mode

    async def decide(self) -> ReserveMode:
        """Look at the store if need be. The mode stays `UNDECIDED` if that takes too long."""
        await self._counter.find_prefixes()
        return self.mode

    def is_full(self) -> bool:
        """True if no write fits. Measures a low disk again, which a second of writes can fill."""
        if self._disk_room() < DiskRoom.ENOUGH:
            self._disk.check()
        return self._counter.level().stage is Stage.FULL or self._disk_room() is DiskRoom.NONE

    @property
    def refuses_alone(self) -> bool:
        """True if `is_full` is no reason for NOSPACE: a front end's disk holds only a cache."""
        is_front_end = bool(self._member.config.datastore_endpoint)
        has_reserve = self.mode is not ReserveMode.ETCD
        return is_front_end and has_reserve and self._counter.level().stage is not Stage.FULL

    def has_room(self) -> bool:
        """True if NOSPACE can be cleared."""
        return self._counter.level().stage < Stage.NEAR_END and self._disk_room() > DiskRoom.LEASES

    def state(self) -> ReserveState:
        """Any thread."""
        level, usage, mode = self._counter.level(), self._counter.usage, self.mode
        if mode is ReserveMode.ETCD or (
            mode is ReserveMode.UNDECIDED and level.stage is Stage.BELOW
        ):
            return ReserveState()
        refused = usage.large if usage is not None and self._restricts(level) else ()
        return ReserveState(
            reserve_bytes(self._quota) if self._quota > 0 else 0,
            level.stage,
            refused,
            tuple(filter(level.holds, refused)),
            self._disk_room() < DiskRoom.ENOUGH,
        )

    def _disk_room(self) -> DiskRoom:
        """Above the quota every member guards its disk: the reserve must not stop them all."""
        guards = self._guards_disk() or self._counter.level().stage is not Stage.BELOW
        return rules.disk_room(self._disk.usage) if guards else DiskRoom.ENOUGH

    def _restricts(self, level: Level) -> bool:
        has_time = level.in_use < self._quota + reserve_bytes(self._quota) // 4
        return level.stage is not Stage.BELOW and not (self._counter.awaits_compaction and has_time)

    # --- admission ---------------------------------------------------------------------------

    async def admit(self, command: Command, cost: int) -> None:
        """Raise `NoSpace` if the rules refuse a command. Otherwise `release` must follow.

        Commands take turns, so that no burst crosses the reserve before the store's size shows it.
        """
        await self._wait_until_readable()
        if not self._is_vital(command):
            await self._wait_for_turn()
            if self._needs_count(command):
                await self._counter.count_until(lambda: not self._needs_count(command))
                await self._wait_for_turn()
            if not self._passes(command):
                self.refused_total += 1
                raise NoSpace
        self._in_flight += cost

    def release(self, cost: int) -> None:
        """An admitted command is applied, or has failed."""
        self._in_flight -= cost
        self._counter.note_written(cost)

    async def _wait_for_turn(self) -> None:
        try:
            async with asyncio.timeout(WAIT_SECONDS), self._turn:
                while self._in_flight > self._in_flight_max():
                    await self._counter.wait_for_progress()
                if self._count_lags():
                    await self._counter.count_until(lambda: not self._count_lags(), CHECK_SECONDS)
                await self._wait_until_readable()
        except TimeoutError:
            raise RequestTimedOut from None

    async def _wait_until_readable(self) -> None:
        """Wait until `_write` can read the store without a long COMMIT on the event loop."""
        if self._is_tight():
            with suppress(StorageError):  # the store reports its own damage
                await self._member.reader.wait_for_next_iteration()

    def _is_tight(self) -> bool:
        return self._counter.level().stage is not Stage.BELOW or self._disk_room() < DiskRoom.ENOUGH

    def _needs_count(self, command: Command) -> bool:
        """True if the first count is missing, and may change the answer."""
        if self._counter.usage is not None or self._counter.level().stage is Stage.BELOW:
            return False
        return not self._counter.knows_prefixes or not self._passes(command)

    def _in_flight_max(self) -> int:
        if self._disk_room() < DiskRoom.ENOUGH:
            return rules.RESERVE_BYTES_MIN // _STEPS
        return self._step_bytes + max(0, self._quota - self._counter.level().in_use) // 4

    def _count_lags(self) -> bool:
        if self._counter.usage is None or self._counter.level().stage is Stage.BELOW:
            return False
        return self._counter.uncounted_bytes() > self._step_bytes

    def _is_vital(self, command: Command) -> bool:
        if command.kind == "lease_grant":
            return bool(command.request.TTL <= rules.SHORT_TTL_SECONDS)
        return self._is_tight() and not self._ordinary_writes(command)

    def _passes(self, command: Command) -> bool:
        level, room = self._counter.level(), self._disk_room()
        restricts = self._restricts(level)
        if self.mode is not ReserveMode.RESERVE or (room is DiskRoom.ENOUGH and not restricts):
            return True
        if room < DiskRoom.SMALL_UPDATES or level.stage is Stage.FULL:
            return False
        if command.kind == "lease_grant":
            return level.stage < Stage.NEAR_END
        writes = self._ordinary_writes(command)
        if room < DiskRoom.ENOUGH and not all(rules.passes_low_disk(w, room) for w in writes):
            return False
        return not restricts or all(
            rules.passes_reserve(w, level, self._counter.usage) for w in writes
        )

    def _ordinary_writes(self, command: Command) -> list[Write]:
        """The command's puts that are not vital."""
        puts = rules.puts_of(command.request)
        writes = [self._write(put, is_update=is_update) for put, is_update in puts]
        return [write for write in writes if not rules.is_vital(write, self._counter.usage)]

    def _write(self, put: Put, *, is_update: bool) -> Write:
        key, size, old_size = KeyRange.of(put.key, b""), len(put.key) + len(put.value), 0
        with suppress(StorageError):  # the store reports its own damage
            found = self._member.reader.read_on_loop(lambda at: at.extent(key, at.revision, 1))
            old_size = found.size
        if put.ignore_value:
            size = max(size, old_size)
        if is_update and not old_size:  # this member lags, or the client has to see its conflict
            old_size = size
        return Write(put.key, self._counter.path_of(put.key), size, old_size)

    # --- in the background -------------------------------------------------------------------

    async def run(self) -> None:
        """Count and compact when the store is nearly full, until cancelled."""
        if self._member.config.quota_policy is QuotaPolicy.ETCD:
            await asyncio.Event().wait()
        await run_periodically(
            self._step,
            CHECK_SECONDS,
            retry_on=(StorageError, RequestError),
            wake=self._counter.wait_until_wanted,
        )

    async def _step(self) -> None:
        await self._counter.step(self._disk_room())
        self._log_changes()

    def _log_changes(self) -> None:
        names = sorted(each.name for each in self.state().refused)
        if names == self._logged:
            return
        self._logged = names
        if names:
            self._member.logger.warn(
                LogEvent.RESOURCES_REFUSED, resources=name_list(names, len(names))
            )
        else:
            self._member.logger.info(LogEvent.RESOURCES_ADMITTED)
