"""Reads a member's log while the raft thread appends to it.

Each call is one short read on its own connection. A long read would keep the WAL from starting
over, and a connection left open would keep the file from being closed cleanly. Any thread.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

import apsw

from raft.core.types import Compacted
from raft.history import MARKS_MAX, EntryMark
from raft.interface import Entry, Index, LogError, Term
from raft.storage import format as form
from raft.storage.database import LogOptions, close_quietly, connect, described
from raft.storage.stored_entries import StoredEntries


@dataclass(frozen=True, slots=True)
class LogPart:
    """Consecutive entries, with term and checksum of the one before them.

    `previous_crc` is 0 when that entry was compacted.
    """

    previous_term: Term
    previous_crc: int
    entries: Sequence[Entry]
    crcs: Sequence[int]


def read_after(
    path: Path, index: Index, last: Index, bytes_max: int, options: LogOptions | None = None
) -> LogPart | None:
    """Read the durable entries after `index`, up to `last`, which must be committed.

    Returns at most `bytes_max`, but at least one entry; None if the log does not reach `index` yet.
    Raises `Compacted` when the entry at `index` was compacted, and `LogError`.
    """
    options = options or LogOptions()
    try:
        return _read_once(path, index, last, bytes_max, options)
    except LogError:
        # The raft thread may have reused the space of entries that it truncated during the read.
        return _read_once(path, index, last, bytes_max, options)


def marks_in(path: Path, last: int, count_min: int = 1) -> list[EntryMark]:
    """Read the marks from `last` back to an entry with data, or to where the log was compacted.

    Raises `LogError`, also if the log ends before `last`.
    """
    marks: list[EntryMark] = []
    for index in range(last, max(0, last - MARKS_MAX), -1):
        try:
            part = read_after(path, Index(index), Index(index), 0)
        except Compacted:
            break
        if part is None:
            raise LogError(f"{path} has no entry {index}")
        marks.append(EntryMark(index, part.previous_term, part.previous_crc))
        if len(marks) >= count_min and marks[-1].has_data:
            break
    return marks


def _read_once(
    path: Path, index: Index, last: Index, bytes_max: int, options: LogOptions
) -> LogPart | None:
    with described(path), ExitStack() as opened:
        db = connect(path, options, apsw.SQLITE_OPEN_READONLY)
        opened.callback(close_quietly, db)
        db.execute("BEGIN").fetchall()  # one snapshot for all reads
        state = form.load_state(db, path)
        if index < state.compacted_index:
            raise Compacted(f"entry {index} was compacted")
        stored = opened.enter_context(closing(StoredEntries(db, path, options)))
        entries = stored.read(max(index, Index(state.compacted_index + 1)), last)
        if index == state.compacted_index:
            return _part(state.compacted_term, 0, entries, bytes_max)
        previous = next(entries, None)
        if previous is None:
            return None
        return _part(previous.term, _crc(previous), entries, bytes_max)


def _part(previous_term: Term, previous_crc: int, rest: Iterator[Entry], bytes_max: int) -> LogPart:
    entries: list[Entry] = []
    size = 0
    for entry in rest:
        size += entry.size
        if entries and size > bytes_max:
            break
        entries.append(entry)
    return LogPart(previous_term, previous_crc, entries, [_crc(entry) for entry in entries])


def _crc(entry: Entry) -> int:
    return form.entry_crc(entry.index, entry.term, entry.data, entry.kind)
