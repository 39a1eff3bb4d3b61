"""The leader's deadlines of leases: it proposes the revoke of each lease that expires.

The leases and their keys are replicated state in the store. Only the deadlines are here, and only
while this member is primary: a leader whose term is confirmed. On other members no lease expires.

A lease never ends before a deadline that a client was given. The clock is monotonic and leaves out
this member's pauses. A member that becomes primary gives every lease its full time again, or the
remaining time of a checkpoint in the store, plus one election timeout. Event loop.
"""

import asyncio
import heapq
import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol

from kvshim.base.errors import LeaseNotFound, RequestError
from kvshim.base.types import LeaseID
from kvshim.cluster.leases.clock import LeaseClock
from kvshim.store.apply.outcome import Effect, LeaseCheckpointed, LeaseGranted, LeaseRevoked
from kvshim.store.mvcc.records import LeaseRecord

REVOKES_IN_FLIGHT_MAX = 16
"""The limit of concurrent revokes; further expired leases wait."""

HEAP_SLACK = 1_000
"""Rebuild a heap once it holds more than this many entries of revoked leases."""

RETRY_SECONDS = 0.5
"""The pause after a revoke that could not be proposed."""

EXPIRIES_PER_SECOND_MAX = 750
"""The limit after a promotion, where many leases would expire together; etcd has the same one."""

CHECKPOINT_SECONDS = 300
"""A lease gets a checkpoint this long after its last renewal or checkpoint, as in etcd. Leases with
a shorter TTL get none.
"""

CHECKPOINT_LEASES_MAX = 1_000
"""The limit of leases in one checkpoint command."""

CHECKPOINT_PAUSE_SECONDS = 1.0
"""The pause between two checkpoint commands."""

FOREVER = math.inf


class NotPrimary(Exception):
    """This member is not primary, or stopped being so during the call: the leader must be asked."""


@dataclass(slots=True)
class _Lease:
    """A lease's deadline and checkpoint.

    `remaining_ttl` is the checkpoint in the store. `checkpointed` is also true while one may still
    be committed. `ended` is set when the lease is revoked or this member stops being primary.
    `grace` is the additional time that the lease got when this member became primary.
    """

    ttl: int
    deadline: float = FOREVER
    grace: float = 0.0
    remaining_ttl: int = 0
    checkpointed: bool = False
    ended: asyncio.Event | None = None

    @property
    def full_seconds(self) -> int:
        """The seconds that a new primary gives the lease."""
        return self.remaining_ttl or self.ttl

    async def wait_ended(self) -> None:
        if self.ended is None:
            self.ended = asyncio.Event()
        await self.ended.wait()

    def end(self) -> None:
        if self.ended is not None:
            self.ended.set()
            self.ended = None


class LeaseCommands(Protocol):
    """Each returns when its command is applied. None may take effect in another leader's term."""

    async def revoke(self, lease: LeaseID) -> None:
        """Propose to revoke a lease."""

    async def checkpoint(self, leases: Sequence[tuple[LeaseID, int]]) -> None:
        """Propose the remaining seconds of leases, 0 for the full time."""


class Lessor:
    """The deadlines of all leases.

    `on_granted` gets the TTL of each new lease, and `on_expired` the number of leases that expired
    together. A new lessor is primary, as a single member needs it.
    """

    def __init__(
        self,
        leases: Iterable[tuple[LeaseID, int]],
        commands: LeaseCommands,
        clock: LeaseClock,
        *,
        on_granted: Callable[[int], None],
        on_expired: Callable[[int], None],
    ) -> None:
        self._commands = commands
        self._on_granted = on_granted
        self._on_expired = on_expired
        self._clock = clock
        self._now = clock.now
        self._primary = True
        self._heap: list[tuple[float, LeaseID]] = []
        self._checkpoint_heap: list[tuple[float, LeaseID]] = []
        self._checkpointing: frozenset[LeaseID] = frozenset()
        self._checkpoint_over = asyncio.Event()
        self._checkpoint_task: asyncio.Task[None] | None = None
        self._clearing: tuple[list[LeaseID], asyncio.Event] | None = None
        self._changed = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()
        self._leases: dict[LeaseID, _Lease] = {}
        self.granted_total = 0
        self.revoked_total = 0
        self.renewed_total = 0
        self.expired_total = 0
        self.restore(LeaseRecord(lease, ttl) for lease, ttl in leases)

    def __len__(self) -> int:
        return len(self._leases)

    @property
    def primary(self) -> bool:
        """Does this member track the deadlines?"""
        return self._primary

    def restore(self, leases: Iterable[LeaseRecord]) -> None:
        """Replace all leases: at the start, and after a snapshot has replaced the store."""
        for entry in self._leases.values():
            entry.end()
        self._leases = {
            record.id: _Lease(
                record.ttl,
                remaining_ttl=record.remaining_ttl,
                checkpointed=record.remaining_ttl > 0,
            )
            for record in leases
        }
        if self._primary:
            self._begin_count(0.0)

    def promote(self, extend_seconds: float) -> None:
        """Become primary, and give each lease its time plus `extend_seconds`."""
        self._primary = True
        self._begin_count(extend_seconds)

    def demote(self) -> None:
        """Stop being primary. No lease expires here, and waiting calls raise `NotPrimary`."""
        self._primary = False
        self._heap.clear()
        self._checkpoint_heap.clear()
        for task in self._tasks:
            task.cancel()
        for entry in self._leases.values():
            entry.deadline = FOREVER
            entry.end()

    def observe(self, effects: Iterable[Effect]) -> None:
        """Update the deadlines after apply has changed leases."""
        for effect in effects:
            match effect:
                case LeaseGranted():
                    self.granted_total += 1
                    self._on_granted(effect.ttl)
                    entry = self._leases[effect.lease] = _Lease(effect.ttl)
                    if self._primary:
                        entry.deadline = self._now() + effect.ttl
                        self._schedule(effect.lease)
                        self._plan_checkpoint(effect.lease, entry)
                case LeaseRevoked():
                    self.revoked_total += 1
                    gone = self._leases.pop(effect.lease, None)
                    if gone is not None:
                        gone.end()
                case LeaseCheckpointed() if effect.lease in self._leases:
                    entry = self._leases[effect.lease]
                    entry.remaining_ttl = effect.remaining_ttl
                    coming = effect.lease in self._checkpointing
                    entry.checkpointed = coming or effect.remaining_ttl > 0
                case _:
                    pass
        limit = 2 * len(self._leases) + HEAP_SLACK
        if len(self._heap) > limit or len(self._checkpoint_heap) > limit:
            self._rebuild_heaps()

    async def keep_alive(self, leases: Sequence[LeaseID]) -> list[int]:
        """Give leases their full time again; returns each one's TTL in seconds, 0 if it is gone.

        An expired lease is being revoked already, and the answer waits for that. Checkpoints are
        cleared in the log before the answer, so that the next leader does not use them. Raises
        `NotPrimary`, and the errors of `LeaseCommands.checkpoint`.
        """
        while held := self.extend(leases):
            stale = [lease for lease in held if not self._has_expired(lease)]
            if not stale:
                for lease in held:
                    if self._has_expired(lease):
                        await self._leases[lease].wait_ended()
            elif not self._checkpointing.isdisjoint(stale):
                await self._checkpoint_over.wait()
            else:
                await self._clear_checkpoints(stale)
        ttls = [entry.ttl if (entry := self._leases.get(lease)) else 0 for lease in leases]
        self.renewed_total += len(ttls) - ttls.count(0)
        return ttls

    def extend(self, leases: Sequence[LeaseID]) -> list[LeaseID]:
        """Move the deadlines of leases; returns those that have expired or have a checkpoint.

        That needs no confirmation, since it promises nothing. Raises `NotPrimary`.
        """
        if not self._primary:
            raise NotPrimary
        now, held = self._now(), []
        for lease in leases:
            entry = self._leases.get(lease)
            if entry is None:
                continue
            if entry.deadline <= now or entry.checkpointed:
                held.append(lease)
            else:
                entry.deadline, entry.grace = now + entry.ttl, 0.0
                self._leases[lease] = self._leases.pop(lease)  # orders equal deadlines
        return held

    def has_all(self, leases: Sequence[LeaseID]) -> bool:
        return all(map(self._leases.__contains__, leases))

    def __contains__(self, lease: LeaseID) -> bool:
        return lease in self._leases

    def time_to_live(self, lease: LeaseID) -> tuple[int, int]:
        """Return (whole seconds left, granted seconds). Raises `LeaseNotFound`, `NotPrimary`."""
        entry = self._find(lease)
        return int(entry.deadline - self._now()), entry.ttl

    def leases(self) -> list[LeaseID]:
        """Return all leases ordered by deadline, and then by their last grant or renewal.

        The grace of leases granted before this member became primary is ignored, so that they come
        before those granted later.
        """
        entries = self._leases
        return sorted(entries, key=lambda lease: entries[lease].deadline - entries[lease].grace)

    async def run(self) -> None:
        """Propose the revoke of each expired lease, until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                self._changed.clear()
                wait_seconds = _earlier(self._start_due(group), self._start_checkpoint(group))
                try:
                    async with asyncio.timeout(self._clock.plan_sleep(wait_seconds)):
                        await self._changed.wait()
                except TimeoutError:
                    continue

    def _schedule(self, lease: LeaseID) -> None:
        deadline = self._leases[lease].deadline
        heapq.heappush(self._heap, (deadline, lease))
        if self._heap[0][1] == lease:
            self._plan_again()

    def _plan_again(self) -> None:
        """Wake `run` for a new first deadline; a pause may begin before it runs."""
        self._clock.plan_sleep(0.0)
        self._changed.set()

    def _has_expired(self, lease: LeaseID) -> bool:
        entry = self._leases.get(lease)
        return entry is not None and entry.deadline <= self._now()

    def _find(self, lease: LeaseID) -> _Lease:
        if not self._primary:
            raise NotPrimary
        entry = self._leases.get(lease)
        if entry is None:
            raise LeaseNotFound
        return entry

    def _begin_count(self, extend_seconds: float) -> None:
        """Set all deadlines, at most `EXPIRIES_PER_SECOND_MAX` within any second."""
        now = self._now()
        order = sorted(self._leases, key=lambda lease: self._leases[lease].full_seconds)
        deadlines: list[float] = []
        self._checkpoint_heap.clear()
        for number, lease in enumerate(order):
            entry = self._leases[lease]
            deadline = now + entry.full_seconds + extend_seconds
            if number >= EXPIRIES_PER_SECOND_MAX:
                deadline = max(deadline, deadlines[number - EXPIRIES_PER_SECOND_MAX] + 1.0)
            deadlines.append(deadline)
            entry.deadline = deadline
            entry.grace = extend_seconds
            self._plan_checkpoint(lease, entry)
        self._heap = list(zip(deadlines, order, strict=True))
        heapq.heapify(self._heap)
        self._plan_again()

    def _rebuild_heaps(self) -> None:
        """Drop the heap entries of leases that were revoked before their deadline."""
        queued = {lease for _, lease in self._heap}
        self._heap = [
            (entry.deadline, lease) for lease, entry in self._leases.items() if lease in queued
        ]
        heapq.heapify(self._heap)
        planned = {lease: due for due, lease in self._checkpoint_heap if lease in self._leases}
        self._checkpoint_heap = [(due, lease) for lease, due in planned.items()]
        heapq.heapify(self._checkpoint_heap)

    def _start_due(self, group: asyncio.TaskGroup) -> float | None:
        """Start the revokes of expired leases; returns the seconds until the next deadline."""
        started = len(self._tasks)
        try:
            return self._start_revokes(group)
        finally:
            if len(self._tasks) > started:
                self._on_expired(len(self._tasks) - started)

    def _start_revokes(self, group: asyncio.TaskGroup) -> float | None:
        while self._heap:
            deadline, lease = self._heap[0]
            entry = self._leases.get(lease)
            if entry is None:
                heapq.heappop(self._heap)
            elif entry.deadline > deadline:
                # The lease was renewed: `extend` leaves its heap entry for this to move.
                heapq.heapreplace(self._heap, (entry.deadline, lease))
            elif deadline > self._now():
                return deadline - self._now()
            elif len(self._tasks) >= REVOKES_IN_FLIGHT_MAX:
                return RETRY_SECONDS  # a revoke's end wakes `run`, but pauses must show meanwhile
            else:
                heapq.heappop(self._heap)
                task = group.create_task(self._expire(lease))
                self._tasks.add(task)
                task.add_done_callback(self._finish)
        return None

    def _finish(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        self._changed.set()

    async def _expire(self, lease: LeaseID) -> None:
        try:
            await self._commands.revoke(lease)
            self.expired_total += 1
        except LeaseNotFound:
            pass
        except RequestError:
            await asyncio.sleep(RETRY_SECONDS)
            if lease in self._leases and self._primary:
                self._schedule(lease)

    # -- checkpoints

    async def _clear_checkpoints(self, leases: Sequence[LeaseID]) -> None:
        """Clear checkpoints by one command for all callers of this loop iteration.

        The command may fail or be full, so each caller must check its leases again.
        """
        if self._clearing is not None:
            gathered, over = self._clearing
            gathered.extend(leases)
            await over.wait()
            return
        gathered, over = self._clearing = list(leases), asyncio.Event()
        try:
            try:
                await asyncio.sleep(0)
            finally:
                self._clearing = None
            if self._primary:
                # Returns after `observe`.
                await self._commands.checkpoint(
                    [(lease, 0) for lease in gathered[:CHECKPOINT_LEASES_MAX]]
                )
        finally:
            over.set()

    def _plan_checkpoint(self, lease: LeaseID, entry: _Lease) -> None:
        if entry.ttl > CHECKPOINT_SECONDS:
            heapq.heappush(self._checkpoint_heap, (self._now() + CHECKPOINT_SECONDS, lease))

    def _start_checkpoint(self, group: asyncio.TaskGroup) -> float | None:
        """Start a checkpoint if one is due; returns the seconds until the next check."""
        if self._checkpoint_task is not None:
            return None  # the checkpoint's end wakes `run`
        due = self._take_due_checkpoints()
        if due:
            self._checkpointing = frozenset(lease for lease, _ in due)
            self._checkpoint_over.clear()
            self._checkpoint_task = group.create_task(self._make_checkpoint(due))
            return None
        if self._checkpoint_heap:
            return max(self._checkpoint_heap[0][0] - self._now(), 0.0)
        return None

    def _take_due_checkpoints(self) -> list[tuple[LeaseID, int]]:
        due: list[tuple[LeaseID, int]] = []
        now, heap = self._now(), self._checkpoint_heap
        while heap and heap[0][0] <= now and len(due) < CHECKPOINT_LEASES_MAX:
            lease = heap[0][1]
            entry = self._leases.get(lease)
            if entry is None:
                heapq.heappop(heap)
                continue
            left = entry.deadline - now
            lost = entry.full_seconds - left
            again = CHECKPOINT_SECONDS
            if lost >= CHECKPOINT_SECONDS and left > 0:
                entry.checkpointed = True  # the command may be committed at any time
                due.append((lease, math.ceil(left)))
            elif 0 < lost < CHECKPOINT_SECONDS:
                again = math.ceil(CHECKPOINT_SECONDS - lost)
            heapq.heapreplace(heap, (now + again, lease))
        return due

    async def _make_checkpoint(self, due: Sequence[tuple[LeaseID, int]]) -> None:
        try:
            await self._commands.checkpoint(due)
        except RequestError:
            pass  # the outcome is unknown; the lease's next checkpoint follows anyway
        finally:
            self._checkpointing = frozenset()
            self._checkpoint_over.set()
        await asyncio.sleep(CHECKPOINT_PAUSE_SECONDS)
        self._checkpoint_task = None
        self._changed.set()


def _earlier(one: float | None, other: float | None) -> float | None:
    if one is None or other is None:
        return other if one is None else one
    return min(one, other)
