"""Progress notifications that follow a linearizable read. Event loop.

Before kube-apiserver answers from its cache, it gets the key `/registry/pods` to learn the
revision, and waits until its watch of `/registry/pods/` has reached that. This tells the watch at
once. This module chooses the watchers and the moment; their streams decide what is safe to send.

docs/design/serving.md has the reasons.
"""

from typing import Final

from kvshim.base.types import Revision
from kvshim.store.watch.stream import WatchStream
from kvshim.store.watch.watcher import Watcher

WATCHERS_PER_READ_MAX: Final = 16
"""One read looks at no more watchers, so its cost does not grow with their number."""


class EarlyProgress:
    """The prefix watchers that asked for progress notifications, and the reads that they await."""

    def __init__(self) -> None:
        self._watchers: dict[bytes, dict[str, dict[Watcher, WatchStream]]] = {}
        """By prefix without trailing slashes, then by client address; the oldest come first."""
        self._deferred: dict[Revision, dict[Watcher, WatchStream]] = {}
        """By the revision of a read that was ahead of the hub."""

    def add(self, watcher: Watcher, stream: WatchStream) -> None:
        """Add a new watcher, if it is one that gets early progress."""
        if watcher.spec.wants_early_progress:
            by_peer = self._watchers.setdefault(_stem(watcher.keys.start), {})
            by_peer.setdefault(stream.peer, {})[watcher] = stream

    def remove(self, watcher: Watcher, stream: WatchStream) -> None:
        """Undo `add`."""
        if not watcher.spec.wants_early_progress:
            return
        stem = _stem(watcher.keys.start)
        by_peer = self._watchers[stem]
        del by_peer[stream.peer][watcher]
        if not by_peer[stream.peer]:
            del by_peer[stream.peer]
        if not by_peer:
            del self._watchers[stem]

    def concerns(self, key: bytes) -> bool:
        """False if a read of `key` has no watcher to notify. It takes one lookup."""
        return bool(self._watchers) and _stem(key) in self._watchers

    def after_read(self, key: bytes, peer: str, revision: Revision, published: Revision) -> None:
        """Notify the watchers of `key` that the client at `peer` has read at `revision`.

        `published` is the hub's revision. If that is lower, they wait for `release`.
        """
        for watcher, stream in self._candidates(key, peer):
            if watcher.keys.start not in (key, key + b"/"):
                continue
            if stream.peer == peer:
                stream.note_read()
            if revision <= published:
                stream.offer_early_progress(watcher)
            else:
                self._deferred.setdefault(revision, {})[watcher] = stream

    def release(self, published: Revision) -> None:
        """Notify the watchers that wait for `published` or less. Its events must be queued."""
        if not self._deferred:
            return
        for revision in [revision for revision in self._deferred if revision <= published]:
            for watcher, stream in self._deferred.pop(revision).items():
                stream.offer_early_progress(watcher)

    def drop_deferred(self) -> None:
        """Forget the reads of a replaced store, whose revisions may never be published."""
        self._deferred.clear()

    def _candidates(self, key: bytes, peer: str) -> list[tuple[Watcher, WatchStream]]:
        """The first watchers under the key's stem, beginning with those of `peer`."""
        found: list[tuple[Watcher, WatchStream]] = []
        by_peer = self._watchers.get(_stem(key), {})
        _fill(found, by_peer.get(peer, {}))
        for other, watchers in by_peer.items():
            if len(found) == WATCHERS_PER_READ_MAX:
                break
            if other != peer:
                _fill(found, watchers)
        return found


def _fill(found: list[tuple[Watcher, WatchStream]], watchers: dict[Watcher, WatchStream]) -> None:
    for watcher, stream in watchers.items():
        if len(found) == WATCHERS_PER_READ_MAX:
            return
        found.append((watcher, stream))


def _stem(key: bytes) -> bytes:
    """Equal for K and K + `/`, so that one lookup finds the watchers of both."""
    return key.rstrip(b"/")
