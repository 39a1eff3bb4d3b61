"""Parses one page of a b-tree, any byte of which may be wrong (sqlite.org/fileformat.html)."""

import struct
from contextlib import suppress
from itertools import pairwise
from typing import Final, NamedTuple

from kvshim.store.backend.raw_numbers import varint_at
from kvshim.store.backend.raw_pages import RawPages
from kvshim.store.backend.session import Row

TABLE_LEAF: Final = 13
INDEX_LEAF: Final = 10
_LEAF_FLAG: Final = 8
_FILE_HEADER_BYTES: Final = 100
_CELL_BYTES_MIN: Final = 4
_COLUMNS_BYTES_MAX: Final = 127
_INTEGER_BYTES: Final = {1: 1, 2: 2, 3: 3, 4: 4, 5: 6, 6: 8}
_CONSTANTS: Final = {0: None, 8: 0, 9: 1}


class RawCell(NamedTuple):
    """A cell that takes the bytes from `start` to `end` of its page."""

    start: int
    end: int
    child: int
    rowid: int
    payload_start: int
    payload_bytes: int


class TreePage:
    """A page of a tree whose leaves have the type `leaf_type`. An unknown type reads as a leaf."""

    def __init__(self, pages: RawPages, number: int, leaf_type: int) -> None:
        self._pages = pages
        self._data = data = pages.read(number)
        self._is_table = leaf_type == TABLE_LEAF
        header = _FILE_HEADER_BYTES if number == 1 else 0
        kind, self._free, self._count, content, self._fragments, last_child = struct.unpack_from(
            ">BHHHBI", data, header
        )
        self._content = content or 1 << 16
        self.last_child: int = last_child
        self.has_right_type: bool = kind | _LEAF_FLAG == leaf_type
        self.is_leaf: bool = kind != leaf_type - _LEAF_FLAG
        self._pointers = header + (8 if self.is_leaf else 12)

    def cells(self) -> list[RawCell]:
        """Those that lie within the page, in the page's order."""
        count = min(self._count, len(self._data) // (_CELL_BYTES_MIN + 2))
        starts = struct.unpack_from(f">{count}H", self._data, self._pointers)
        return [cell for start in starts if (cell := self.cell_at(start))]

    def cell_at(self, start: int) -> RawCell | None:
        data, at = self._data, start
        child = rowid = size = 0
        try:
            if not self.is_leaf:
                child, at = int.from_bytes(data[at : at + 4]), at + 4
            if self.is_leaf or not self._is_table:
                size, at = varint_at(data, at)
            if self._is_table:
                rowid, at = varint_at(data, at)
        except IndexError:
            return None
        end = at + self._stored_bytes(size)
        is_inside = self._pointers < start and size >= 0 and end <= len(data)
        return RawCell(start, end, child, rowid, at, size) if is_inside else None

    def _stored_bytes(self, size: int) -> int:
        """How much of the page a payload takes, with the number of its first overflow page."""
        usable = len(self._data)
        most = self._payload_bytes_max()
        if size <= most:
            return size
        least = (usable - 12) * 32 // 255 - 23
        local = least + (size - least) % (usable - 4)
        return (local if local <= most else least) + 4

    def _payload_bytes_max(self) -> int:
        usable = len(self._data)
        return usable - 35 if self._is_table else (usable - 12) * 64 // 255 - 23

    def is_explained_by(self, cells: list[RawCell]) -> bool:
        """True if the cells and the free blocks fill the page, so that no row can be hidden."""
        size, free = len(self._data), self._free
        used = [(0, self._content), (size, size)]
        used += [(cell.start, max(cell.end, cell.start + _CELL_BYTES_MIN)) for cell in cells]
        while 0 < free <= size - 4:
            following, length = struct.unpack_from(">HH", self._data, free)
            used.append((free, free + length))
            free = following if following > free else 0
        holes = [start - end for (_, end), (start, _) in pairwise(sorted(used))]
        are_fragments = sum(holes) == self._fragments or max(holes) < _CELL_BYTES_MIN
        return self.has_right_type and min(holes) >= 0 and are_fragments

    def row(self, cell: RawCell) -> Row | None:
        """The columns, with text as bytes. In a table the rowid replaces the first one."""
        with suppress(LookupError):
            columns = _columns(self._payload(cell))
            return (cell.rowid, *columns[1:]) if self._is_table else tuple(columns)
        return None

    def _payload(self, cell: RawCell) -> bytes:
        stored = self._data[cell.payload_start : cell.end]
        if cell.payload_bytes <= self._payload_bytes_max():
            return stored
        parts, number = {0: stored[:-4]}, int.from_bytes(stored[-4:])
        lacking = cell.payload_bytes - len(parts[0])
        while lacking and number not in parts:
            page = self._pages.read(number)
            parts[number] = part = page[4 : 4 + lacking]
            number, lacking = int.from_bytes(page[:4]), lacking - len(part)
        if number and not self._is_table:  # a wrong page, and these rows have no checksum
            raise IndexError
        return b"".join(parts.values())


def _columns(record: bytes) -> list[object]:
    """Raises `LookupError` for a record that kvshim cannot have written."""
    columns: list[object] = []
    at, start = 1, record[0]
    while at < record[0] <= _COLUMNS_BYTES_MAX:
        kind, at = varint_at(record, at)
        if kind in _CONSTANTS:
            columns.append(_CONSTANTS[kind])
            continue
        end = start + ((kind - 12) // 2 if kind >= 12 else _INTEGER_BYTES[kind])
        content, start = record[start:end], end
        columns.append(content if kind >= 12 else int.from_bytes(content, signed=True))
    if start != len(record):
        raise IndexError
    return columns
