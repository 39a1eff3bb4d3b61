"""Large range responses in slices: the length first, then bounded pieces, never all in memory.

Length, revision and the bounds of the slices come from one snapshot. Each slice is a short read of
its own at that revision, from live keys and history, so a slow client keeps no read transaction
open. The bytes do not depend on later writes and compactions, as long as the versions exist. The
plan retains its revision, so that physical compaction spares them for a while. If they are gone,
the response ends with `RevisionCompacted`, and is never padded. All functions here block: a reader
thread runs them, one thread at a time.
"""

from collections import deque
from typing import Final

from kvshim.base.errors import ResponseTooLarge, RevisionCompacted, StorageError
from kvshim.base.requests import Range
from kvshim.base.rpc import MESSAGE_BYTES_MAX
from kvshim.base.types import KeyRange, Revision
from kvshim.store.mvcc.encoding import frame
from kvshim.store.mvcc.ranges import HEADER_TAG, RangeResult, execute_range, is_plain, measure_list
from kvshim.store.mvcc.store import Store
from kvshim.store.mvcc.view import RangePart

UNSLICED_BYTES_MAX: Final = 1 << 20
"""Responses up to this length are made in one piece. Longer ones are sliced, so that sending
starts sooner.
"""


class SlicePlan:
    """A plain list of known length: `opening`, all slices and `closing` make the response.

    The caller must call `close`.
    """

    def __init__(
        self, store: Store, at: Revision, parts: list[RangePart], result: RangeResult
    ) -> None:
        """`result` has everything but the pairs, which `parts` describe."""
        self.revision = result.revision
        self.at = at
        self.result = result
        self.pairs_bytes = sum(part.size for part in parts)
        self._store = store
        self._parts = deque(parts)
        self._closing = result.trailer()
        self._retained: int | None = store.retained_revisions.retain(at)

    def opening(self, header: bytes) -> bytes:
        """The bytes before the slices; `header` is an encoded ResponseHeader."""
        return frame(HEADER_TAG, header)

    def next_slice(self) -> bytes:
        """The next pairs, framed as RangeResponse.kvs; empty at the end.

        Raises `RevisionCompacted`.
        """
        if not self._parts:
            self.close()
            return b""
        part = self._parts.popleft()
        with self._store.read() as view:
            if not view.is_intact(self.at):
                raise RevisionCompacted
            pairs = view.pairs(part.keys, self.at)
        if len(pairs) != part.size:
            raise StorageError(f"revision {self.at} changed while it was being read")
        return pairs

    def closing(self) -> bytes:
        """The bytes after the pairs."""
        return self._closing

    def length(self, header: bytes) -> int:
        """Length of the complete RangeResponse.

        Raises `ResponseTooLarge`, which closes the plan.
        """
        length = len(self.opening(header)) + self.pairs_bytes + len(self._closing)
        if length > MESSAGE_BYTES_MAX:
            self.close()
            raise ResponseTooLarge(length, MESSAGE_BYTES_MAX)
        return length

    def close(self) -> None:
        """Release the revision for compaction."""
        if self._retained is not None:
            self._store.retained_revisions.release(self._retained)
            self._retained = None


def open_range(
    store: Store, request: Range, unsliced_bytes_max: int = UNSLICED_BYTES_MAX
) -> RangeResult | SlicePlan:
    """Answer a range in one piece if it is short or not a plain list, else plan its slices.

    Raises `RevisionCompacted`, `FutureRevision`.
    """
    with store.read() as view:
        keys = KeyRange.of(request.key, request.range_end)
        if keys.is_single or not is_plain(request):
            return execute_range(view, request)
        at = view.readable(request.revision)
        result, parts = measure_list(view, keys, at, request.limit)
        if sum(part.size for part in parts) > unsliced_bytes_max:
            return SlicePlan(store, at, parts, result)
        result.kvs = [view.pairs(part.keys, at) for part in parts]
        return result
