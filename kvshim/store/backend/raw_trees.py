"""Reads a b-tree as far as it is readable, and notes where rows may be missing.

A page is *sound* if all its bytes are explained, and all its rows are valid, in order and within
its parent's bounds. Any other page leaves a *gap* as wide as those bounds. An outdated page can be
sound: only another tree shows that. One thread at a time.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Any, Final, NamedTuple

from kvshim.store.backend.raw_cells import INDEX_LEAF, TABLE_LEAF, RawCell, TreePage
from kvshim.store.backend.raw_pages import RawPages
from kvshim.store.backend.session import Row

_DEPTH_MAX: Final = 20
_GAPS_MAX: Final = 10_000
"""Further gaps widen the last one."""


class TreeShape(NamedTuple):
    """What a tree holds."""

    key_columns: int
    """0 for a table that is ordered by its rowid."""
    verified: Callable[[Row], Row | None]
    """Returns the row to use, or None for an invalid one."""


def typed(*kinds: type) -> Callable[[Row], Row | None]:
    """Accepts the rows whose columns have these types."""
    return lambda row: row if tuple(map(type, row)) == kinds else None


class TreeRow(NamedTuple):
    """A valid row, and where it is stored."""

    columns: Row
    page: int
    offset: int


class TreeGaps:
    """Ascending ranges of a tree's first column, which include both ends. None is no bound."""

    def __init__(self) -> None:
        self.spans: list[tuple[Any, Any]] = []

    def __bool__(self) -> bool:
        return bool(self.spans)

    def __contains__(self, value: object) -> bool:
        at = bisect_left(self.spans, 1, key=lambda span: span[1] is None or value <= span[1])
        return any(low is None or low <= value for low, _ in self.spans[at : at + 1])

    def reach(self, value: object) -> bool:
        """True if there is a gap at or after the value."""
        return any(high is None or value <= high for _, high in self.spans[-1:])

    def add(self, low: object, high: object) -> None:
        """Add a gap that begins no earlier than the others."""
        if self.spans and (low is None or self.reach(low) or len(self.spans) >= _GAPS_MAX):
            low, last = self.spans.pop()
            high = last if high is not None and (last is None or last > high) else high
        self.spans.append((low, high))


class _Item(NamedTuple):
    key: Row
    cell: RawCell
    columns: Row | None


class RawTree:
    """One table or index. `gaps` is complete once `rows` has ended."""

    def __init__(self, pages: RawPages, root: int, shape: TreeShape) -> None:
        self._pages, self._root, self._shape = pages, root, shape
        self._leaf_type = INDEX_LEAF if shape.key_columns else TABLE_LEAF
        self._sound = bytearray(pages.count + 1)
        self.gaps = TreeGaps()

    def rows(self) -> Iterator[TreeRow]:
        """The valid rows that the root leads to."""
        return self._walk(self._root, None, None, 0)

    def strays(self, number: int) -> Iterator[TreeRow]:
        """The valid rows of a leaf that `rows` did not find sound. They may be long deleted."""
        if not self._sound[number]:
            page = TreePage(self._pages, number, self._leaf_type)
            for cell in page.cells() if page.is_leaf and page.has_right_type else ():
                if columns := self._columns(page, cell):
                    yield TreeRow(columns, number, cell.start)

    def row_at(self, number: int, offset: int) -> Row | None:
        """Read and verify a row again."""
        page = TreePage(self._pages, number, self._leaf_type)
        cell = page.cell_at(offset)
        return self._columns(page, cell) if cell else None

    def _columns(self, page: TreePage, cell: RawCell) -> Row | None:
        row = page.row(cell)
        return self._shape.verified(row) if row else None

    def _walk(
        self, number: int, low: Row | None, high: Row | None, depth: int
    ) -> Iterator[TreeRow]:
        """The bounds narrow with each level, so a pointer that loops finds nothing."""
        page = TreePage(self._pages, number, self._leaf_type)
        cells = page.cells() if depth < _DEPTH_MAX else []
        items = list(self._items(page, cells, low, high))
        is_usable = bool(items) or depth == 0
        is_ordered = all(one.key < other.key for one, other in pairwise(items))
        if is_usable and is_ordered and len(items) == len(cells) and page.is_explained_by(cells):
            self._sound[number] = True
        else:
            self.gaps.add(low[0] if low else None, high[0] if high else None)
        for key, cell, columns in sorted(items, key=lambda item: item.key):
            if not page.is_leaf:
                yield from self._walk(cell.child, low, key, depth + 1)
            if columns:
                yield TreeRow(columns, number, cell.start)
            low = key
        if is_usable and not page.is_leaf:
            yield from self._walk(page.last_child, low, high, depth + 1)

    def _items(
        self, page: TreePage, cells: list[RawCell], low: Row | None, high: Row | None
    ) -> Iterator[_Item]:
        """The valid cells within the bounds. An index has rows in its interior pages too."""
        width = self._shape.key_columns
        for cell in cells:
            columns = None
            if (page.is_leaf or width) and (columns := self._columns(page, cell)) is None:
                continue
            key = columns[:width] if columns and width else (cell.rowid,)
            is_last_rowid = key == high and page.is_leaf and not width
            if (low is None or low < key) and (high is None or key < high or is_last_rowid):
                yield _Item(key, cell, columns)
