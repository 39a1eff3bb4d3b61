"""Limits the size of the response to one command, so that no response exhausts a member's memory.

Every member needs the effects of a command, but its response is needed only where a client waits
for it. Other members, and a log that is replayed, read nothing for the response.
"""

from typing import Final

from kvshim.base.errors import DamagedRow
from kvshim.base.requests import Range
from kvshim.base.types import KeyRange, KeyValue
from kvshim.store.mvcc.ranges import RangeResult, execute_range, is_plain, rows_wanted
from kvshim.store.mvcc.row_check import WITHHELD
from kvshim.store.mvcc.txn import WriteTxn
from kvshim.store.mvcc.view import ReadView

RESPONSE_BYTES_MAX: Final = 512 << 20


class ResponseBudget:
    """Bytes of keys and values that a response may still contain.

    Once something exceeds the budget, nothing more fits.
    """

    __slots__ = ("_left", "met_damage")

    def __init__(self, size: int) -> None:
        self._left = size
        self.met_damage = False
        """True if the response lacks a range that has a damaged key."""

    @property
    def is_exceeded(self) -> bool:
        """True if the response lacks something that was asked for."""
        return self._left < 0

    def spend(self, size: int) -> bool:
        """True if the response may contain `size` more bytes."""
        self._left = -1 if self._left <= size else self._left - size
        return self._left >= 0

    def spend_version(self, version: KeyValue) -> bool:
        """True if the response may contain this version."""
        return version.value is not WITHHELD and self.spend(len(version.key) + len(version.value))

    def range(self, view: ReadView, request: Range) -> RangeResult | None:
        """The answer to a range, or None if it is too large or withheld."""
        try:
            return self._range(view, request)
        except DamagedRow as error:
            if not isinstance(view, WriteTxn) or not view.may_withhold(error):
                raise
        self.met_damage = True
        return None

    def _range(self, view: ReadView, request: Range) -> RangeResult | None:
        """A long list is measured first."""
        if self._left <= 0:
            self._left = -1
            return None
        keys = KeyRange.of(request.key, request.range_end)
        if keys.is_single or not is_plain(request):
            result = execute_range(view, request)
            return result if self.spend(sum(map(len, result.kvs))) else None
        at = view.readable(request.revision)
        size = view.extent(keys, at, rows_wanted(request.limit)).size
        return execute_range(view, request) if self.spend(size) else None
