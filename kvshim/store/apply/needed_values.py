"""The stored values that decide the effect of a write: those that it compares or keeps.

Apply may be unable to get past such a write if one of them is damaged. Any thread.
"""

from kvshim.base.requests import Compare, Operation, Put, Txn
from kvshim.base.types import KeyRange
from kvshim.store.mvcc.view import ReadView


def needed_values(request: Operation) -> list[KeyRange]:
    """The keys of these values, in all branches."""
    found: list[KeyRange] = []
    _collect(request, found)
    return found


def verify_values(needed: list[KeyRange], view: ReadView) -> None:
    """Read the present values of these keys. Raises `DamagedRow`."""
    for keys in needed:
        for _ in view.select(keys):
            pass


def _collect(request: Operation, found: list[KeyRange]) -> None:
    if isinstance(request, Txn):
        for compare in request.compare:
            if compare.target == Compare.VALUE:
                found.append(KeyRange.of(compare.key, compare.range_end))
        for operation in request.success:
            _collect(operation, found)
        for operation in request.failure:
            _collect(operation, found)
    elif isinstance(request, Put) and request.ignore_value:
        found.append(KeyRange.of(request.key, b""))
