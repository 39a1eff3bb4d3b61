"""Progress notifications that follow a client's progress request. Event loop.

After a request, kube-apiserver makes no other for 100 ms. If one of its reads finds a newer
revision at another member meanwhile, only a notification ends that read's wait. This module chooses
the watchers and the moment; their streams decide what is safe to send.
"""

import asyncio
from collections.abc import Sequence
from typing import Final

from kvshim.base.types import Revision
from kvshim.store.watch.interfaces import WatchedEvent
from kvshim.store.watch.stream import WatchStream
from kvshim.store.watch.watcher import Watcher

SUBSCRIPTION_SECONDS: Final = 0.11
"""kube-apiserver's pause between requests, with a margin. After it, a read causes a new request."""

SUBSCRIPTIONS_MAX: Final = 16

PAUSE_SECONDS: Final = 0.005
"""The least time between two rounds of notifications."""


class Subscription:
    """A watcher that is told new revisions until `ends_at`. It needs none up to `revision`."""

    __slots__ = ("ends_at", "revision", "stream")

    def __init__(self, stream: WatchStream, revision: Revision, ends_at: float) -> None:
        self.stream = stream
        self.revision = revision
        self.ends_at = ends_at


class ProgressAfterRequest:
    """Tells new revisions to the watchers whose clients have just requested progress."""

    def __init__(self) -> None:
        self.subscriptions: dict[Watcher, Subscription] = {}
        self._published = Revision(0)
        self._pause_ends_at = 0.0
        self._held_back = False

    def subscribe(self, watcher: Watcher, stream: WatchStream, published: Revision) -> None:
        """Begin or extend a watcher's subscription, unless too many others have one."""
        now = asyncio.get_running_loop().time()
        if (subscription := self.subscriptions.get(watcher)) is not None:
            subscription.ends_at = now + SUBSCRIPTION_SECONDS
            return
        self._expire(now)
        if len(self.subscriptions) < SUBSCRIPTIONS_MAX:
            self.subscriptions[watcher] = Subscription(
                stream, published, now + SUBSCRIPTION_SECONDS
            )

    def remove(self, watcher: Watcher) -> None:
        """End a watcher's subscription, if it has one."""
        self.subscriptions.pop(watcher, None)

    def after_publish(self, revision: Revision, events: Sequence[WatchedEvent]) -> None:
        """Notify now, or at the end of the pause. The batch's `events` must be queued."""
        self._published = revision
        if events:
            self._note_event(events[-1])
        if self._held_back:
            return
        loop = asyncio.get_running_loop()
        now = loop.time()
        self._expire(now)
        if now >= self._pause_ends_at:
            self._notify(loop)
        else:
            self._held_back = True
            loop.call_at(self._pause_ends_at, self._notify, loop)

    def _note_event(self, event: WatchedEvent) -> None:
        """An event tells its watchers its revision, so they need no notification of that."""
        for watcher, subscription in self.subscriptions.items():
            if watcher.keys.contains(event.key) and event.kind not in watcher.excluded:
                subscription.revision = event.revision

    def _notify(self, loop: asyncio.AbstractEventLoop) -> None:
        self._held_back = False
        pause_ends_at = loop.time() + PAUSE_SECONDS
        for watcher, subscription in self.subscriptions.items():
            if subscription.revision < self._published:
                subscription.revision = self._published
                subscription.stream.offer_early_progress(watcher)
                self._pause_ends_at = pause_ends_at

    def _expire(self, now: float) -> None:
        if self._held_back:
            return  # a read may wait for that notification
        ended = [watcher for watcher, each in self.subscriptions.items() if each.ends_at < now]
        for watcher in ended:
            del self.subscriptions[watcher]
