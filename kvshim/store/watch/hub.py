"""The event hub: receives committed events in revision order and feeds every watcher exactly once.

Belongs to the event loop. A watcher is SYNCED (fed by `publish`), CATCHING_UP (fed from the newest
events in memory or, when those do not reach back far enough, by reads of the history) or CANCELLED.
It becomes synced in one step of the loop, when nothing at or below the hub's revision is missing.

The store may be ahead of the hub by a batch whose `publish` is still queued on the loop. A read of
the history may therefore return events that are published later: the hub skips events below a
watcher's `next_revision`.
"""

import asyncio
import math
import random
import time
from collections import deque
from collections.abc import Iterable, Sequence
from concurrent.futures import Executor
from typing import Final

from kvshim.base import errors
from kvshim.base.rpc import Call
from kvshim.base.types import KeyRange, Revision
from kvshim.limits import LimitHits
from kvshim.logs import LogEvent, Logger
from kvshim.store.watch.batch import EventBatch
from kvshim.store.watch.budget import WATCH_BYTES_DEFAULT, WatchBudget
from kvshim.store.watch.catchup import CatchUp, HistorySlice
from kvshim.store.watch.early_progress import EarlyProgress
from kvshim.store.watch.interfaces import HistoryStore, WatchedEvent
from kvshim.store.watch.key_index import Group, KeyIndex
from kvshim.store.watch.outbox import EventCounts
from kvshim.store.watch.progress_after_request import ProgressAfterRequest
from kvshim.store.watch.recent_events import RecentEvents
from kvshim.store.watch.stale_clients import StaleClients
from kvshim.store.watch.stream import WatchStream
from kvshim.store.watch.watcher import NO_REVISION, Phase, Watcher

PROGRESS_INTERVAL_DEFAULT: Final = 600.0
PROGRESS_INTERVAL_MIN: Final = 0.1

FEED_SECONDS_MAX: Final = 0.002
FEED_BYTES_MAX: Final = 4 << 20
"""Time and bytes that one iteration of the event loop may spend on watchers that catch up.
Thousands that do so at once must neither stall the loop themselves, nor by what their streams then
have to send.
"""

BEHIND_LOG_SECONDS_MIN: Final = 10.0
"""The least time between two log lines about watchers that fell behind."""


class Hub:
    """Feeds watchers. Metrics read the counters."""

    def __init__(
        self,
        store: HistoryStore,
        readers: Executor,
        progress_interval: float,
        logger: Logger,
        budget: WatchBudget | None = None,
    ) -> None:
        self.budget = budget or WatchBudget(WATCH_BYTES_DEFAULT, LimitHits(logger))
        self._store = store
        self._logger = logger
        self._interval = PROGRESS_INTERVAL_DEFAULT
        if progress_interval > 0:
            self._interval = max(progress_interval, PROGRESS_INTERVAL_MIN)
        self._revision = store.revision
        self._recent = RecentEvents(self._revision)
        self._synced: KeyIndex[Watcher] = KeyIndex()
        self._catch_up = CatchUp(store, readers, self._on_slice, self._read_failed)
        self._steps: deque[tuple[Watcher, HistorySlice | None]] = deque()
        self._feed_scheduled = False
        self._streams: set[WatchStream] = set()
        self._stream_of: dict[Watcher, WatchStream] = {}
        """The stream of each watcher that is not cancelled."""
        self._awaiting_progress: set[WatchStream] = set()
        self._early_progress = EarlyProgress()
        self._after_request = ProgressAfterRequest()
        self._stale: StaleClients | None = None
        self._closed = False
        self._behind_logged_at = -math.inf
        self.slow_watcher_count = 0
        self.event_counts = EventCounts()

    @property
    def revision(self) -> Revision:
        """The hub has handed every event up to here to the stream of every synced watcher."""
        return self._revision

    @property
    def present_revision(self) -> Revision:
        """The newest revision that any client can have seen."""
        return max(self._revision, self._store.revision)

    @property
    def watcher_count(self) -> int:
        return len(self._synced) + self.slow_watcher_count

    @property
    def stream_count(self) -> int:
        return len(self._streams)

    @property
    def pending_events(self) -> int:
        return self.event_counts.pending

    @property
    def events_total(self) -> int:
        return self.event_counts.sent

    def publish(
        self,
        revision: Revision,
        events: Sequence[WatchedEvent],
        in_history: Sequence[KeyRange] = (),
    ) -> None:
        """Deliver the events of a committed batch, in revision order.

        `revision` is the store's after the batch. Watchers of any of the ranges `in_history` read
        all their events from the history.
        """
        previous = self._revision
        if revision < previous or (
            events and not previous < events[0].revision <= events[-1].revision <= revision
        ):
            raise errors.KvshimError(
                f"events up to revision {revision} were published after revision {previous}"
            )
        self._revision = revision
        if in_history:
            self._recent.reset(revision)
            self._send_to_history(in_history, Revision(previous + 1))
        else:
            self._recent.append(events)
        for group, share in self._events_by_range(events):
            for watcher in list(group):
                if (batch := share.select(watcher.next_revision, watcher.excluded)) is None:
                    continue
                if not self._offer(watcher, batch, batch.last_revision):
                    self._unsync(watcher, Revision(previous + 1))
                    self._log_behind(watcher)
        if in_history:
            self._feed_slow_watchers()
        if self._awaiting_progress:
            awaiting, self._awaiting_progress = self._awaiting_progress, set()
            for stream in awaiting:
                stream.request_progress()
        self._early_progress.release(revision)
        if self._after_request.subscriptions:
            self._after_request.after_publish(revision, events)

    def notify_after_read(self, key: bytes, revision: Revision, call: Call) -> None:
        """Send early progress after `call` has made a linearizable read of `key` at `revision`."""
        if self._early_progress.concerns(key):
            self._early_progress.after_read(key, call.peer, revision, self._revision)

    def restored(self, revision: Revision, *, was_wrong: bool = False) -> None:
        """A snapshot at `revision` replaced the store: synced watchers continue from history.

        If the store `was_wrong`, or the revision goes back, its events may never have happened, and
        the watches end. The store may be ahead of the snapshot, by batches whose `publish` is still
        queued.
        """
        if was_wrong or revision < self._revision:
            self.end_watches()
        if was_wrong:
            self.end_resumed_watches(min(revision, self._revision))
        self._recent.reset(revision)
        self._early_progress.drop_deferred()
        previous, self._revision = self._revision, revision
        self._send_to_history([KeyRange(b"", None)], Revision(previous + 1))
        self._feed_slow_watchers()
        self.end_forbidden_watches()

    def end_forbidden_watches(self) -> None:
        """End each stream with a watcher that has lost its permission."""
        for watcher, stream in self._stream_of.items():
            permit = watcher.spec.permit
            if permit is not None and not permit.is_valid():
                stream.fail(errors.WatchNotPermitted())

    def end_watches(self) -> None:
        """End all watches, because their clients may have read wrong data.

        They end as compacted: after other errors, kube-apiserver resumes and keeps its cache.
        """
        for watcher in list(self._stream_of):
            self._end_as_compacted(watcher, self._revision if _is_synced(watcher) else 0)

    def end_resumed_watches(self, revision: int) -> None:
        """Do the same to clients that reconnect with what they have read up to `revision`."""
        self._stale = StaleClients(revision, time.monotonic())

    def _end_as_compacted(self, watcher: Watcher, after: int) -> None:
        """Name a revision above all that the client has seen, as etcd does: it may resume there."""
        revision = max(after + 1, watcher.next_revision, self._store.compact_revision)
        self._stream_of[watcher].cancel_compacted(watcher, Revision(revision))

    def release_memory(self) -> None:
        """Drop old events from memory. Call it once a second."""
        self._recent.drop_old()

    def open_stream(self, peer: str) -> WatchStream:
        """A new stream for the client at `peer`.

        Its progress interval is up to a tenth longer, so that clients that connected together get
        their progress at different times.
        """
        if self._closed:
            raise errors.ServerStopped
        stream = WatchStream(self, peer, self._interval * (1 + random.random() / 10))
        self._streams.add(stream)
        return stream

    def close(self) -> None:
        """End every stream, since the server stops."""
        self._closed = True
        self._catch_up.close()
        self.fail_streams(errors.ServerStopped)

    def fail_streams(self, error: type[errors.RequestError]) -> None:
        """End every open stream with an error."""
        for stream in self._streams:
            stream.fail(error())

    # Called by streams.

    def attach(self, watcher: Watcher, stream: WatchStream, present: Revision) -> None:
        """Add a new watcher. `present` is the revision that its client was told."""
        self._stream_of[watcher] = stream
        self._early_progress.add(watcher, stream)
        if watcher.spec.start_revision == NO_REVISION:
            watcher.next_revision = Revision(present + 1)
        self.slow_watcher_count += 1
        stale = self._stale
        if stale and stale.must_list_again(stream.peer, watcher.spec, present, time.monotonic()):
            # Past the starts that are refused, or each new connection would be refused again.
            self._end_as_compacted(watcher, min(present, stale.last_start))
        elif watcher.next_revision > self._revision:
            self._sync(watcher)
        else:
            self._steps.append((watcher, None))
            self._feed_slow_watchers()

    def detach(self, watcher: Watcher) -> None:
        """Stop feeding a watcher."""
        match watcher.phase:
            case Phase.SYNCED:
                self._synced.remove(watcher.keys, watcher)
            case Phase.CATCHING_UP:
                self.slow_watcher_count -= 1
                self._catch_up.discard(watcher)
            case Phase.CANCELLED:
                pass
        watcher.phase = Phase.CANCELLED
        if (stream := self._stream_of.pop(watcher, None)) is not None:
            self._early_progress.remove(watcher, stream)
            self._after_request.remove(watcher)

    def resume(self, watchers: Iterable[Watcher]) -> None:
        """Continue feeding watchers whose stream has capacity again."""
        self._steps.extend((watcher, None) for watcher in watchers)
        self._feed_slow_watchers()

    def remove_stream(self, stream: WatchStream) -> None:
        self._streams.discard(stream)
        self._awaiting_progress.discard(stream)

    def defer_progress(self, stream: WatchStream) -> None:
        """Repeat a stream's progress request after the next publish."""
        self._awaiting_progress.add(stream)

    def subscribe_to_progress(self, watcher: Watcher, stream: WatchStream) -> None:
        """Offer a watcher early progress after each publish, for a short time."""
        self._after_request.subscribe(watcher, stream, self._revision)

    def _events_by_range(
        self, events: Sequence[WatchedEvent]
    ) -> list[tuple[Group[Watcher], EventBatch]]:
        """The events of each watched range, with its watchers."""
        found: dict[int, tuple[Group[Watcher], list[WatchedEvent]]] = {}
        for event in events:
            for group in self._synced.groups(event.key):
                if (share := found.get(id(group))) is None:
                    found[id(group)] = group, [event]
                else:
                    share[1].append(event)
        return [(group, EventBatch(share)) for group, share in found.values()]

    def _offer(self, watcher: Watcher, batch: EventBatch, revision: Revision) -> bool:
        """Queue events for a watcher. If its stream refuses them, park it and return False."""
        stream = self._stream_of[watcher]
        if stream.outbox.offer(watcher, batch, revision):
            return True
        stream.park(watcher)
        return False

    def _send_to_history(self, ranges: Sequence[KeyRange], undelivered: Revision) -> None:
        """Let the synced watchers of these ranges read the history from `undelivered` on."""
        for watcher in list(self._synced):
            if any(watcher.keys.overlaps(keys) for keys in ranges):
                self._unsync(watcher, undelivered)
                self._steps.append((watcher, None))

    def _unsync(self, watcher: Watcher, undelivered: Revision) -> None:
        """SYNCED -> CATCHING_UP. Everything below `undelivered` was delivered."""
        self._synced.remove(watcher.keys, watcher)
        watcher.phase = Phase.CATCHING_UP
        watcher.next_revision = max(watcher.next_revision, undelivered)
        self.slow_watcher_count += 1

    def _log_behind(self, watcher: Watcher) -> None:
        """Log one line, since often thousands of watchers fall behind with one slow client."""
        now = time.monotonic()
        if now - self._behind_logged_at >= BEHIND_LOG_SECONDS_MIN:
            self._behind_logged_at = now
            self._logger.warn(
                LogEvent.WATCHER_BEHIND,
                client=self._stream_of[watcher].peer,
                watch_id=watcher.id,
                revision=watcher.next_revision,
                slow_watchers=self.slow_watcher_count,
            )

    def _feed_slow_watchers(self) -> None:
        """Feed unsynced watchers within this iteration's budget, and schedule the rest."""
        deadline = time.perf_counter() + FEED_SECONDS_MAX
        bytes_left = FEED_BYTES_MAX
        while self._steps:
            watcher, piece = self._steps.popleft()
            if watcher.phase is not Phase.CATCHING_UP:
                continue
            size = self._resume(watcher) if piece is None else self._deliver(watcher, piece)
            if not size and _is_synced(watcher):
                # No response follows, after which its stream would resume the next parked watcher.
                stream = self._stream_of[watcher]
                self._steps.extend([(parked, None) for parked in stream.take_parked(1)])
            bytes_left -= size
            if bytes_left <= 0 or time.perf_counter() >= deadline:
                break
        if not self._steps:
            self._catch_up.read_more()
        elif not self._feed_scheduled:
            self._feed_scheduled = True
            asyncio.get_running_loop().call_soon(self._resume_feeding)

    def _resume_feeding(self) -> None:
        self._feed_scheduled = False
        self._feed_slow_watchers()

    def _resume(self, watcher: Watcher) -> int:
        """The next step of a watcher that catches up: it becomes synced, is fed from memory, or
        waits for a read.

        Returns the bytes that it was given.
        """
        start = watcher.next_revision
        if start > self._revision:
            self._sync(watcher)
        elif start > self._store.compact_revision and self._recent.covers(start):
            # The history decides at the compact revision itself: what it omits from prev_kv there
            # must not depend on the events that are in memory.
            return self._feed_from_memory(watcher)
        else:
            self._catch_up.add(watcher)
        return 0

    def _feed_from_memory(self, watcher: Watcher) -> int:
        batch = self._recent.since(watcher.keys, watcher.next_revision)
        if batch is not None:
            batch = batch.select(watcher.next_revision, watcher.excluded)
        if batch is not None and not self._offer(watcher, batch, self._revision):
            return 0
        watcher.next_revision = Revision(self._revision + 1)
        self._sync(watcher)
        return 0 if batch is None else batch.cost

    def _sync(self, watcher: Watcher) -> None:
        watcher.phase = Phase.SYNCED
        self._synced.add(watcher.keys, watcher)
        self.slow_watcher_count -= 1

    def _on_slice(self, piece: HistorySlice, group: Sequence[Watcher]) -> None:
        """Queue a slice for the group of watchers that it was read for."""
        for watcher in piece.compacted:
            if watcher.phase is Phase.CATCHING_UP:
                self._stream_of[watcher].cancel_compacted(watcher, piece.compact_revision)
        self._steps.extend((watcher, piece) for watcher in group)
        self._feed_slow_watchers()

    def _deliver(self, watcher: Watcher, piece: HistorySlice) -> int:
        """Give a watcher its part of a slice, and do its next step."""
        batch = piece.batches.get(watcher)
        if batch is not None and not self._offer(watcher, batch, piece.revision):
            return 0
        watcher.next_revision = max(watcher.next_revision, piece.next_revision)
        return self._resume(watcher) + (0 if batch is None else batch.cost)

    def _read_failed(self, failure: BaseException, group: Sequence[Watcher]) -> None:
        self._logger.error("watch history read failed", error=str(failure), watchers=len(group))
        for watcher in group:
            if watcher.phase is Phase.CATCHING_UP:
                self._stream_of[watcher].fail(failure)
        self._feed_slow_watchers()


def _is_synced(watcher: Watcher) -> bool:
    return watcher.phase is Phase.SYNCED
