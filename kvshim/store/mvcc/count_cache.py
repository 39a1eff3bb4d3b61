"""Caches how many keys remain after a page of a list, for the page that continues it.

Counting costs a walk over the range, and a list of 200,000 keys comes as hundreds of pages. The
keys of a range at a revision never change, so an entry is valid for as long as the revision can be
read. Any thread.
"""

import threading
from collections import OrderedDict
from typing import Final

from kvshim.base.types import KeyRange, Revision

ENTRIES_MAX: Final = 4096
KEY_BYTES_MAX: Final = 4096
"""Reads may name far longer keys than the store can hold. Their counts are not cached."""

_Key = tuple[bytes, bytes | None, Revision]


class CountCache:
    """(next key, range end, revision) -> keys in that range.

    Evicts the least recently used entry.
    """

    def __init__(self, entries_max: int = ENTRIES_MAX) -> None:
        self._entries_max = entries_max
        self._lock = threading.Lock()
        self._entries: OrderedDict[_Key, int] = OrderedDict()
        self.hits_total = 0

    def get(self, keys: KeyRange, revision: Revision) -> int | None:
        """The count, or None if it is not cached."""
        key = (keys.start, keys.end, revision)
        with self._lock:
            count = self._entries.get(key)
            if count is not None:
                self.hits_total += 1
                self._entries.move_to_end(key)
            return count

    def put(self, keys: KeyRange, revision: Revision, count: int) -> None:
        """Cache a count."""
        if len(keys.start) + len(keys.end or b"") > KEY_BYTES_MAX:
            return
        key = (keys.start, keys.end, revision)
        with self._lock:
            self._entries[key] = count
            self._entries.move_to_end(key)
            if len(self._entries) > self._entries_max:
                self._entries.popitem(last=False)
