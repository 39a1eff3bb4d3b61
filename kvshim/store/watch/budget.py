"""Limits the memory of all watch streams together. Event loop.

Half of it is for the watchers themselves, and half for events that wait to be sent. Events are
never dropped: a stream that is refused memory falls behind, and catches up from the history later.
"""

import asyncio
from collections import OrderedDict
from typing import Final

from kvshim.limits import Limit, LimitHits, share_of

WATCH_BYTES_DEFAULT: Final = 512 << 20

WATCHER_BYTES: Final = 1024
"""Memory of a watcher without its keys, rounded up."""

EARLY_PROGRESS_BYTES: Final = 512
"""Memory of a watcher's entry in `EarlyProgress` without its key, rounded up."""

FEW_WATCHERS_BYTES: Final = 128 * WATCHER_BYTES

CHECK_SECONDS: Final = 1.0
STALLED_CHECKS_MAX: Final = 10
"""While streams wait for memory, one that holds some and sends nothing for this long is ended."""


class EventQueue:
    """A stream's queue as the budget sees it. A base class, since mypyc calls it directly."""

    def __init__(self, peer: str) -> None:
        self.peer = peer
        self.bytes = 0
        self.stalled_checks = 0
        """Checks since the last response was sent."""

    def retry(self) -> None:
        """Offer the refused events again."""
        raise NotImplementedError

    def evict(self) -> None:
        """End the stream, and release its events."""
        raise NotImplementedError


class WatchBudget:
    """What all streams hold. Events that several streams share count for each of them."""

    def __init__(self, bytes_max: int, hits: LimitHits) -> None:
        self._half = bytes_max // 2
        self._hits = hits
        self.watcher_bytes = 0
        self.event_bytes = 0
        self._queues: dict[EventQueue, None] = {}
        self._waiting: OrderedDict[EventQueue, int] = OrderedDict()
        """Empty queues that were refused, with the bytes that they asked for."""
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_tight(self) -> bool:
        """Whether streams may hold only one delivery each, so that those that keep up get one."""
        return self.event_bytes >= self._half // 4

    @property
    def is_full(self) -> bool:
        return self.event_bytes >= self._half

    def add_watcher(self, size: int, stream_bytes: int, peer: str) -> bool:
        """Count a new watcher of a stream whose watchers hold `stream_bytes`; False if refused."""
        holds_little = stream_bytes + size <= FEW_WATCHERS_BYTES
        if self.watcher_bytes + size > share_of(self._half, holds_little=holds_little):
            self._hits.hit(Limit.WATCHERS, peer)
            return False
        self.watcher_bytes += size
        return True

    def register(self, queue: EventQueue) -> None:
        self._queues[queue] = None

    def unregister(self, queue: EventQueue) -> None:
        """Remove the queue of a stream that ends, with its bytes; harmless if repeated."""
        self._queues.pop(queue, None)
        self._waiting.pop(queue, None)
        size, queue.bytes = queue.bytes, 0
        self.release(size)

    def wait(self, queue: EventQueue, size: int) -> None:
        """Call `retry` of a queue when memory is free, in the order of arrival."""
        if queue not in self._waiting:
            self._waiting[queue] = size
            self._hits.hit(Limit.WATCH_EVENTS, queue.peer)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(CHECK_SECONDS, self._check)

    def release(self, size: int) -> None:
        """Free the bytes of events that were sent, for as many waiting queues as they suffice."""
        self.event_bytes -= size
        if self._waiting:
            self._wake(min(size, self._half - self.event_bytes))

    def _wake(self, size: int) -> None:
        while size > 0 and self._waiting and not self.is_full:
            queue, wanted = self._waiting.popitem(last=False)
            size -= wanted
            queue.retry()

    def _check(self) -> None:
        """End stalled streams while others wait, and hand out memory that nobody has claimed."""
        self._timer = None
        for queue in list(self._queues):
            is_in_the_way = queue.bytes > 0 and len(self._waiting) > 0
            queue.stalled_checks = queue.stalled_checks + 1 if is_in_the_way else 0
            if queue.stalled_checks >= STALLED_CHECKS_MAX:
                self._hits.hit(Limit.STALLED_CLIENT, queue.peer)
                queue.evict()
        self._wake(self._half - self.event_bytes)
        if self._waiting and self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(CHECK_SECONDS, self._check)
