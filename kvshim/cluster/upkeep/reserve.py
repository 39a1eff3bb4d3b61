"""The reserve above the quota: old history goes first, and then only the runaway is refused.

Each member decides by its own store before it proposes, and keeps nothing on disk, so a restart or
a new leader changes nothing (docs/adr/0058). Below 80 % of the quota it reads nothing. Event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, Protocol, TypeVar

from kvshim.base.errors import NoSpace, RequestError, RequestTimedOut, StorageError
from kvshim.base.kubernetes_folders import DEFAULT_PREFIX
from kvshim.base.periodic import run_periodically
from kvshim.base.requests import Put
from kvshim.base.types import KeyRange, Revision
from kvshim.cluster.upkeep import reserve_rules as rules
from kvshim.cluster.upkeep.disk_space import CHECK_SECONDS, DiskSpace
from kvshim.cluster.upkeep.ledger import Ledger, has_default_prefix
from kvshim.cluster.upkeep.old_history import OldHistory
from kvshim.cluster.upkeep.reserve_rules import DiskRoom, Level, Stage, Write, reserve_bytes
from kvshim.cluster.upkeep.usage import ResourceUsage, StoreUsage, name_list, path_of
from kvshim.config import Config, QuotaPolicy
from kvshim.logs import LogEvent, Logger
from kvshim.store.apply.commands import Command
from kvshim.store.mvcc.store import Store
from kvshim.store.mvcc.view import ReadView

COUNTED_SHARE: Final = 0.8
"""From this share of the quota on, the bytes of each resource are counted."""

WAIT_SECONDS: Final = 7.0
"""How long a write waits for the count, or for the writes before it."""

_STEPS: Final = 32
"""At most one such part of the reserve is in flight, and one more is not counted yet."""

_SPANS: Final = 1024

_T = TypeVar("_T")


class StoreReads(Protocol):
    """`kvshim.cluster.reads.reader.Reader`."""

    def read_on_loop(self, function: Callable[[ReadView], _T]) -> _T: ...

    async def wait_for_next_iteration(self) -> None: ...

    async def read(self, function: Callable[[ReadView], _T]) -> _T: ...


class ReserveContext(Protocol):
    """`kvshim.cluster.membership.context.MemberContext`."""

    @property
    def config(self) -> Config: ...

    @property
    def store(self) -> Store: ...

    @property
    def reader(self) -> StoreReads: ...

    @property
    def logger(self) -> Logger: ...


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
        self._store = member.store
        self._quota = member.config.quota_backend_bytes
        self._policy = member.config.quota_policy
        self._disk = disk
        self._compact = compact
        self._guards_disk = guards_disk
        self._step_bytes = reserve_bytes(self._quota) // _STEPS
        self._database = self._store.backend.path
        self._old_history = OldHistory()
        self._ledger: Ledger | None = None
        self._prefixes: tuple[bytes, ...] | None = None
        self.usage: StoreUsage | None = None
        """At most about a second old. None below `COUNTED_SHARE`, and until the first count."""
        self._awaits_compaction = False
        """True if the store is below its quota without its old history."""
        self._in_flight = self._written = 0
        self._in_use_counted = self._written_counted = 0
        self._turn = asyncio.Lock()
        self._count_wanted = asyncio.Event()
        self._progress = asyncio.Event()
        self._logged: list[str] = []
        self.refused_total = 0

    # --- state -------------------------------------------------------------------------------

    @property
    def applies(self) -> bool:
        """False if the store behaves as etcd's, or if that is not decided yet."""
        if self._policy is QuotaPolicy.AUTO:
            return bool(self._prefixes)
        return self._policy is QuotaPolicy.RESERVE

    @property
    def may_apply(self) -> bool:
        """Like `applies`, but true while that is not decided."""
        return self.applies or (self._policy is QuotaPolicy.AUTO and self._prefixes is None)

    async def decide(self) -> None:
        """Find out whether Kubernetes uses the store, unless that is known."""
        if self._policy is QuotaPolicy.ETCD or self._prefixes is not None:
            return
        with suppress(StorageError):  # after a restart, lists may keep the readers busy
            await self._member.reader.wait_for_next_iteration()
            if self._member.reader.read_on_loop(has_default_prefix):
                self._prefixes = (DEFAULT_PREFIX,)
        await self._count_until(lambda: self._prefixes is not None)

    def is_full(self) -> bool:
        """True if no write fits. Measures a low disk again, which a second of writes can fill."""
        if self._disk_room() < DiskRoom.ENOUGH:
            self._disk.check()
        return self._level().stage is Stage.FULL or self._disk_room() is DiskRoom.NONE

    @property
    def refuses_alone(self) -> bool:
        """True if `is_full` is no reason for NOSPACE: a front end's disk holds only a cache."""
        is_front_end = bool(self._member.config.datastore_endpoint)
        return is_front_end and self.may_apply and self._level().stage is not Stage.FULL

    def has_room(self) -> bool:
        """True if NOSPACE can be cleared."""
        return self._level().stage < Stage.NEAR_END and self._disk_room() > DiskRoom.LEASES

    def state(self) -> ReserveState:
        """Any thread."""
        level, usage = self._level(), self.usage
        if not (self.applies if level.stage is Stage.BELOW else self.may_apply):
            return ReserveState()
        refused = usage.large if usage is not None and self._restricts(level) else ()
        return ReserveState(
            reserve_bytes(self._quota) if self._quota > 0 else 0,
            level.stage,
            refused,
            tuple(filter(level.holds, refused)),
            self._disk_room() < DiskRoom.ENOUGH,
        )

    def _level(self) -> Level:
        return Level(self._quota, self._store.backend.bytes_in_use)

    def _disk_room(self) -> DiskRoom:
        """Above the quota every member guards its disk: the reserve must not stop them all."""
        guards = self._guards_disk() or self._level().stage is not Stage.BELOW
        return rules.disk_room(self._disk.usage) if guards else DiskRoom.ENOUGH

    def _restricts(self, level: Level) -> bool:
        has_time = level.in_use < self._quota + reserve_bytes(self._quota) // 4
        return level.stage is not Stage.BELOW and not (self._awaits_compaction and has_time)

    # --- admission ---------------------------------------------------------------------------

    async def admit(self, command: Command, cost: int) -> None:
        """Raise `NoSpace` if the rules refuse a command. Otherwise `release` must follow.

        Commands take turns, so that no burst crosses the reserve before the store's size shows it.
        """
        await self._wait_until_readable()
        if not self._is_vital(command):
            await self._wait_for_turn()
            if self._needs_count(command):
                await self._count_until(lambda: not self._needs_count(command))
                await self._wait_for_turn()
            if not self._passes(command):
                self.refused_total += 1
                raise NoSpace
        self._in_flight += cost

    def release(self, cost: int) -> None:
        """An admitted command is applied, or has failed."""
        self._in_flight -= cost
        self._written += cost
        self._notify()

    async def _wait_for_turn(self) -> None:
        try:
            async with asyncio.timeout(WAIT_SECONDS), self._turn:
                while self._in_flight > self._in_flight_max():
                    await self._progress.wait()
                if self._count_lags():
                    await self._count_until(lambda: not self._count_lags(), CHECK_SECONDS)
                await self._wait_until_readable()
        except TimeoutError:
            raise RequestTimedOut from None

    async def _wait_until_readable(self) -> None:
        """Wait until `_write` can read the store without a long COMMIT on the event loop."""
        if self._is_tight():
            with suppress(StorageError):  # the store reports its own damage
                await self._member.reader.wait_for_next_iteration()

    def _is_tight(self) -> bool:
        return self._level().stage is not Stage.BELOW or self._disk_room() < DiskRoom.ENOUGH

    def _needs_count(self, command: Command) -> bool:
        """True if the first count is missing, and may change the answer."""
        if self.usage is not None or self._level().stage is Stage.BELOW:
            return False
        return self._prefixes is None or not self._passes(command)

    def _in_flight_max(self) -> int:
        if self._disk_room() < DiskRoom.ENOUGH:
            return rules.RESERVE_BYTES_MIN // _STEPS
        return self._step_bytes + max(0, self._quota - self._level().in_use) // 4

    def _count_lags(self) -> bool:
        level = self._level()
        if self.usage is None or level.stage is Stage.BELOW:
            return False
        uncounted = max(level.in_use - self._in_use_counted, self._written - self._written_counted)
        return uncounted > self._step_bytes

    def _is_vital(self, command: Command) -> bool:
        if command.kind == "lease_grant":
            return bool(command.request.TTL <= rules.SHORT_TTL_SECONDS)
        return self._is_tight() and not self._ordinary_writes(command)

    def _passes(self, command: Command) -> bool:
        level, room = self._level(), self._disk_room()
        restricts = self._restricts(level)
        if not self.applies or (room is DiskRoom.ENOUGH and not restricts):
            return True
        if room < DiskRoom.SMALL_UPDATES or level.stage is Stage.FULL:
            return False
        if command.kind == "lease_grant":
            return level.stage < Stage.NEAR_END
        writes = self._ordinary_writes(command)
        if room < DiskRoom.ENOUGH and not all(rules.passes_low_disk(w, room) for w in writes):
            return False
        return not restricts or all(rules.passes_reserve(w, level, self.usage) for w in writes)

    def _ordinary_writes(self, command: Command) -> list[Write]:
        """The command's puts that are not vital."""
        puts = rules.puts_of(command.request)
        writes = [self._write(put, is_update=is_update) for put, is_update in puts]
        return [write for write in writes if not rules.is_vital(write, self.usage)]

    def _write(self, put: Put, *, is_update: bool) -> Write:
        key, size, old_size = KeyRange.of(put.key, b""), len(put.key) + len(put.value), 0
        with suppress(StorageError):  # the store reports its own damage
            found = self._member.reader.read_on_loop(lambda at: at.extent(key, at.revision, 1))
            old_size = found.size
        if put.ignore_value:
            size = max(size, old_size)
        if is_update and not old_size:  # this member lags, or the client has to see its conflict
            old_size = size
        return Write(put.key, path_of(put.key, self._prefixes or ()) or b"", size, old_size)

    # --- counting and compacting -------------------------------------------------------------

    async def run(self) -> None:
        """Count and compact when the store is nearly full, until cancelled."""
        if self._policy is QuotaPolicy.ETCD:
            await asyncio.Event().wait()
        await run_periodically(
            self._step,
            CHECK_SECONDS,
            retry_on=(StorageError, RequestError),
            wake=self._count_wanted.wait,
        )

    async def _step(self) -> None:
        is_wanted = self._count_wanted.is_set()
        self._count_wanted.clear()
        store, level = self._store, self._level()
        if self._database is not store.backend.path:
            self._database, self._ledger, self._old_history = store.backend.path, None, OldHistory()
        is_full = level.stage is not Stage.BELOW
        self._old_history.note(asyncio.get_running_loop().time(), store.revision, is_full=is_full)
        is_near = 0 < COUNTED_SHARE * self._quota <= level.in_use
        if not is_near:
            self._old_history.relieved()
        if is_near or is_wanted or self._disk_room() < DiskRoom.ENOUGH:
            await self._count_and_compact()
        else:
            self._ledger = self._prefixes = self.usage = None
        self._log_changes()

    async def _count_and_compact(self) -> None:
        swept = self._store.physically_compacted
        usage = self.usage = await self._count()
        level, target = Level(self._quota, self._in_use_counted), None
        if swept >= self._store.compact_revision:
            target = self._old_history.choose(level, usage)
        self._awaits_compaction = self._old_history.makes_room(level, usage)
        self._notify()
        if target is not None and self.applies:
            await self._compact(Revision(target))
            self._member.logger.warn(
                LogEvent.QUOTA_COMPACTED, compact_revision=target, bytes_in_use=level.in_use
            )

    async def _count(self) -> StoreUsage:
        level = self._level()
        span_bytes = (level.in_use + max(0, level.left)) // _SPANS
        ledger = self._ledger = self._ledger or Ledger(span_bytes)
        # Otherwise other members' compactions could overtake a long count again and again.
        retained = self._store.retained_revisions
        number, usage = retained.retain(self._store.revision), None
        try:
            while usage is None:
                before = self._level().in_use, self._written
                step = partial(ledger.step, self._store.physically_compacted)
                usage = await self._member.reader.read(step)
                retained.renew(number)
                if ledger.prefixes not in (None, self._prefixes):
                    self._prefixes = ledger.prefixes
                    self._notify()
        finally:
            retained.release(number)
        self._in_use_counted, self._written_counted = before
        return usage

    async def _count_until(
        self, is_done: Callable[[], bool], seconds: float = WAIT_SECONDS
    ) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not is_done():
                    self._count_wanted.set()
                    await self._progress.wait()

    def _notify(self) -> None:
        self._progress.set()
        self._progress.clear()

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
