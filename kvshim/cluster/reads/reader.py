"""Decides when the store may be read, and on which thread.

A linearizable read waits until the store has applied the log's read index, and then opens its
snapshot. Reads change nothing, so a read that a leader did not answer asks the next leader, until
the request timeout. Single keys and short ranges are read on the event loop, in microseconds; any
read that may be long, or a range that waits for the disk, runs on a reader thread. Event loop.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Executor
from functools import partial
from typing import Final

from kvshim.base.errors import (
    ClusterHasNoLeader,
    LeaderChanged,
    RequestTimedOut,
    ServerStopped,
)
from kvshim.base.requests import Range
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.cluster.reads.page_prefetch import PagePrefetcher
from kvshim.cluster.reads.read_ahead import ReadAhead, slices_of
from kvshim.cluster.reads.read_index import ReadIndexBatcher
from kvshim.logs import LogEvent, Logger
from kvshim.store.mvcc.ranges import RangeResult
from kvshim.store.mvcc.shared_snapshot import SharedSnapshot
from kvshim.store.mvcc.sliced_ranges import SlicePlan, open_range
from kvshim.store.mvcc.store import Store
from kvshim.store.mvcc.view import ReadView
from raft import interface as raft
from raft.aio.futures import retrieve_error
from raft.waiters import IndexWaiters

BATCH_SECONDS: Final = 0.002
"""A read waits this long for a batch, before it has an extended transaction committed."""


class Reader:
    """Runs functions on snapshots of the store.

    Without `leadership` the log must be that of a single member, and a read fails at once when the
    log has no leader. With `stale_reads` (`--read-only-without-quorum=stale-reads`) gets and lists
    are answered from the local store while there is no leader. For `needs_no_held_entry`, see
    `CorruptionHandler`.
    """

    def __init__(
        self,
        store: Store,
        log: raft.ReplicatedLog,
        executor: Executor,
        timeout_seconds: float,
        leadership: Leadership | None = None,
        *,
        stale_reads: bool = False,
        logger: Logger | None = None,
        needs_no_held_entry: Callable[[], bool] | None = None,
    ) -> None:
        self._store = store
        self._shared_snapshot = SharedSnapshot(store)
        self._log = log
        self._executor = executor
        self._page_prefetcher = PagePrefetcher(store, self._begin)
        self._timeout_seconds = timeout_seconds
        self._leadership = leadership
        self._indices: ReadIndexBatcher | None = None
        if leadership is not None:
            self._indices = ReadIndexBatcher(log, leadership, timeout_seconds)
            leadership.on_change(self._on_leader_change)
        self._stale_reads = stale_reads and leadership is not None
        self._logger = logger
        self._serves_stale = False
        self._waiters = IndexWaiters()
        self._announced = store.applied_index
        """The index of the last `advance`: the event loop learns of an entry only after it was
        applied."""
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stopped = False
        self.failed_total = 0
        self.log_has_moved: Callable[[], bool] = _never
        """May another log have replaced this one? Only stale reads are answered then."""
        self._needs_no_held_entry = needs_no_held_entry or _never

    @property
    def slow_total(self) -> int:
        """Read index requests that were repeated, since no answer came in time."""
        return 0 if self._indices is None else self._indices.slow_total

    @property
    def has_leader(self) -> bool:
        """Is a leader known?"""
        return self._leadership is None or self._leadership.has_leader

    async def linearizable(self, *, announced: bool = False) -> None:
        """Wait until the store has all writes that were acknowledged before this call.

        With `announced`, the event loop's in-memory state, such as the members, has them too.
        With `stale_reads` some may be missing while there is no leader. Raises `LeaderChanged`,
        `RequestTimedOut`.
        """
        if self._stale_reads and self._accepts_stale():
            return
        has_entry = self._has_announced if announced else self.has_applied
        await self._wait_linearizable(self._accepts_stale, has_entry)
        self._refuse_if_log_moved()

    def is_linearizable(self) -> bool:
        """Does the store have those writes, as far as this member can tell without others?"""
        index = self._log.read_index_now()
        is_here = index is not None and not self._stopped and self._store.applied_index >= index
        return is_here and not self.log_has_moved()

    async def confirmed(self) -> None:
        """Like `linearizable`, but never stale: a leader has confirmed the read index.

        The event loop's in-memory state, such as leases and members, is as new as the store.
        """
        await self._wait_linearizable(_never, self._has_announced)
        self._refuse_if_log_moved()

    async def leader_confirmed(self) -> None:
        """Wait until a leader has confirmed a read index, not until this store has applied it.

        Raises like `linearizable`.
        """
        if not self.is_linearizable():
            await self._wait_linearizable(_never, lambda _: True)
            self._refuse_if_log_moved()

    def _refuse_if_log_moved(self) -> None:
        """Refuse the read if another log has replaced this one.

        The check comes after the read index: before anyone could write to the other log, this log
        has an entry that says so.
        """
        if self.log_has_moved():
            self.failed_total += 1
            raise ClusterHasNoLeader

    async def _wait_linearizable(
        self, accepts_stale: Callable[[], bool], has_applied: Callable[[int], bool]
    ) -> None:
        if self._stopped:
            raise ServerStopped
        index: raft.Index | None = None
        if self._indices is None or self._is_sole_voter():
            try:
                index = await self._log.read_index()
            except raft.NoLeader:
                if self._indices is None:
                    self.failed_total += 1
                    raise ClusterHasNoLeader from None
            else:
                if has_applied(index):
                    return  # nearly always; a timer would cost more than the read
                if self._needs_no_held_entry():
                    index = raft.Index(self._store.applied_index)
        leader = self._leader_and_term()
        deadline = self._now() + self._timeout_seconds
        try:
            if index is None:
                index = await self._read_index(accepts_stale, deadline)
            if not has_applied(index):
                await _before(deadline, self._waiters.wait(index))
        except TimeoutError:
            self.failed_total += 1
            now = self._leader_and_term()
            if leader[0] and now[0] and leader != now:
                raise LeaderChanged from None
            raise RequestTimedOut from None

    def _now(self) -> float:
        loop = self._loop
        if loop is None:  # asked for once: each time takes a system call
            loop = self._loop = asyncio.get_running_loop()
        return loop.time()

    def _is_sole_voter(self) -> bool:
        """The log of a sole voter answers at once, so sharing its answers would only cost time."""
        status = self._log.status()
        return status.leads and len(status.membership.voters) == 1

    def _leader_and_term(self) -> tuple[int, int]:
        leadership = self._leadership
        return (0, 0) if leadership is None else (leadership.leader_id, leadership.term)

    async def _read_index(self, accepts_stale: Callable[[], bool], deadline: float) -> raft.Index:
        """Return a shared read index, or 0 for a stale read. Raises TimeoutError."""
        assert self._indices is not None
        index = self._indices.newest()
        is_first = True
        while True:
            try:
                return await (index if is_first else _before(deadline, index))
            except raft.NoLeader:
                is_first = False
            # `fail_waiting` has ended the request: the member stops, or stale reads may be served.
            if self._stopped:
                raise ServerStopped
            if accepts_stale():
                return raft.Index(0)
            index = self._indices.newest()

    def _accepts_stale(self) -> bool:
        """Should reads be answered from the local store? Logs when this begins."""
        if not self._stale_reads or self._leadership is None or self._leadership.has_leader:
            return False
        if not self._serves_stale:
            self._serves_stale = True
            if self._logger is not None:
                self._logger.warn(LogEvent.STALE_READS)
        return True

    def _on_leader_change(self) -> None:
        """With `stale_reads`, stop waiting for a lost leader."""
        assert self._leadership is not None
        assert self._indices is not None
        if not self._stale_reads:
            return
        if not self._leadership.has_leader:
            self._indices.fail_waiting()
        elif self._serves_stale:
            self._serves_stale = False
            if self._logger is not None:
                self._logger.info(LogEvent.STALE_READS_ENDED)

    def has_applied(self, index: int) -> bool:
        """Has the store applied this entry?"""
        return self._store.applied_index >= index

    def _has_announced(self, index: int) -> bool:
        return self._announced >= index

    async def applied(self, index: int) -> None:
        """Wait until the store has applied and committed `index`."""
        if self._store.applied_index < index:
            await self._waiters.wait(index)

    def advance(self, applied_index: int) -> None:
        """Wake the reads that waited for an index up to `applied_index`."""
        self._announced = applied_index
        self._waiters.reached(applied_index)

    def stop(self) -> None:
        """Fail the waiting reads and refuse new linearizable ones."""
        self._stopped = True
        if self._indices is not None:
            self._indices.fail_waiting()
        self._waiters.fail(ServerStopped())

    @property
    def may_read_on_loop(self) -> bool:
        """False while `read_on_loop` would wait for a long COMMIT."""
        return self._store.backend.may_read_now

    def read_on_loop[T](self, function: Callable[[ReadView], T]) -> T:
        """Run a read that takes microseconds on the event loop, at once."""
        return self._shared_snapshot.read(function)

    async def read_short[T](self, function: Callable[[ReadView], T]) -> T:
        """The same, as soon as it does not hold up the event loop."""
        await self.wait_for_next_iteration()
        return self.read_on_loop(function)

    def try_on_loop[T](self, function: Callable[[ReadView], T]) -> T | None:
        """Like `read_on_loop`, for several keys. None if the disk makes that too slow."""
        return self._shared_snapshot.try_read(function)

    @property
    def iteration_is_long(self) -> bool:
        """Have reads used the event loop's current iteration for so long that others must wait?"""
        return self._shared_snapshot.is_long

    async def wait_for_next_iteration(self) -> None:
        """Wait for an iteration of the loop with time for reads, which is cheaper than a thread."""
        while self._shared_snapshot.is_long:  # noqa: ASYNC110 - only a new iteration changes it
            await asyncio.sleep(0)
        if not self.may_read_on_loop:
            await asyncio.sleep(BATCH_SECONDS)
        if not self.may_read_on_loop:
            await self.on_thread(self._store.commit_pending)

    async def read[T](self, function: Callable[[ReadView], T]) -> T:
        """Run a read that may be long on a reader thread."""
        return await self._begin(partial(self._read, function))

    async def open_range(self, request: Range) -> RangeResult | SlicePlan:
        """Read a range on a reader thread; a long range returns a plan to read it in slices.

        The next page of a list that comes in pages may already be there.
        """
        opened: RangeResult | SlicePlan | None = await self._page_prefetcher.take(request)
        if opened is None:
            opened = await self.on_thread(partial(open_range, self._store, request))
        if isinstance(opened, RangeResult):
            self._page_prefetcher.prefetch_after(request, opened)
        return opened

    def slices(self, plan: SlicePlan, header: bytes) -> AsyncIterator[bytes]:
        """Yield the response of a plan in slices, each read while earlier ones are sent.

        Raises `RevisionCompacted`.
        """
        return slices_of(self._executor, plan, header)

    def read_ahead[T](self, function: Callable[[ReadView], T]) -> ReadAhead[T]:
        """Repeat a read on reader threads, each time on a new snapshot."""
        return ReadAhead(self._executor, partial(self._read, function))

    async def on_thread[T](self, function: Callable[[], T]) -> T:
        """Run a function that opens its own snapshots on a reader thread."""
        return await self._begin(function)

    def _begin[T](self, function: Callable[[], T]) -> asyncio.Future[T]:
        future = asyncio.get_running_loop().run_in_executor(self._executor, function)
        future.add_done_callback(retrieve_error)
        return future

    def _read[T](self, function: Callable[[ReadView], T]) -> T:
        with self._store.read() as view:
            return function(view)


async def _before[T](deadline: float, future: asyncio.Future[T]) -> T:
    """Wait for a future that has no other waiter. Raises TimeoutError at `deadline`."""
    timer = future.get_loop().call_at(deadline, _time_out, future)
    try:
        return await future
    finally:
        timer.cancel()


def _time_out[T](future: asyncio.Future[T]) -> None:
    if not future.done():
        future.set_exception(TimeoutError())


def _never() -> bool:
    return False
