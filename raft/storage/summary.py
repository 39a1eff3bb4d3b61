"""Reads the state row and the ends of a log on disk, so that a start can decide whether to use it.

Not all entries are checked and nothing is changed; `LogStorage.open` does both. The calling
thread owns the connection.
"""

from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import apsw

from raft.core.types import NO_TERM
from raft.history import Fork
from raft.interface import Index, LogError, Term
from raft.storage import format as form
from raft.storage.database import (
    LogOptions,
    check_format,
    close_quietly,
    connect_without_wal,
    has_content,
    opened_read_only,
)
from raft.storage.extents import EntriesDamaged
from raft.storage.stored_entries import StoredEntries


@dataclass(frozen=True, slots=True)
class LogSummary:
    """The state row and the ends of the log. The ids are 0 until the log has an owner."""

    cluster_id: int
    member_id: int
    generation: int
    term: Term
    commit_index: Index
    first_index: Index
    last_index: Index
    last_term: Term = NO_TERM
    format_version: int = form.FORMAT_VERSION
    awaits_refill: bool = False
    """See `LogStorage.awaits_refill`."""
    damage: str = ""
    """What is wrong with the log's end, if that is damaged; the last entry is unknown then."""
    fork: Fork | None = None

    @property
    def compacted_index(self) -> Index:
        """The last entry that was compacted: only the state machine holds its effect."""
        return Index(self.first_index - 1)


def summarize(path: Path, options: LogOptions | None = None) -> LogSummary | None:
    """Read an existing log; None if a crash interrupted its creation. Raises `LogError`."""
    options = options or LogOptions()
    with opened_read_only(path, options) as db:
        if check_format(db, path) == 0:
            return None
        with db:  # one snapshot for both reads
            state = form.load_state(db, path)
            _refuse_other_wal(path, state, options)
            with closing(StoredEntries(db, path, options)) as stored:
                last_index = stored.last_index() or state.compacted_index
                last_term, damage = state.compacted_term, ""
                try:
                    stored.check_end()
                    last_term = stored.term_at(last_index) or last_term
                except EntriesDamaged as error:
                    damage = error.finding
            refill_term = form.load_refill_term(db)
            fork = form.load_fork(db, state.cluster_id, last_index)
        return LogSummary(
            state.cluster_id,
            state.member_id,
            state.generation,
            state.term,
            state.commit_index,
            Index(state.compacted_index + 1),
            last_index,
            last_term,
            stored.version,
            last_term < refill_term,
            damage,
            fork,
        )


def term_in(path: Path, index: int, options: LogOptions | None = None) -> Term | None:
    """Return the term of an entry, or of the last compacted one; None for others."""
    options = options or LogOptions()
    with opened_read_only(path, options) as db:
        state = form.load_state(db, path)
        if index <= state.compacted_index:
            return state.compacted_term if index == state.compacted_index else None
        with closing(StoredEntries(db, path, options)) as stored:
            return stored.term_at(Index(index))


def _refuse_other_wal(path: Path, state: form.StateRow, options: LogOptions) -> None:
    """Raise `LogError` when file and WAL belong to different members: SQLite would mix them.

    A file that is merely older than its WAL is detected by its missing entries.
    """
    wal = path.with_name(path.name + "-wal")
    if not has_content(wal):
        return
    db = connect_without_wal(path, options)
    try:
        own = form.load_state(db, path)
    except apsw.Error, LogError:
        return  # a crash interrupted a checkpoint: the file alone need not be consistent
    finally:
        close_quietly(db)
    # A recovery gives the log a new cluster id together with a new generation of the store.
    other = own.member_id != state.member_id or (
        own.generation == state.generation and own.cluster_id != state.cluster_id
    )
    # A log that never left its first term is empty, and a start may have given it a new owner.
    if own.term > 1 and other:
        raise LogError(
            f"{path} does not match its WAL file {wal.name}: put the matching database file back,"
            " or restore both from a backup"
        )
