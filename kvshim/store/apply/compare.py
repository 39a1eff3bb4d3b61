"""The If of a transaction: selects the branch, here and in every nested transaction.

All comparisons of a transaction, nested ones included, see the state before it (etcd
`server/etcdserver/txn/txn.go`). Pure reads of a view; any thread.
"""

from typing import Final

from kvshim.base.errors import DamagedRow
from kvshim.base.requests import Compare, Operation, Txn
from kvshim.base.types import KeyRange, KeyValue, LeaseID, Revision
from kvshim.store.mvcc.row_check import WITHHELD
from kvshim.store.mvcc.view import ReadView

_ABSENT: Final = KeyValue(b"", b"", Revision(0), Revision(0), 0, LeaseID(0))


class Branch:
    """The selected side of a transaction.

    `nested` has the decision for each Txn among its operations.
    """

    __slots__ = ("nested", "operations", "succeeded")

    def __init__(self, succeeded: bool, operations: list[Operation]) -> None:  # noqa: FBT001
        self.succeeded = succeeded
        self.operations = operations
        self.nested: dict[int, Branch] = {}


def decide(view: ReadView, request: Txn) -> Branch:
    """Evaluate all comparisons, before anything changes."""
    succeeded = True
    for compare in request.compare:
        if not _holds(view, compare):
            succeeded = False
            break
    branch = Branch(succeeded, request.success if succeeded else request.failure)
    for position, operation in enumerate(branch.operations):
        if isinstance(operation, Txn):
            branch.nested[position] = decide(view, operation)
    return branch


def _holds(view: ReadView, compare: Compare) -> bool:
    if compare.range_end:
        found = False
        for version in view.select(KeyRange.of(compare.key, compare.range_end)):
            found = True
            if not _matches(view, compare, version):
                return False
        if found:
            return True
    elif (present := view.get(compare.key)) is not None:
        return _matches(view, compare, present)
    # An absent key has zero revisions, version and lease, but no value, so no value equals it.
    return compare.target != Compare.VALUE and _matches(view, compare, _ABSENT)


def _order_of_withheld(view: ReadView, compare: Compare, version: KeyValue) -> int:
    """A checksum tells whether values are equal, but not which is greater. Raises `DamagedRow`."""
    if view.lost_value(version.key).equals(compare.value):
        return 0
    if compare.result in (Compare.GREATER, Compare.LESS):
        raise DamagedRow(version.key, version.mod_revision)
    return 1


def _matches(view: ReadView, compare: Compare, version: KeyValue) -> bool:
    # A missing operand counts as zero or the empty value.
    target, result = compare.target, compare.result
    order = 0
    if target == Compare.MOD:
        order = version.mod_revision - compare.number
    elif target == Compare.VALUE and version.value is WITHHELD:
        order = _order_of_withheld(view, compare, version)
    elif target == Compare.VALUE:
        value = version.value
        order = (value > compare.value) - (value < compare.value)
    elif target == Compare.CREATE:
        order = version.create_revision - compare.number
    elif target == Compare.VERSION:
        order = version.version - compare.number
    elif target == Compare.LEASE:
        order = version.lease - compare.number
    if result == Compare.EQUAL:
        return order == 0
    if result == Compare.NOT_EQUAL:
        return order != 0
    if result == Compare.GREATER:
        return order > 0
    if result == Compare.LESS:
        return order < 0
    return True
