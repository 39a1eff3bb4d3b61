"""Fetches the adjacent pages of a large value in one request, while lists are reading the disk.

SQLite reads a row's leaf, and then each overflow page by itself. This finds them in the file
(sqlite.org/fileformat.html), and only fills the system's cache. So it may ignore the WAL and any
damage: a wrong page costs one read. Reader threads.
"""

import json
import os
import resource
import sys
from contextlib import suppress
from typing import Final

from kvshim.base.types import KeyRange
from kvshim.store.backend import statements as sql
from kvshim.store.backend.raw_numbers import varint_at
from kvshim.store.backend.session import Session
from kvshim.store.backend.sqlite_file import descriptor_of

REACH_PAGES_MAX: Final = 32
"""Linux reads as far ahead by itself, if rows or pages follow each other in the file."""

_ROW_OVERHEAD_BYTES: Final = 64
_DEPTH_MAX: Final = 8
_INTERIOR: Final = 5
_MAP_ENTRY_BYTES: Final = 5
_OVERFLOW_KINDS: Final = b"\x03\x04"


def bytes_from_disk() -> int:
    """What this thread has read from disks so far; 0 where the system does not count that."""
    blocks = 0
    if sys.platform == "linux":
        blocks = resource.getrusage(resource.RUSAGE_THREAD).ru_inblock
    return blocks * 512


class ValuePrefetch:
    """For one database, while `session` is open."""

    def __init__(self, session: Session) -> None:
        descriptor = descriptor_of(session.db)
        self._descriptor = -1 if descriptor is None else descriptor
        self._page_size = session.number("PRAGMA page_size")
        self._is_cold = False

    def before_chunk(self, session: Session, keys: KeyRange, last_id: int) -> int:
        """Fetch its large values, if the last chunk was cold. `after_chunk` takes the result."""
        before = bytes_from_disk()
        if self._is_cold and self._descriptor >= 0:
            least = self._page_size - _ROW_OVERHEAD_BYTES
            ((root, rows),) = session.all(*sql.LARGE_VALUES.bind(keys, last_id, least))
            with suppress(OSError, IndexError):
                self._fetch_rows(root, json.loads(rows))
        return before

    def after_chunk(self, before: int, size: int) -> None:
        """Note whether much of a chunk of `size` bytes came from the disk."""
        self._is_cold = bytes_from_disk() - before > size // 4

    def _fetch_rows(self, root: int, rows: list[list[int]]) -> None:
        depth, previous = self._depth(root), 0
        for row_id, size in rows:
            leaf = root
            for _ in range(depth):
                leaf = _child(self._page(leaf), row_id)
            reach = size // self._page_size + 1
            if not previous <= leaf <= previous + reach + REACH_PAGES_MAX:
                self._fetch_around(leaf, min(reach, REACH_PAGES_MAX))
            previous = leaf

    def _depth(self, root: int) -> int:
        depth, page = 0, self._page(root)
        while page[0] == _INTERIOR and depth < _DEPTH_MAX:
            depth, page = depth + 1, self._page(_child(page, 0))
        return depth

    def _fetch_around(self, leaf: int, reach: int) -> None:
        """Read a leaf with the overflow pages on both sides, as the pointer map lists them."""
        size = self._page_size
        position = (leaf - 2) % (size // _MAP_ENTRY_BYTES + 1)
        kinds = self._page(leaf - position)[::_MAP_ENTRY_BYTES]
        below, above = kinds[: position - 1][-reach:], kinds[position:][:reach]
        first = leaf - len(below) + len(below.rstrip(_OVERFLOW_KINDS))
        last = leaf + len(above) - len(above.lstrip(_OVERFLOW_KINDS))
        if sys.platform == "linux":  # unlike a read, this makes Linux read no further
            start = (first - 1) * size
            os.posix_fadvise(self._descriptor, start, last * size - start, os.POSIX_FADV_WILLNEED)
        self._page(leaf)  # waits, or the log's sync would queue behind the whole chunk

    def _page(self, number: int) -> bytes:
        return os.pread(self._descriptor, self._page_size, (number - 1) * self._page_size)


def _child(page: bytes, row_id: int) -> int:
    """The child of a table's interior page that leads to a row. Raises `IndexError`."""
    low, high, found = 0, page[3] << 8 | page[4], 8
    while low < high:
        middle = (low + high) // 2
        cell = page[12 + 2 * middle] << 8 | page[13 + 2 * middle]
        if varint_at(page, cell + 4)[0] < row_id:
            low = middle + 1
        else:
            high, found = middle, cell
    return int.from_bytes(page[found : found + 4])
