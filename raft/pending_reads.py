"""Reads that wait for the core to confirm their index, all with one timer. Event loop."""

import asyncio
from collections.abc import Sequence

from raft.core import ReadState
from raft.types import Index, NoLeader


class PendingReads:
    """Gives each read a context, by which the core names it. A read fails after `seconds_max`."""

    def __init__(self, loop: asyncio.AbstractEventLoop, seconds_max: float) -> None:
        self._loop = loop
        self._seconds_max = seconds_max
        self._context = 0
        # All reads have the same timeout, so their deadlines are in the order of arrival.
        self._waiting: dict[int, tuple[float, asyncio.Future[Index]]] = {}
        self._timer: asyncio.TimerHandle | None = None

    def add(self, future: asyncio.Future[Index]) -> int:
        """Return the context of a new read, whose outcome `future` gets."""
        self._context += 1
        self._waiting[self._context] = self._loop.time() + self._seconds_max, future
        if self._timer is None:
            self._timer = self._loop.call_later(self._seconds_max, self._expire)
        return self._context

    def confirmed(self, reads: Sequence[ReadState]) -> None:
        """Give these reads their index."""
        for read in reads:
            if (future := self._take(read.context)) is not None:
                future.set_result(read.index)

    def lost(self, contexts: Sequence[int]) -> None:
        """Fail these reads with `NoLeader`."""
        for context in contexts:
            if (future := self._take(context)) is not None:
                future.set_exception(NoLeader("the leader was lost"))

    def _take(self, context: int) -> asyncio.Future[Index] | None:
        """Forget a read; returns its future if someone still waits for it."""
        if context not in self._waiting:
            return None
        _, future = self._waiting.pop(context)
        return None if future.done() else future

    def _expire(self) -> None:
        self._timer = None
        for context, (deadline, _) in list(self._waiting.items()):
            if deadline > self._loop.time():
                self._timer = self._loop.call_at(deadline, self._expire)
                return
            if (future := self._take(context)) is not None:
                future.set_exception(NoLeader("no leader confirmed the read"))
