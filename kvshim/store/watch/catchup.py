"""Feeds watchers from the history: groups them for shared reads, and runs the reads.

`CatchUp` belongs to the event loop and runs at most `READS_MAX` reads at once on reader threads, so
that lists are not starved. `read_slice` runs on such a thread, on one snapshot, and ends after
about `SLICE_BYTES`. The hub delivers the slices.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Final

from kvshim.base.errors import DamagedEvent, RevisionTooLarge
from kvshim.base.types import EventKind, KeyRange, Revision
from kvshim.store.watch.batch import EventBatch
from kvshim.store.watch.interfaces import HistoryStore, WatchedEvent
from kvshim.store.watch.key_index import Group, KeyIndex
from kvshim.store.watch.watcher import Watcher

SLICE_BYTES: Final = 1 << 20
READS_MAX: Final = 2

JOINED_BYTES_MAX: Final = 4 * SLICE_BYTES
"""Responses that one read joins in advance. Watchers that all start at different revisions would
each get a copy of the slice, outside of any stream's queue.
"""

GROUP_WATCHERS_MAX: Final = 512
"""Watchers that one read may serve. etcd syncs as many at once."""

GROUP_SPREAD_REVISIONS: Final = 1000
"""Watchers share a read only if they start this close together, so that none waits for a distant
one.
"""

MIXED_GROUP_MIN: Final = 16
"""From this number on, watchers of different keys share one read of all keys between them. Reading
some unwanted events then costs less than scanning the same revisions once for each watcher.
"""


@dataclass(frozen=True, slots=True)
class HistorySlice:
    """The result of one read: each watcher's events below `next_revision`."""

    revision: Revision
    compact_revision: Revision
    next_revision: Revision
    batches: dict[Watcher, EventBatch]
    compacted: list[Watcher]


type Variant = tuple[Revision, frozenset[EventKind]]
"""Start and excluded kinds: watchers of one range that agree in them get the same events."""


@dataclass(frozen=True, slots=True)
class HistoryRequest:
    """A watcher and its start revision at the time of the request."""

    watcher: Watcher
    start: Revision


class CatchUp:
    """The queue of watchers that wait for a slice, first come, first served."""

    def __init__(
        self,
        store: HistoryStore,
        readers: Executor,
        on_slice: Callable[[HistorySlice, Sequence[Watcher]], None],
        on_failure: Callable[[BaseException, Sequence[Watcher]], None],
    ) -> None:
        self._store = store
        self._readers = readers
        self._on_slice = on_slice
        self._on_failure = on_failure
        self._waiting: OrderedDict[Watcher, None] = OrderedDict()
        self._reads: set[asyncio.Future[HistorySlice]] = set()
        self._closed = False

    def add(self, watcher: Watcher) -> None:
        """Queue a watcher for a read from its next revision. `read_more` starts the read."""
        self._waiting[watcher] = None

    def discard(self, watcher: Watcher) -> None:
        """Remove a watcher. The hub ignores the result of a read under way for it."""
        self._waiting.pop(watcher, None)

    def close(self) -> None:
        """Start no more reads, and report none."""
        self._closed = True
        self._waiting.clear()

    def read_more(self) -> None:
        """Start as many reads as may run.

        The hub calls this when it has delivered all earlier slices, so that they never pile up.
        """
        while self._waiting and len(self._reads) < READS_MAX and not self._closed:
            group = self._choose()
            for watcher in group:
                del self._waiting[watcher]
            requests = [HistoryRequest(watcher, watcher.next_revision) for watcher in group]
            read = asyncio.get_running_loop().run_in_executor(
                self._readers, read_slice, self._store, requests
            )
            self._reads.add(read)
            read.add_done_callback(partial(self._done, group))

    def _choose(self) -> list[Watcher]:
        """The first watcher, and those that wait for nearby revisions."""
        near = list(islice(self._waiting, 1))
        first = near[0]
        for watcher in islice(self._waiting, 1, GROUP_WATCHERS_MAX):
            if abs(watcher.next_revision - first.next_revision) <= GROUP_SPREAD_REVISIONS:
                near.append(watcher)
        if len(near) >= MIXED_GROUP_MIN:
            return near
        return [watcher for watcher in near if watcher.keys == first.keys]

    def _done(self, group: Sequence[Watcher], read: asyncio.Future[HistorySlice]) -> None:
        self._reads.discard(read)
        if self._closed or read.cancelled():
            return
        if (failure := read.exception()) is not None:
            self._on_failure(failure, group)
        else:
            self._on_slice(read.result(), group)


def read_slice(store: HistoryStore, requests: Sequence[HistoryRequest]) -> HistorySlice:
    """Read the next events of a group on a reader thread, from one snapshot."""
    try:
        return _read_slice(store, requests)
    except RevisionTooLarge as error:
        unreadable = error.revision
    except DamagedEvent as damage:
        # The revision may be damaged too, and some watcher must end.
        unreadable = max(damage.event_revision, min(request.start for request in requests))
    # Treated as compacted: clients relist, and watch what follows.
    after = Revision(unreadable + 1)
    lost = [request.watcher for request in requests if request.start < after]
    return HistorySlice(store.revision, after, after, {}, lost)


def _read_slice(store: HistoryStore, requests: Sequence[HistoryRequest]) -> HistorySlice:
    with store.read() as view:
        head, compacted_at = view.revision, view.compact_revision
        compacted = [request.watcher for request in requests if request.start < compacted_at]
        live = [request for request in requests if request.start >= compacted_at]
        if not live:
            return HistorySlice(head, compacted_at, Revision(head + 1), {}, compacted)
        start = min(request.start for request in live)
        if start > head:
            return HistorySlice(head, compacted_at, start, {}, compacted)
        with_prev = any(request.watcher.spec.prev_kv for request in live)
        events, following = view.history(
            _cover(live), start, head, SLICE_BYTES, with_prev=with_prev
        )
    return HistorySlice(head, compacted_at, following, _distribute(events, live), compacted)


def _cover(requests: Sequence[HistoryRequest]) -> KeyRange:
    """The smallest range that contains all requested ones."""
    ranges = [request.watcher.keys for request in requests]
    start = min(keys.start for keys in ranges)
    ends = [keys.end for keys in ranges]
    bounded = [end for end in ends if end is not None]
    return KeyRange(start, max(bounded) if len(bounded) == len(ends) else None)


def _distribute(
    events: Sequence[WatchedEvent], requests: Sequence[HistoryRequest]
) -> dict[Watcher, EventBatch]:
    """Each watcher's own events, joined here to save the loop the work.

    Watchers with equal requests share them.
    """
    index: KeyIndex[HistoryRequest] = KeyIndex()
    for request in requests:
        index.add(request.watcher.keys, request)
    found: dict[int, tuple[Group[HistoryRequest], list[WatchedEvent]]] = {}
    for event in events:
        for group in index.groups(event.key):
            found.setdefault(id(group), (group, []))[1].append(event)
    shares: dict[Watcher, EventBatch] = {}
    joined = 0
    for group, matching in found.values():
        everything = EventBatch(matching)
        variants: dict[Variant, EventBatch | None] = {}
        for request in group:
            watcher = request.watcher
            variant = max(request.start, everything.first_revision), watcher.excluded
            is_new = variant not in variants
            if is_new:
                variants[variant] = everything.select(*variant)
            if (batch := variants[variant]) is not None:
                if joined < JOINED_BYTES_MAX:
                    batch.bodies(with_prev=watcher.spec.prev_kv)
                    joined += batch.cost if is_new else 0
                shares[watcher] = batch
    return shares
