"""The newest events, kept in memory for ten seconds, up to a bound. Belongs to the event loop.

Most watchers start a moment behind the head (a list, then a watch from its revision + 1), and a
watcher that catches up under a steady load is always one batch behind its last read. Both get the
rest from here, on the loop in one step, without another read of the history.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Final

from kvshim.base.types import KeyRange, Revision
from kvshim.store.watch.batch import EventBatch
from kvshim.store.watch.interfaces import WatchedEvent

RECENT_EVENTS_MAX: Final = 4096
RECENT_BYTES_MAX: Final = 18 << 20
"""Memory that the events take, each with one copy that is encoded for watchers."""

RECENT_SECONDS: Final = 10
"""Long enough for a watcher that resumes after a failover, or follows a large list. kubeadm's
watchers of quiet resources resume from their last progress notification, up to 5 s before that.
"""

ANSWERS_MAX: Final = 4

_OBJECT_BYTES: Final = 512


class RecentEvents:
    """Every event above revision `floor`, in order."""

    __slots__ = ("_answers", "_bytes", "_events", "_heads", "floor")

    def __init__(self, revision: Revision) -> None:
        self.floor = revision
        self._events: deque[WatchedEvent] = deque()
        self._bytes = 0
        self._heads: deque[Revision] = deque()
        """The newest revision at each of the last calls of `drop_old`."""
        self._answers: dict[tuple[KeyRange, Revision], EventBatch | None] = {}

    def reset(self, revision: Revision) -> None:
        """Drop all events. The next ones are above `revision`."""
        self.floor = revision
        self._heads.clear()
        self._events.clear()
        self._answers.clear()
        self._bytes = 0

    def append(self, events: Sequence[WatchedEvent]) -> None:
        """Add the events of complete revisions, and drop the oldest revisions beyond the bound."""
        self._answers.clear()
        self._events.extend(events)
        for event in events:
            self._bytes += _memory_of(event)
        kept = self._events
        while kept and (len(kept) > RECENT_EVENTS_MAX or self._bytes > RECENT_BYTES_MAX):
            self._drop_through(kept[0].revision)

    def drop_old(self) -> None:
        """Drop the events that are older than `RECENT_SECONDS`. Call it once a second.

        The others lose their encoded copies, which synced watchers have got by now.
        """
        self._answers.clear()
        for event in self._events:
            event.drop_encoded()
        self._heads.append(self._events[-1].revision if self._events else self.floor)
        if len(self._heads) > RECENT_SECONDS:
            self._drop_through(self._heads.popleft())

    def _drop_through(self, revision: Revision) -> None:
        kept = self._events
        while kept and kept[0].revision <= revision:
            self.floor = kept[0].revision
            self._bytes -= _memory_of(kept.popleft())

    def covers(self, revision: Revision) -> bool:
        """True when no event at or above `revision` is missing."""
        return revision > self.floor

    def since(self, keys: KeyRange, revision: Revision) -> EventBatch | None:
        """The events of `keys` at or above a covered revision, or None without any.

        Clients that reconnect together ask for the same, so answers are cached until the next
        append.
        """
        wanted = (keys, revision)
        if wanted not in self._answers:
            if len(self._answers) >= ANSWERS_MAX:
                self._answers.clear()
            events = self._since(keys, revision)
            self._answers[wanted] = EventBatch(events) if events else None
        return self._answers[wanted]

    def _since(self, keys: KeyRange, revision: Revision) -> list[WatchedEvent]:
        events = self._events
        skipped = bisect_left(events, revision, key=_revision_of)
        wanted = _test_for(keys)
        return [event for event in islice(events, skipped, None) if wanted(event.key)]


def _memory_of(event: WatchedEvent) -> int:
    return 2 * event.size + _OBJECT_BYTES


def _revision_of(event: WatchedEvent) -> Revision:
    return event.revision


def _test_for(keys: KeyRange) -> Callable[[bytes], bool]:
    """`keys.contains`, specialised for one range."""
    start, end = keys
    if keys.is_single:
        return start.__eq__
    if end is None:
        return start.__le__
    return lambda key: start <= key < end
