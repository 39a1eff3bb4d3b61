"""Requests read indices from the log, one at a time for all waiting reads.

A read may use any index that was requested after it arrived. So reads that arrive while a request
is in progress share the next one (etcd's linearizableReadLoop). Event loop.

The core batches reads too (`raft.core.read_index`), where members share a round of heartbeats. One
call for all reads of this member still halves the CPU time that a busy follower spends on a read.
"""

import asyncio
from collections import deque
from typing import Final

from kvshim.cluster.proposals.leadership import Leadership
from raft import interface as raft

REPEAT_SECONDS: Final = 0.5
"""After this time without an answer the request is repeated, while the first one stays pending."""

RETRY_SECONDS: Final = 0.05
"""The pause after a refusal by a known leader that cannot answer yet."""


class ReadIndexBatcher:
    """Shares the calls of a log's `read_index`. A request is retried until it is answered."""

    # Each read has its own future, and neither a task nor a timer. Most of Kubernetes' reads come
    # alone, and each of these would cost a quarter of a follower's time for one.

    def __init__(
        self, log: raft.ReplicatedLog, leadership: Leadership, timeout_seconds: float
    ) -> None:
        self._log = log
        self._leadership = leadership
        self._timeout_seconds = timeout_seconds
        self._loop = asyncio.get_running_loop()
        self.slow_total = 0
        """Requests that were repeated, since no answer came in time."""
        self._requested: list[asyncio.Future[raft.Index]] = []
        self._next: list[asyncio.Future[raft.Index]] = []
        self._requests: list[asyncio.Future[raft.Index]] = []
        """The log's pending answers, each of which serves all of `_requested`."""
        self._repeat_timer: asyncio.TimerHandle | None = None
        self._retry_timer: asyncio.TimerHandle | None = None
        # All reads have the same timeout, so their deadlines are in the order of arrival.
        self._deadlines: deque[tuple[float, asyncio.Future[raft.Index]]] = deque()
        self._expiry_timer: asyncio.TimerHandle | None = None
        leadership.on_change(self._retry)

    def newest(self) -> asyncio.Future[raft.Index]:
        """Return the future of an index that is requested after this call.

        It raises `raft.NoLeader` after `fail_waiting`, TimeoutError after the timeout.
        """
        loop, deadlines = self._loop, self._deadlines
        future: asyncio.Future[raft.Index] = loop.create_future()
        if not self._next and not self._requested:
            loop.call_soon(self._begin)  # for all reads of this loop iteration
        self._next.append(future)
        while deadlines and deadlines[0][1].done():
            deadlines.popleft()
        deadlines.append((loop.time() + self._timeout_seconds, future))
        if self._expiry_timer is None:
            self._expiry_timer = loop.call_later(self._timeout_seconds, self._expire)
        return future

    def fail_waiting(self) -> None:
        """Fail all waiting reads with `raft.NoLeader`."""
        waiting, self._next = self._next, []
        _fail(self._end() + waiting, raft.NoLeader("no leader is known"))

    def _begin(self) -> None:
        if self._next and not self._requested:
            self._requested, self._next = self._next, []
            self._request()
            self._repeat_timer = self._loop.call_later(REPEAT_SECONDS, self._repeat)

    def _end(self) -> list[asyncio.Future[raft.Index]]:
        """Give up the pending requests, and return the reads that they were made for."""
        if self._repeat_timer is not None:
            self._repeat_timer.cancel()
        if self._retry_timer is not None:
            self._retry_timer.cancel()
        self._repeat_timer = self._retry_timer = None
        while self._requests:
            self._requests.pop().cancel()
        requested, self._requested = self._requested, []
        return requested

    def _request(self) -> None:
        if self._leadership.has_leader:
            request = asyncio.ensure_future(self._log.read_index())
            self._requests.append(request)
            request.add_done_callback(self._on_answer)

    def _on_answer(self, request: asyncio.Future[raft.Index]) -> None:
        error = raft.NoLeader("the log has stopped") if request.cancelled() else request.exception()
        if request not in self._requests:
            return  # its reads have ended, and later ones may not use it
        self._requests.remove(request)
        if isinstance(error, raft.NoLeader):
            if self._retry_timer is None:
                self._retry_timer = self._loop.call_later(RETRY_SECONDS, self._on_retry_timer)
            return
        if error is not None:
            _fail(self._end(), error)
        else:
            index = request.result()
            for future in self._end():
                if not future.done():
                    future.set_result(index)
        self._begin()

    def _on_retry_timer(self) -> None:
        self._retry_timer = None
        self._retry()

    def _retry(self) -> None:
        if self._requested:
            self._request()

    def _repeat(self) -> None:
        if all(future.done() for future in self._requested):
            self._end()
            self._begin()
            return
        self.slow_total += 1
        self._request()
        self._repeat_timer = self._loop.call_later(REPEAT_SECONDS, self._repeat)

    def _expire(self) -> None:
        self._expiry_timer = None
        while self._deadlines:
            deadline, future = self._deadlines[0]
            if not future.done() and deadline > self._loop.time():
                self._expiry_timer = self._loop.call_at(deadline, self._expire)
                return
            self._deadlines.popleft()
            _fail([future], TimeoutError())


def _fail(waiting: list[asyncio.Future[raft.Index]], error: BaseException) -> None:
    for future in waiting:
        if not future.done():
            future.set_exception(error)
