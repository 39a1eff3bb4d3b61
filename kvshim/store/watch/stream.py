"""One client stream: its watchers by id, the responses to its requests, its progress timer.

Belongs to the event loop. `api/watch.py` drives it: `create`, `cancel` and `request_progress` for
requests, `outbox.next` and `sent` for writing; `failure` ends it. The rules for ids, refusals and
progress are those of etcd 3.7, which has no early progress.
"""

import asyncio
import math
from collections import OrderedDict
from collections.abc import Iterable
from typing import Final, Protocol

from kvshim.base import errors
from kvshim.base.types import Revision
from kvshim.store.watch.budget import EARLY_PROGRESS_BYTES, WATCHER_BYTES, WatchBudget
from kvshim.store.watch.outbox import ControlResponse, Delivery, EventCounts, Item, Outbox
from kvshim.store.watch.watcher import INVALID_WATCH_ID, NO_REVISION, Phase, Watcher, WatchSpec

RESUMED_AT_ONCE: Final = 128
"""Parked watchers that try again when the outbox has capacity. Of thousands, most would be refused
once more."""

_EMPTY_RANGE: Final = "mvcc: watcher range is empty"
_DUPLICATE_ID: Final = "mvcc: duplicate watch ID provided on the WatchStream"

READ_TO_REQUEST_SECONDS: Final = 0.05
"""A progress request this soon after a read is taken to be for that read."""

ONE_ENDPOINT_REQUESTS: Final = 5
"""So many such requests in a row show that the client reads only here."""

REQUESTS_AFTER_WRONG_GUESS: Final = 100
"""It takes this many for a client that seemed to read only here, and then did not."""


class StreamHub(Protocol):
    """What a stream needs of the `Hub`, which documents it. No event is delivered through this."""

    @property
    def budget(self) -> WatchBudget: ...

    @property
    def event_counts(self) -> EventCounts: ...

    @property
    def revision(self) -> Revision: ...

    @property
    def present_revision(self) -> Revision: ...

    def attach(self, watcher: Watcher, stream: WatchStream, present: Revision) -> None: ...

    def detach(self, watcher: Watcher) -> None: ...

    def resume(self, watchers: Iterable[Watcher]) -> None: ...

    def remove_stream(self, stream: WatchStream) -> None: ...

    def defer_progress(self, stream: WatchStream) -> None: ...

    def subscribe_to_progress(self, watcher: Watcher, stream: WatchStream) -> None: ...


class WatchStream:
    """`Hub.open_stream` creates it. Call `close` when the client is gone."""

    def __init__(self, hub: StreamHub, peer: str, progress_interval: float) -> None:
        self._hub = hub
        self.peer = peer
        self._loop = asyncio.get_running_loop()
        self._watchers: dict[int, Watcher] = {}
        self._notified: dict[int, Watcher] = {}  # watchers with periodic progress
        self._parked: OrderedDict[Watcher, None] = OrderedDict()
        self._next_id = 0
        self._read_at = -math.inf
        self._requests_to_guess = ONE_ENDPOINT_REQUESTS  # counts down
        self._watcher_bytes = 0
        self._interval = progress_interval
        self._timer = self._loop.call_later(progress_interval, self._tick)
        self.outbox = Outbox(peer, self._unpark, self._evict, hub.event_counts, hub.budget)
        self.failure: asyncio.Future[None] = self._loop.create_future()
        """Never succeeds. Its exception is the reason why the stream ends."""

    def create(self, spec: WatchSpec) -> None:
        """Start a watcher, or refuse it with a reason: id -1, created and canceled at once."""
        present = self._hub.present_revision
        if (reason := self._refusal(spec)) is not None:
            self.refuse(reason)
            return
        size = _size(spec)
        if not self._hub.budget.add_watcher(size, self._watcher_bytes, self.peer):
            self.refuse(errors.TooManyRequests.text)
            return
        self._watcher_bytes += size
        watch_id = spec.watch_id or self._free_id()
        watcher = Watcher(watch_id, spec, spec.start_revision)
        self._watchers[watch_id] = watcher
        if spec.progress_notify:
            self._notified[watch_id] = watcher
        self.outbox.put_control(ControlResponse(watch_id, present, created=True))
        self._hub.attach(watcher, self, present)

    def refuse(self, reason: str) -> None:
        """Refuse a request to create a watcher, with the reason."""
        present = self._hub.present_revision
        self.outbox.put_control(
            ControlResponse(
                INVALID_WATCH_ID, present, created=True, canceled=True, cancel_reason=reason
            )
        )

    def cancel(self, watch_id: int) -> None:
        """End a watcher, even one that compaction has cancelled. Ignores an unknown id."""
        watcher = self._watchers.pop(watch_id, None)
        if watcher is None:
            return
        self._notified.pop(watch_id, None)
        self._release(_size(watcher.spec))
        self._detach(watcher)
        self.outbox.put_control(
            ControlResponse(watch_id, self._hub.present_revision, canceled=True)
        )

    def request_progress(self) -> None:
        """Answer with the revision up to which all watchers are complete.

        There is no answer when a watcher is behind, starts in the future or was cancelled by
        compaction, or when there is none. A watcher that has read events from the store which are
        not published yet must not get an older revision afterwards: then the answer waits for the
        next publish.
        """
        revision = self._hub.revision
        watchers = self._watchers.values()
        if not watchers or not all(_is_up_to_date(watcher, revision) for watcher in watchers):
            return
        if any(watcher.next_revision > revision + 1 for watcher in watchers):
            self._hub.defer_progress(self)
        else:
            self.outbox.progress(ControlResponse(INVALID_WATCH_ID, revision))

    def note_read(self) -> None:
        """Note that the client has read a watched prefix's key on this connection."""
        self._read_at = self._loop.time()

    def subscribe_to_progress(self) -> None:
        """The client has requested progress: tell its watchers the next revisions too.

        A client whose requests always follow a read here has no other endpoint. The notifications
        after its reads are enough.
        """
        if self._loop.time() - self._read_at < READ_TO_REQUEST_SECONDS:
            self._requests_to_guess = max(self._requests_to_guess - 1, 0)
        elif self._requests_to_guess:
            self._requests_to_guess = max(self._requests_to_guess, ONE_ENDPOINT_REQUESTS)
        else:
            self._requests_to_guess = REQUESTS_AFTER_WRONG_GUESS
        if not self._requests_to_guess:
            return
        for watcher in self._notified.values():
            if watcher.phase is not Phase.CANCELLED and watcher.spec.wants_early_progress:
                self._hub.subscribe_to_progress(watcher, self)

    def offer_early_progress(self, watcher: Watcher) -> None:
        """Tell a watcher the hub's revision, once, if it is exactly there and still permitted."""
        revision = self._hub.revision
        if watcher.early_revision >= revision or not _is_exactly_at(watcher, revision):
            return
        permit = watcher.spec.permit
        if permit is None or permit.is_valid():
            watcher.early_revision = revision
            self.outbox.progress(ControlResponse(watcher.id, revision))

    def sent(self, item: Item) -> None:
        """Account for a response that was sent."""
        if isinstance(item, Delivery):
            item.watcher.progress_due = False
        self.outbox.sent(item)

    def cancel_compacted(self, watcher: Watcher, compact_revision: Revision) -> None:
        """End a watcher whose next events are compacted.

        Its id stays in use until the client cancels it, and the header has revision 0, both as in
        etcd.
        """
        self._detach(watcher)
        self.outbox.put_control(
            ControlResponse(
                watcher.id, NO_REVISION, canceled=True, compact_revision=compact_revision
            )
        )

    def park(self, watcher: Watcher) -> None:
        """Keep a watcher that the full outbox refused, and feed it again when there is capacity."""
        self._parked[watcher] = None

    def take_parked(self, count: int) -> list[Watcher]:
        """Remove and return up to `count` of the watchers that have waited longest."""
        count = min(count, len(self._parked))
        return [self._parked.popitem(last=False)[0] for _ in range(count)]

    def fail(self, reason: BaseException) -> None:
        """End the stream with an error."""
        if not self.failure.done():
            self.failure.set_exception(reason)

    def close(self) -> None:
        """Release all watchers."""
        self._timer.cancel()
        if not self.failure.cancel() and not self.failure.cancelled():
            self.failure.exception()  # mark it as retrieved, in case the client left first
        for watcher in self._watchers.values():
            self._detach(watcher)
        self._watchers.clear()
        self._release(self._watcher_bytes)
        self._notified.clear()
        self.outbox.close()
        self._hub.remove_stream(self)

    def _refusal(self, spec: WatchSpec) -> str | None:
        if spec.start_revision < 0:
            return errors.RevisionCompacted.text
        if spec.keys.is_empty:
            return _EMPTY_RANGE
        if spec.watch_id in self._watchers and spec.watch_id != 0:
            return _DUPLICATE_ID
        return None

    def _free_id(self) -> int:
        while self._next_id in self._watchers:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    def _detach(self, watcher: Watcher) -> None:
        self._parked.pop(watcher, None)
        self._hub.detach(watcher)

    def _release(self, size: int) -> None:
        self._watcher_bytes -= size
        self._hub.budget.watcher_bytes -= size

    def _evict(self) -> None:
        self.fail(errors.WatchStalled())

    def _unpark(self) -> None:
        watchers = self.take_parked(RESUMED_AT_ONCE)
        if self._parked:
            self.outbox.retry_when_drained()
        self._hub.resume(watchers)

    def _tick(self) -> None:
        """Send periodic progress to each watcher that had no event since the last interval."""
        revision = self._hub.revision
        for watcher in self._notified.values():
            if watcher.progress_due and _is_exactly_at(watcher, revision):
                self.outbox.progress(ControlResponse(watcher.id, revision))
            watcher.progress_due = True
        self._timer = self._loop.call_later(self._interval, self._tick)


def _is_up_to_date(watcher: Watcher, revision: Revision) -> bool:
    """True when everything up to `revision` was delivered to this watcher or is queued for it."""
    return watcher.phase is Phase.SYNCED and watcher.spec.start_revision <= revision


def _is_exactly_at(watcher: Watcher, revision: Revision) -> bool:
    """True when the watcher is up to date, and has not read later events from the store."""
    return _is_up_to_date(watcher, revision) and watcher.next_revision <= revision + 1


def _size(spec: WatchSpec) -> int:
    size = WATCHER_BYTES + len(spec.keys.start) + len(spec.keys.end or b"")
    if spec.wants_early_progress:
        size += EARLY_PROGRESS_BYTES + len(spec.keys.start)
    return size
