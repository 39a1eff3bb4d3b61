"""One database of the store: counts its reads, and removes it when a newer one has replaced it.

Any thread. Each `enter` has one `leave`, and nobody enters a retired generation.
"""

import threading

from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.count_cache import CountCache
from kvshim.store.mvcc.hashing import CompactionHashes
from kvshim.store.mvcc.key_count import KeyCount


class Generation:
    """A database with the hashes and counts that belong to it: the next one may differ."""

    __slots__ = ("_left", "_lock", "_users", "backend", "counts", "hashes", "keys")

    def __init__(self, backend: Backend, hashes: CompactionHashes) -> None:
        self.backend = backend
        self.hashes = hashes
        self.counts = CountCache()
        self.keys = KeyCount()
        self._lock = threading.Lock()
        self._users = 1
        self._left = threading.Event()

    @property
    def users(self) -> int:
        """Reads under way, plus one for the store that uses the database."""
        return self._users

    def enter(self) -> None:
        """Count a read that begins."""
        with self._lock:
            self._users += 1

    def leave(self) -> None:
        """Count a read that has ended."""
        with self._lock:
            self._users -= 1
            if not self._users:
                self._left.set()

    def retire(self) -> None:
        """Close the database and remove its files once the last read has ended. Blocks."""
        self.leave()  # for the store's own use
        self._left.wait()
        self.backend.discard()
