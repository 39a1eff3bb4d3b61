"""Reads a log's entries, wherever they are: first those in the table, then those in extents.

The calling thread owns the connection.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import apsw

from raft import format as form
from raft.database import LogOptions
from raft.extents import Extents
from raft.interface import Entry, Index, Term

INDEX_MAX: Final = Index((1 << 63) - 1)


class StoredEntries:
    """The entries as of the connection's transaction. Raises `LogError`, or apsw's errors."""

    def __init__(
        self, db: apsw.Connection, path: Path, options: LogOptions, flags: int = os.O_RDONLY
    ) -> None:
        self._db = db
        self._path = path
        self.extents: Extents | None = None
        """None while the file's format has none."""
        if db.pragma("user_version") >= form.EXTENTS_VERSION:
            self.extents = Extents(db, path, options, flags)

    def last_index(self) -> Index | None:
        """Return the index of the newest entry; None without any."""
        last = None if self.extents is None else self.extents.last_index
        in_table: Index | None = self._db.execute(form.LAST_INDEX).get
        return last or in_table

    def term_at(self, index: Index) -> Term | None:
        """Return the term of an entry, also in a file of format 1; None if it is not stored."""
        term: Term | None = self._db.execute(form.TERM_AT, (index,)).get
        if term is None and self.extents is not None:
            for entry in self.extents.entries(index, index):
                term = entry.term
        return term

    def read(self, first: Index, last: Index = INDEX_MAX) -> Iterator[Entry]:
        """Yield those of the entries first..last that are stored; some may be cut."""
        extents = self.extents
        if extents is None or first < (extents.first_index or INDEX_MAX):
            for row in self._db.execute(form.SOME_ENTRIES, (first, last)):
                yield form.checked_entry(row, self._path)
        if extents is not None:
            yield from extents.entries(first, last)

    def close(self) -> None:
        """Close what was opened beside the connection."""
        if self.extents is not None:
            self.extents.close()
