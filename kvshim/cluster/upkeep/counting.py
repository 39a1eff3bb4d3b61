"""Keeps the count of a nearly full store current, and compacts old history when that makes room.

The count also shows whether Kubernetes uses the store. `reserve` admits writes by it. Event loop.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from typing import Final, Protocol

from kvshim.base.errors import StorageError
from kvshim.base.kubernetes_folders import DEFAULT_PREFIX
from kvshim.base.types import Revision
from kvshim.cluster.upkeep.ledger import Ledger, has_default_prefix
from kvshim.cluster.upkeep.old_history import OldHistory
from kvshim.cluster.upkeep.reserve_rules import DiskRoom, Level, Stage
from kvshim.cluster.upkeep.usage import StoreUsage, path_of
from kvshim.config.model import Config, QuotaPolicy
from kvshim.logs import LogEvent, Logger
from kvshim.store.mvcc.store import Store
from kvshim.store.mvcc.view import ReadView

COUNTED_SHARE: Final = 0.8
"""From this share of the quota on, the bytes of each resource are counted."""

WAIT_SECONDS: Final = 7.0
"""How long a write waits for the count, or for the writes before it."""

_SPANS: Final = 1024


class StoreReads(Protocol):
    """`kvshim.cluster.reads.reader.Reader`."""

    def read_on_loop[T](self, function: Callable[[ReadView], T]) -> T: ...

    async def wait_for_next_iteration(self) -> None: ...

    async def read[T](self, function: Callable[[ReadView], T]) -> T: ...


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


class ReserveMode(Enum):
    """What happens at the quota. Only under `--quota-policy=auto` does it change."""

    UNDECIDED = auto()
    """The store has not been looked at since the start, or since it last had room."""
    ETCD = auto()
    """NOSPACE is raised."""
    RESERVE = auto()
    """The reserve begins."""


class UsageCounter:
    """Counts in each `step` while the store is nearly full, the disk is low, or a write waits."""

    def __init__(
        self, member: ReserveContext, compact: Callable[[Revision], Awaitable[None]]
    ) -> None:
        self._member = member
        self._store = member.store
        self._quota = member.config.quota_backend_bytes
        self._policy = member.config.quota_policy
        self._compact = compact
        self._database = self._store.backend.path
        self._old_history = OldHistory()
        self._ledger: Ledger | None = None
        self._prefixes: tuple[bytes, ...] | None = None
        self.usage: StoreUsage | None = None
        """At most about a second old. None below `COUNTED_SHARE`, and until the first count."""
        self.awaits_compaction = False
        """True if the store is below its quota without its old history."""
        self._written = self._in_use_counted = self._written_counted = 0
        self._count_wanted = asyncio.Event()
        self._progress = asyncio.Event()

    @property
    def mode(self) -> ReserveMode:
        """Any thread."""
        if self._policy is not QuotaPolicy.AUTO:
            return ReserveMode.ETCD if self._policy is QuotaPolicy.ETCD else ReserveMode.RESERVE
        if (prefixes := self._prefixes) is None:
            return ReserveMode.UNDECIDED
        return ReserveMode.RESERVE if prefixes else ReserveMode.ETCD

    @property
    def knows_prefixes(self) -> bool:
        """Has the search for API servers' prefixes ended? It may have found none."""
        return self._prefixes is not None

    def path_of(self, key: bytes) -> bytes:
        """The key without its API server's prefix; empty if it has no known one."""
        return path_of(key, self._prefixes or ()) or b""

    def level(self) -> Level:
        """Any thread."""
        return Level(self._quota, self._store.backend.bytes_in_use)

    def uncounted_bytes(self) -> int:
        """What the store has grown by, or this member has written, since the last count."""
        return max(
            self.level().in_use - self._in_use_counted, self._written - self._written_counted
        )

    def note_written(self, cost: int) -> None:
        """An admitted command has ended."""
        self._written += cost
        self._notify()

    async def wait_for_progress(self) -> None:
        """Wait until a command has ended, or the count has a new result."""
        await self._progress.wait()

    async def wait_until_wanted(self) -> None:
        """Wait until `count_until` needs a `step`."""
        await self._count_wanted.wait()

    async def find_prefixes(self) -> None:
        """Find out whether Kubernetes uses the store, unless that is known."""
        if self._policy is QuotaPolicy.ETCD or self.knows_prefixes:
            return
        with suppress(StorageError):  # after a restart, lists may keep the readers busy
            await self._member.reader.wait_for_next_iteration()
            if self._member.reader.read_on_loop(has_default_prefix):
                self._prefixes = (DEFAULT_PREFIX,)
        await self.count_until(lambda: self.knows_prefixes)

    async def step(self, room: DiskRoom) -> None:
        """Count and compact, or forget the count. Raises `StorageError` and `RequestError`."""
        is_wanted = self._count_wanted.is_set()
        self._count_wanted.clear()
        store, level = self._store, self.level()
        if self._database is not store.backend.path:
            self._database, self._ledger, self._old_history = store.backend.path, None, OldHistory()
        is_full = level.stage is not Stage.BELOW
        self._old_history.note(asyncio.get_running_loop().time(), store.revision, is_full=is_full)
        is_near = 0 < COUNTED_SHARE * self._quota <= level.in_use
        if not is_near:
            self._old_history.relieved()
        if is_near or is_wanted or room < DiskRoom.ENOUGH:
            await self._count_and_compact()
        else:
            self._ledger = self._prefixes = self.usage = None

    async def _count_and_compact(self) -> None:
        swept = self._store.physically_compacted
        usage = self.usage = await self._count()
        level, target = Level(self._quota, self._in_use_counted), None
        if swept >= self._store.compact_revision:
            target = self._old_history.choose(level, usage)
        self.awaits_compaction = self._old_history.makes_room(level, usage)
        self._notify()
        if target is not None and self.mode is ReserveMode.RESERVE:
            await self._compact(Revision(target))
            self._member.logger.warn(
                LogEvent.QUOTA_COMPACTED, compact_revision=target, bytes_in_use=level.in_use
            )

    async def _count(self) -> StoreUsage:
        level = self.level()
        span_bytes = (level.in_use + max(0, level.left)) // _SPANS
        ledger = self._ledger = self._ledger or Ledger(span_bytes)
        # Otherwise other members' compactions could overtake a long count again and again.
        retained = self._store.retained_revisions
        number, usage = retained.retain(self._store.revision), None
        try:
            while usage is None:
                before = self.level().in_use, self._written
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

    async def count_until(self, is_done: Callable[[], bool], seconds: float = WAIT_SECONDS) -> None:
        """Ask for counts until `is_done`, for at most `seconds`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not is_done():
                    self._count_wanted.set()
                    await self._progress.wait()

    def _notify(self) -> None:
        self._progress.set()
        self._progress.clear()
