"""The queue between a stream's watchers and its sender: ordered, and bounded in bytes.

Events are refused once its own bound or the server's (`budget`) is exceeded, and their watcher
catches up later. A control response (created, cancelled) is never refused, but the stream accepts
no further request while too many are queued. Belongs to the event loop; one consumer.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from kvshim.base.types import Revision
from kvshim.store.watch.batch import EventBatch
from kvshim.store.watch.budget import EventQueue, WatchBudget
from kvshim.store.watch.interfaces import WatchedEvent
from kvshim.store.watch.watcher import NO_REVISION, Watcher

QUEUE_BYTES_MAX: Final = 4 << 20
"""Above this a stream refuses events. The delivery that exceeds it is still accepted."""

QUEUE_BYTES_RESUME: Final = QUEUE_BYTES_MAX // 2
"""At this size or below, refused watchers are fed again."""

QUEUE_BYTES_MIN: Final = 16 << 10
"""A stream may always hold this much, so that small events never wait for other clients."""

CONTROL_RESPONSES_MAX: Final = 64
"""Created and cancelled responses that may be queued before the stream's requests have to wait."""

PROGRESS_BYTES: Final = 128
"""The size that a queued progress response counts with."""

MERGED_BYTES_MAX: Final = 1 << 20
"""Queued deliveries of one watcher are merged into one, up to about this size."""


@dataclass(frozen=True, slots=True)
class ControlResponse:
    """A response without events. With all flags false it is a progress response."""

    watch_id: int
    revision: Revision
    created: bool = False
    canceled: bool = False
    compact_revision: Revision = NO_REVISION
    cancel_reason: str = ""

    @property
    def is_progress(self) -> bool:
        return not self.created and not self.canceled


class Delivery:
    """Events for one watcher, and the revision that they bring it up to.

    Each watcher gets one for each batch, and mypyc does not compile the creation of a dataclass.
    """

    __slots__ = ("batch", "cost", "count", "revision", "watcher")

    def __init__(self, watcher: Watcher, batch: EventBatch, revision: Revision) -> None:
        self.watcher = watcher
        self.batch = batch
        self.revision = revision
        self.cost = batch.cost
        self.count = len(batch.events)

    def drop_events(self) -> None:
        """Free the events once they are encoded: a slow client must not hold them twice."""
        self.batch = _NO_EVENTS


_NO_EVENTS: Final = EventBatch(())

type Item = ControlResponse | Delivery


@dataclass(slots=True)
class EventCounts:
    """Counts for all streams together, for metrics. Any thread may read them."""

    pending: int = 0
    """Queued, and not yet handed to a sender."""

    sent: int = 0


class Outbox(EventQueue):
    """First in, first out. Calls `on_drained` when refused watchers may try again."""

    def __init__(
        self,
        peer: str,
        on_drained: Callable[[], None],
        on_evicted: Callable[[], None],
        counts: EventCounts,
        budget: WatchBudget,
    ) -> None:
        super().__init__(peer)
        self._on_evicted = on_evicted
        self._budget = budget
        self._items: deque[Item] = deque()
        self._counts = counts
        self._control_responses = 0
        self._on_drained = on_drained
        self._refused = False
        self._wakeup: asyncio.Future[None] | None = None
        self._accepts_requests = asyncio.Event()
        self._accepts_requests.set()
        budget.register(self)

    def offer(self, watcher: Watcher, batch: EventBatch, revision: Revision) -> bool:
        """Queue events, or refuse them all if the queue is full."""
        if not self._takes(batch.cost):
            if self.bytes:
                self._refused = True
            else:
                self._budget.wait(self, batch.cost)
            return False
        self._hold(batch.cost)
        self._counts.pending += len(batch)
        self._put(Delivery(watcher, batch, revision))
        return True

    def put_control(self, control: ControlResponse) -> None:
        """Queue a created or cancelled response, however full the queue is."""
        self._control_responses += 1
        if self._control_responses >= CONTROL_RESPONSES_MAX:
            self._accepts_requests.clear()
        self._put(control)

    def progress(self, control: ControlResponse) -> None:
        """Queue a progress response.

        It replaces one of the same watcher at the end of the queue. A full queue drops it: the
        client will ask again.
        """
        if self._items:
            last = self._items[-1]
            if (
                isinstance(last, ControlResponse)
                and last.is_progress
                and last.watch_id == control.watch_id
            ):
                self._items[-1] = control
                return
        if self._takes(PROGRESS_BYTES):
            self._hold(PROGRESS_BYTES)
            self._put(control)

    async def wait_for_capacity(self) -> None:
        """Wait until few enough control responses are queued for the next request."""
        await self._accepts_requests.wait()

    async def wait_for_item(self) -> None:
        """Wait until a response is queued."""
        if not self._items:
            self._wakeup = asyncio.get_running_loop().create_future()
            await self._wakeup

    def next(self) -> Item | None:
        """The next response, or None. Merges queued deliveries of the same watcher into it."""
        if not self._items:
            return None
        item = self._items.popleft()
        if isinstance(item, Delivery):
            item = self._merge(item)
            self._counts.pending -= len(item.batch)
        return item

    def sent(self, item: Item) -> None:
        """Account for a response that was sent, and let refused watchers try again."""
        self.stalled_checks = 0
        if isinstance(item, Delivery):
            self._counts.sent += item.count
            self._release(item.cost)
        elif item.is_progress:
            self._release(PROGRESS_BYTES)
        else:
            self._control_responses -= 1
            if self._control_responses < CONTROL_RESPONSES_MAX:
                self._accepts_requests.set()
        if self._refused and self.bytes <= (0 if self._budget.is_tight else QUEUE_BYTES_RESUME):
            self.retry()

    def retry_when_drained(self) -> None:
        """Call `on_drained` again after the next response that leaves capacity."""
        self._refused = True

    def retry(self) -> None:
        self._refused = False
        self._on_drained()

    def evict(self) -> None:
        self._on_evicted()

    def close(self) -> None:
        """Drop all queued responses."""
        for item in self._items:
            if isinstance(item, Delivery):
                self._counts.pending -= len(item.batch)
        self._items.clear()
        self._budget.unregister(self)
        self._on_drained = self._on_evicted = _nothing  # they refer to the stream, which owns this

    def _takes(self, cost: int) -> bool:
        if self.bytes >= QUEUE_BYTES_MAX:
            return False
        if self.bytes + cost <= QUEUE_BYTES_MIN or not self._budget.is_tight:
            return True
        return not self.bytes and not self._budget.is_full

    def _hold(self, size: int) -> None:
        self.bytes += size
        self._budget.event_bytes += size

    def _release(self, size: int) -> None:
        self.bytes -= size
        self._budget.release(size)

    def _put(self, item: Item) -> None:
        self._items.append(item)
        if self._wakeup is not None:
            if not self._wakeup.done():
                self._wakeup.set_result(None)
            self._wakeup = None

    def _merge(self, first: Delivery) -> Delivery:
        """Merge deliveries, so that a slow client gets fewer, larger responses and does not fall
        further behind.
        """
        last, cost = first, first.batch.cost
        merged: list[WatchedEvent] = []
        while self._items and cost < MERGED_BYTES_MAX:
            following = self._items[0]
            if not isinstance(following, Delivery) or following.watcher is not first.watcher:
                break
            self._items.popleft()
            merged = merged or [*first.batch.events]
            merged += following.batch.events
            last, cost = following, cost + following.batch.cost
        return Delivery(first.watcher, EventBatch(merged), last.revision) if merged else first


def _nothing() -> None:
    """The callback of a closed outbox."""
