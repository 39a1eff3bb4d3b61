"""A log's entries, wherever they are: first those in the table, then those in extents.

The calling thread owns the connection.
"""

import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import apsw

from raft.interface import Entry, Index, Term
from raft.storage import format as form
from raft.storage.database import LogOptions
from raft.storage.entry_layout import LogEnd
from raft.storage.extents import Extents

INDEX_MAX: Final = Index((1 << 63) - 1)


class StoredEntries:
    """The entries as of the connection's transaction. Raises `LogError`, or apsw's errors."""

    def __init__(
        self, db: apsw.Connection, path: Path, options: LogOptions, flags: int = os.O_RDONLY
    ) -> None:
        self._db = db
        self._path = path
        self._options = options
        self.version: int = db.pragma("user_version")
        self.extents: Extents | None = None
        """None while the file's format has none."""
        if self.version >= form.EXTENTS_VERSION:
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
        """Yield those of the entries first..last that are stored; some may already be compacted."""
        extents = self.extents
        if extents is None or first < (extents.first_index or INDEX_MAX):
            for row in self._db.execute(form.SOME_ENTRIES, (first, last)):
                yield form.checked_entry(row, self._path)
        if extents is not None:
            yield from extents.entries(first, last)

    def intact(self) -> Iterator[Entry]:
        """Yield the entries that can be read, also after damaged ones in extents."""
        for row in self._db.execute(form.SOME_ENTRIES, (0, INDEX_MAX)):
            yield form.checked_entry(row, self._path)
        if self.extents is not None:
            yield from self.extents.intact()

    def check_end(self) -> LogEnd:
        """See `Extents.check_end`."""
        return LogEnd.WHOLE if self.extents is None else self.extents.check_end()

    def witnessed_term(self) -> Term:
        """Return a term that the member has had, whatever the state row says; 0 if unknown."""
        return Term(0) if self.extents is None else self.extents.witnessed()[1]

    def insert(self, entries: Sequence[Entry]) -> int:
        """Add entries to the table, within the caller's transaction; returns about their bytes."""
        size = 0
        for start in range(0, len(entries), form.ROWS_PER_INSERT):
            part = entries[start : start + form.ROWS_PER_INSERT]
            values: list[int | bytes] = []
            for entry in part:
                crc = form.entry_crc(entry.index, entry.term, entry.data, entry.kind)
                values += (entry.index, entry.term, crc, entry.data, int(entry.kind))
                size += len(entry.data) * 5 // 4 + 32
            self._db.execute(form.insert_sql(len(part)), values)
        return size

    def upgrade(self, version: int) -> None:
        """Raise the format to `version`, 3 or higher, within the caller's transaction."""
        if self.extents is None:
            self._db.execute(form.ADD_EXTENTS).fetchall()
            self.extents = Extents(self._db, self._path, self._options, os.O_RDWR)
        if self.version < form.SECTORS_VERSION <= version:
            self._db.execute(form.ADD_SECTORS).fetchall()
            self.extents.use_sectors()
        self.version = max(self.version, version)

    def close(self) -> None:
        """Close what was opened beside the connection."""
        if self.extents is not None:
            self.extents.close()
