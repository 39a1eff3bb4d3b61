"""Checks of requests that need no store: keys, sort options, and conflicting puts in a transaction.

The rules, their order and their errors are etcd's (`server/etcdserver/api/v3rpc/key.go`). Pure.
"""

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Final

from kvshim.base.errors import (
    DuplicateKey,
    EmptyKey,
    InvalidSortOption,
    KeyNotFound,
    LeaseProvided,
    TooManyOps,
    Unimplemented,
    ValueProvided,
)
from kvshim.base.requests import DeleteRange, Operation, Put, Range, Txn
from kvshim.store.mvcc.ranges import has_bounds, in_key_order

type _Span = tuple[bytes, bytes]
"""Keys from the first up to, not including, the second."""

TXN_DEPTH_MAX: Final = 49
"""Nesting depth of transactions that every reader of the log can decode (`apply.entries`)."""


def check_range(request: Range) -> None:
    if not request.key:
        raise EmptyKey
    in_order = Range.NONE <= request.sort_order <= Range.DESCEND
    if not in_order or not Range.KEY <= request.sort_target <= Range.VALUE:
        raise InvalidSortOption


def check_range_stream(request: Range) -> None:
    """A stream sends rows as it reads them, so it can neither sort nor filter by revision."""
    check_range(request)
    if not in_key_order(request):
        raise Unimplemented("RangeStream does not support custom sort orders")
    if has_bounds(request):
        raise Unimplemented("RangeStream does not support revision filters")


def check_put(request: Put) -> None:
    if not request.key:
        raise EmptyKey
    if request.ignore_value and request.value:
        raise ValueProvided
    if request.ignore_lease and request.lease:
        raise LeaseProvided


def check_delete_range(request: DeleteRange) -> None:
    if not request.key:
        raise EmptyKey


def check_txn(request: Txn, ops_max: int) -> bool:
    """Check the complete tree of operations, then that no key is written twice.

    Returns whether it may write. A nested Txn counts as a write, as in etcd.
    """
    writes, is_nested = _check_operations(request, ops_max, TXN_DEPTH_MAX)
    for branch in (request.success, request.failure):
        # A single operation conflicts with no other. kube-apiserver sends one with every write.
        if is_nested or len(branch) > 1:
            _collect_writes(branch)
    return writes


def _check_operations(request: Txn, ops_max: int, depth_left: int) -> tuple[bool, bool]:
    """Check a level and those below it.

    Returns whether this one writes, and whether it has nested ones.
    """
    compares, success, failure = request.compare, request.success, request.failure
    widest = len(compares)
    for branch in (success, failure):  # mypyc compiles `max` of two numbers only
        widest = max(widest, len(branch))
    if widest > ops_max or not depth_left:
        raise TooManyOps
    for compare in compares:
        if not compare.key:
            raise EmptyKey
    writes = is_nested = False
    for branch in (success, failure):
        for operation in branch:
            if isinstance(operation, Put):
                check_put(operation)
                writes = True
            elif isinstance(operation, Range):
                check_range(operation)
            elif isinstance(operation, DeleteRange):
                check_delete_range(operation)
                writes = True
            elif isinstance(operation, Txn):
                _check_operations(operation, ops_max - widest, depth_left - 1)
                writes = is_nested = True
            else:
                raise KeyNotFound
    return writes, is_nested


@dataclass(slots=True)
class _Writes:
    """What a list of operations may write. `merge_deletes` makes `deletes` disjoint and sorted."""

    puts: set[bytes] = field(default_factory=set)
    deletes: list[_Span] = field(default_factory=list)

    def merge_deletes(self) -> None:
        """Merge the deletes, so that a lookup costs a bisection and not a scan."""
        merged: list[_Span] = []
        for start, end in sorted(self.deletes):
            if end <= start:
                continue
            if merged and start <= merged[-1][1]:
                merged[-1] = (merged[-1][0], max(merged[-1][1], end))
            else:
                merged.append((start, end))
        self.deletes = merged

    def refuse_deleted(self, key: bytes) -> None:
        position = bisect_right(self.deletes, key, key=itemgetter(0)) - 1
        if position >= 0 and key < self.deletes[position][1]:
            raise DuplicateKey

    def add_put(self, key: bytes) -> None:
        if key in self.puts:
            raise DuplicateKey
        self.refuse_deleted(key)
        self.puts.add(key)


def _collect_writes(operations: Sequence[Operation]) -> _Writes:
    """Refuse a put of a key that the same level, or an earlier nested one, puts or deletes.

    Deletes of this level count first, then nested transactions in their order, whose two branches
    may write the same key, then this level's puts. So a nested delete after a nested put passes.
    """
    writes = _Writes()
    for operation in operations:
        if isinstance(operation, DeleteRange):
            writes.deletes.append(_deleted(operation))
    writes.merge_deletes()
    for operation in operations:
        if isinstance(operation, Txn):
            _add_nested(writes, operation)
    for operation in operations:
        if isinstance(operation, Put):
            writes.add_put(operation.key)
    return writes


def _deleted(request: DeleteRange) -> _Span:
    """The keys that count as deleted. As in etcd, a "from key" end is literal and covers none."""
    return request.key, request.range_end or request.key + b"\x00"


def _add_nested(writes: _Writes, request: Txn) -> None:
    """Add what a nested transaction writes. Only one of its branches runs, so both may put a key.

    Where nothing else is written yet, its sets are reused: adding each key again at every level of
    a deep transaction would take seconds.
    """
    success = _collect_writes(request.success)
    failure = _collect_writes(request.failure)
    is_first = not writes.puts and not writes.deletes
    if is_first and len(failure.puts) <= len(success.puts):
        success.puts |= failure.puts
        writes.puts = success.puts
    elif is_first:
        failure.puts |= success.puts
        writes.puts = failure.puts
    else:
        for key in success.puts | failure.puts:
            writes.add_put(key)
    if is_first and not failure.deletes:
        writes.deletes = success.deletes
    elif success.deletes or failure.deletes:
        writes.deletes += success.deletes + failure.deletes
        writes.merge_deletes()
