"""A hash of what is applied, in segments of the log that are the same on every member.

A segment is 64 entries, starting at a multiple of 64. Its hash covers the checksum of every version
that these entries wrote (and so key, value, lease and revisions), the leases and alarms that they
changed, and the revision at their end. Only segments that were applied completely have a hash.
Members compare the segments that both have, so nothing is stored and a member may start anywhere.
Each batch feeds the hash, possibly on the event loop; any thread may read `segments`.
"""

import struct
import threading
import zlib
from typing import Final

from kvshim.store.mvcc.store import WriteBatch

SEGMENT_ENTRIES: Final = 64
SEGMENTS_KEPT: Final = 256
"""Enough for a member that lags by 16,000 entries."""

_LAST: Final = SEGMENT_ENTRIES - 1
_END: Final = struct.Struct("<qq")


class RollingHash:
    """The hashes of the newest complete segments."""

    def __init__(self, applied_index: int) -> None:
        self._lock = threading.Lock()
        self._segments: dict[int, int] = {}
        self.begin(applied_index)

    def begin(self, applied_index: int) -> None:
        """Start again after this entry, and drop all segments."""
        self._crc = 0
        self._complete = (applied_index + 1) & _LAST == 0
        with self._lock:
            self._segments.clear()

    def applied(self, index: int, batch: WriteBatch) -> None:
        """Record that an entry was applied within `batch`. Call it for every entry."""
        if index & _LAST != _LAST:
            return
        self.fold(batch)
        if self._complete:
            end = _END.pack(batch.revision, batch.compact_revision)
            with self._lock:
                self._segments[index // SEGMENT_ENTRIES] = zlib.crc32(end, self._crc)
                if len(self._segments) > SEGMENTS_KEPT:
                    del self._segments[next(iter(self._segments))]
        self._crc = 0
        self._complete = True

    def fold(self, batch: WriteBatch) -> None:
        """Add what the batch has written so far to the hash. Also needed at the batch's end."""
        if batch.written:
            self._crc = zlib.crc32(batch.written, self._crc)
            del batch.written[:]

    def segments(self) -> dict[int, int]:
        """Number of segment -> hash, oldest first."""
        with self._lock:
            return dict(self._segments)
