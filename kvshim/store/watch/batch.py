"""Events that are delivered together, measured and joined once for all watchers that get them.

Immutable from outside. A reader thread or the loop may fill its caches; two threads that do so at
once get the same bytes.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from kvshim.base.types import EventKind, Revision
from kvshim.store.watch.interfaces import WatchedEvent

RESPONSE_BYTES_TARGET: Final = 1 << 20
"""A response ends after the revision that makes it exceed this size."""

EVENT_OVERHEAD_BYTES: Final = 256
"""Memory that an event takes besides its own size, so that tiny events are bounded too."""


BODY_BYTES_MAX: Final = 4 << 20
"""A larger response is sent in pieces, so that its events are in memory only once."""


class Body(NamedTuple):
    """The encoded events of one response, and the revision of the last one.

    `data` has them end to end, unless they exceed `BODY_BYTES_MAX`.
    """

    data: bytes | None
    revision: Revision
    events: list[bytes]


class EventBatch:
    """At least one event, complete revisions, in order.

    `cost` is their approximate memory in bytes.
    """

    __slots__ = ("_plain", "_with_prev", "cost", "events")

    def __init__(self, events: Sequence[WatchedEvent]) -> None:
        self.events = events
        self.cost = EVENT_OVERHEAD_BYTES * len(events)
        for event in events:
            self.cost += event.size
        self._plain: list[Body] | None = None
        self._with_prev: list[Body] | None = None

    def __len__(self) -> int:
        return len(self.events)

    @property
    def first_revision(self) -> Revision:
        return self.events[0].revision

    @property
    def last_revision(self) -> Revision:
        return self.events[-1].revision

    def select(self, start: Revision, excluded: frozenset[EventKind]) -> EventBatch | None:
        """The events for a watcher that starts at `start` and excludes some kinds, or None."""
        if start <= self.first_revision and not excluded:
            return self
        events = [e for e in self.events if e.revision >= start and e.kind not in excluded]
        return EventBatch(events) if events else None

    def bodies(self, *, with_prev: bool) -> list[Body]:
        """The batch as response bodies, split between revisions."""
        if with_prev:
            if self._with_prev is None:
                self._with_prev = self._join(with_prev=True)
            return self._with_prev
        if self._plain is None:
            self._plain = self._join(with_prev=False)
        return self._plain

    def _join(self, *, with_prev: bool) -> list[Body]:
        encoded = [event.encoded(with_prev) for event in self.events]
        if len(encoded) == 1:
            return [Body(encoded[0], self.last_revision, encoded)]
        bodies, start = [], 0
        for end in self._response_ends(encoded):
            part = encoded[start:end]
            revision = self.events[end - 1].revision
            is_short = sum(map(len, part)) <= BODY_BYTES_MAX
            bodies.append(Body(b"".join(part) if is_short else None, revision, part))
            start = end
        return bodies

    def _response_ends(self, encoded: list[bytes]) -> list[int]:
        """The ends of the responses: each at the first new revision after the target size."""
        boundaries, size, events = [], 0, self.events
        for at, one in enumerate(encoded):
            if size >= RESPONSE_BYTES_TARGET and events[at].revision != events[at - 1].revision:
                boundaries.append(at)
                size = 0
            size += len(one)
        return [*boundaries, len(encoded)]
