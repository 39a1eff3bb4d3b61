"""Range with every option, exactly as etcd answers it.

The rules are those of etcd 3.7 (`server/etcdserver/txn/range.go`), edge cases included. The header
has the store's revision, not the one read. `count` ignores the limit and the revision bounds;
`more` respects the bounds. With a sort target but no order the first limit+1 *keys* are taken and
then sorted. keys_only leaves the lease out unless values are sorted by. A plain list, which is what
clients ask for, never becomes Python objects: SQLite joins its pairs.
"""

from collections.abc import Callable
from typing import Final

from kvshim.base.requests import Range
from kvshim.base.types import KeyRange, KeyValue, Revision
from kvshim.store.mvcc.encoding import encode_pair, frame, varint
from kvshim.store.mvcc.view import I64_MAX, RangePart, ReadView

SHORT_RANGE_KEYS: Final = 128
SHORT_RANGE_BYTES: Final = 256 << 10
"""A range up to this size is read in less time than it takes to hand it to a thread."""

HEADER_TAG: Final = b"\x0a"
_MORE: Final = b"\x18\x01"
_COUNT_TAG: Final = b"\x20"

_SORT_KEYS: Final[dict[int, Callable[[KeyValue], int | bytes]]] = {
    Range.KEY: lambda kv: kv.key,
    Range.VERSION: lambda kv: kv.version,
    Range.CREATE: lambda kv: kv.create_revision,
    Range.MOD: lambda kv: kv.mod_revision,
    Range.VALUE: lambda kv: kv.value,
}


class RangeResult:
    """A range's answer. Each element of `kvs` is one or more framed pairs, end to end.

    `next_key` is where an unfinished plain list continues. Every read creates one of these, and
    mypyc does not compile the creation of a dataclass.
    """

    __slots__ = ("count", "kvs", "more", "next_key", "returned", "revision")

    def __init__(
        self, revision: Revision, kvs: list[bytes], count: int, *, more: bool, returned: int = 0
    ) -> None:
        self.revision = revision
        self.kvs = kvs
        self.count = count
        self.more = more
        self.returned = returned
        self.next_key: bytes | None = None

    def encode(self, header: bytes) -> bytes:
        """The complete RangeResponse; `header` is an encoded ResponseHeader."""
        return b"".join((frame(HEADER_TAG, header), *self.kvs, self.trailer()))

    def trailer(self) -> bytes:
        """The fields after the pairs."""
        more = _MORE if self.more else b""
        return more + _COUNT_TAG + varint(self.count) if self.count else more


def execute_range(view: ReadView, request: Range) -> RangeResult:
    """Answer a range from a snapshot. Raises `RevisionCompacted` or `FutureRevision`."""
    at = view.readable(request.revision)
    if not request.range_end and is_plain(request):
        return _get(view, request.key, at)
    keys = KeyRange.of(request.key, request.range_end)
    if request.count_only:
        return RangeResult(view.revision, [], view.count(keys, at), more=False)
    if is_plain(request):
        return _list(view, keys, at, request.limit)
    if _is_plain_keys(request) and at >= view.revision:
        return _list_keys(view, keys, request.limit) or _list_versions(view, keys, at, request)
    return _list_versions(view, keys, at, request)


def execute_short_range(view: ReadView, request: Range) -> RangeResult | None:
    """`execute_range` if that takes microseconds, else None: for one key, or for a few present
    keys.

    No range of a past revision is known to be short, since many ended lives may have to be visited.
    A page that continues at the revision of the first page would be measured for nothing.
    """
    if not request.range_end:  # the commonest read needs no `KeyRange`
        return execute_range(view, request)
    keys = KeyRange.of(request.key, request.range_end)
    if keys.is_single:
        return execute_range(view, request)
    return None if request.revision > 0 else execute_if_few(view, request, keys)


def execute_if_few(view: ReadView, request: Range, keys: KeyRange) -> RangeResult | None:
    """`execute_range` if its `keys` are few and small, else None."""
    at = view.readable(request.revision)
    size, rows, last_key, _ = view.extent(keys, at, SHORT_RANGE_KEYS + 1)
    if rows > SHORT_RANGE_KEYS or size > SHORT_RANGE_BYTES:
        return None
    if last_key is None or rows > rows_wanted(request.limit) or not is_plain(request):
        return execute_range(view, request)
    pairs = view.pairs(keys.through(last_key), at)
    return RangeResult(view.revision, [pairs], rows, more=False, returned=rows)


def is_plain(request: Range) -> bool:
    """True when the answer is complete pairs in key order, the first `limit` of the range."""
    return not (request.keys_only or request.count_only or _filters_or_sorts(request))


def _is_plain_keys(request: Range) -> bool:
    return request.keys_only and not _filters_or_sorts(request)


def _filters_or_sorts(request: Range) -> bool:
    return (
        has_bounds(request)
        or request.sort_target != Range.KEY
        or request.sort_order == Range.DESCEND
    )


def in_key_order(request: Range) -> bool:
    """True when rows are taken as the store has them.

    With an order of NONE, a sort by target may follow.
    """
    ascending = request.sort_target == Range.KEY and request.sort_order == Range.ASCEND
    return ascending or request.sort_order == Range.NONE


def has_bounds(request: Range) -> bool:
    """True when pairs are filtered by their revisions."""
    return bool(
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )


def remaining(view: ReadView, keys: KeyRange, at: Revision) -> int:
    """The number of keys in a range, counted at most once for a list that comes in pages."""
    if view.counts is None:
        return view.count(keys, at)
    count = view.counts.get(keys, at)
    if count is None:
        count = view.count(keys, at)
        view.counts.put(keys, at, count)
    return count


def _get(view: ReadView, key: bytes, at: Revision) -> RangeResult:
    pair = view.pair(key, at)
    found = [] if pair is None else [pair]
    return RangeResult(view.revision, found, len(found), more=False, returned=len(found))


def _list(view: ReadView, keys: KeyRange, at: Revision, limit: int) -> RangeResult:
    if keys.is_single:
        return _get(view, keys.start, at)
    result, parts = measure_list(view, keys, at, limit)
    result.kvs = [view.pairs(part.keys, at) for part in parts]
    return result


def _list_keys(view: ReadView, keys: KeyRange, limit: int) -> RangeResult | None:
    """The first `limit` present keys, as kube-apiserver lists them. None if a row is damaged."""
    found = view.key_pairs(keys, rows_wanted(limit))
    if found is None:
        return None
    pairs, returned, last_key = found
    count = returned
    if returned == rows_wanted(limit):
        count = remaining(view, keys, view.revision)
        if view.counts is not None and count > returned:
            view.counts.put(keys.after(last_key), view.revision, count - returned)
    return RangeResult(view.revision, pairs, count, more=count > returned, returned=returned)


def measure_list(
    view: ReadView, keys: KeyRange, at: Revision, limit: int
) -> tuple[RangeResult, list[RangePart]]:
    """The answer to a plain list without its pairs, and the parts that contain them.

    The keys after the returned ones are counted once for all clients that continue there.
    """
    wanted = rows_wanted(limit)
    parts = list(view.parts(keys, at, wanted))
    count = returned = sum(part.rows for part in parts)
    if returned == wanted:
        count = remaining(view, keys, at)
    result = RangeResult(view.revision, [], count, more=count > returned, returned=returned)
    if result.more:
        result.next_key = next_key = parts[-1].keys.end or b""
        if view.counts is not None:
            view.counts.put(KeyRange(next_key, keys.end), at, count - returned)
    return result, parts


def rows_wanted(limit: int) -> int:
    """The largest number of pairs in a plain list; etcd has no limit below 1."""
    return limit if limit > 0 else I64_MAX


def _list_versions(view: ReadView, keys: KeyRange, at: Revision, request: Range) -> RangeResult:
    target, order, limit = request.sort_target, request.sort_order, request.limit
    is_limited = limit > 0 and in_key_order(request) and not has_bounds(request)
    # Sorting needs values only when it sorts by them. The others are fetched for the returned
    # pairs.
    read = view.versions if target == Range.VALUE else view.versions_without_values
    versions = read(keys, at, min(limit + 1, I64_MAX) if is_limited else -1)
    count = len(versions)
    if is_limited and count > limit:
        count = remaining(view, keys, at)
        if view.counts is not None:
            view.counts.put(keys.after(versions[limit - 1].key), at, count - limit)
    if has_bounds(request):
        versions = [version for version in versions if _within_bounds(version, request)]
    if target != Range.KEY or order == Range.DESCEND:
        versions.sort(key=_SORT_KEYS[target], reverse=order == Range.DESCEND)
    more = 0 < limit < len(versions)
    if more:
        del versions[limit:]
    if request.keys_only:
        pairs = [_encode_key(version, target) for version in versions]
    else:
        pairs = [view.pair_of(version) for version in versions]
    return RangeResult(view.revision, pairs, count, more=more, returned=len(pairs))


def _within_bounds(version: KeyValue, request: Range) -> bool:
    mod, create = version.mod_revision, version.create_revision
    return not (
        (request.max_mod_revision and mod > request.max_mod_revision)
        or (request.min_mod_revision and mod < request.min_mod_revision)
        or (request.max_create_revision and create > request.max_create_revision)
        or (request.min_create_revision and create < request.min_create_revision)
    )


def _encode_key(version: KeyValue, target: int) -> bytes:
    return encode_pair(
        version.key,
        version.create_revision,
        version.mod_revision,
        version.version,
        b"",
        version.lease if target == Range.VALUE else 0,
    )
