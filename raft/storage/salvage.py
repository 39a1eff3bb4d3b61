"""What is left of a log whose entries are damaged, and how the log restarts with it.

The log restarts after the last entry that the state machine holds, with the intact entries that
follow it. It may have lost entries that the member acknowledged, so it moves to a new term and
awaits a refill (`raft.core.replica.Replica.awaits_refill`). docs/design/log.md has the reasons.

The calling thread owns the connections, and no process runs the log. Errors are `LogError`.
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import apsw

from raft.core.types import NOBODY, UNKNOWN_TERM
from raft.interface import Entry, Index, LogDamaged, Term
from raft.storage import format as form
from raft.storage.database import (
    LogOptions,
    close_quietly,
    connect,
    described,
    has_content,
    opened_read_only,
    transaction,
    truncate_wal,
)
from raft.storage.format import StateRow
from raft.storage.stored_entries import StoredEntries


@dataclass(frozen=True, slots=True)
class Salvage:
    """The state and the entries with which a damaged log restarts."""

    state: StateRow
    entries: Sequence[Entry]
    refill_term: Term

    @property
    def last_index(self) -> Index:
        """The last entry that is kept, here or in the state machine."""
        return Index(self.state.compacted_index + len(self.entries))

    @property
    def last_term(self) -> Term:
        """The term of that entry."""
        return self.entries[-1].term if self.entries else self.state.compacted_term


def find_salvage(
    path: Path, applied: Index, applied_term: Term, options: LogOptions | None = None
) -> Salvage:
    """Read what is intact after the state machine's last entry. Changes nothing."""
    options = options or LogOptions()
    with (
        opened_read_only(path, options) as db,
        closing(StoredEntries(db, path, options)) as stored,
    ):
        state = form.load_state(db, path)
        term = max(state.term, stored.witnessed_term())
        was_rolled_back = form.load_refill_term(db) == UNKNOWN_TERM
        intact = {entry.index: entry for entry in stored.intact() if entry.index >= applied}
        unnamed: dict[tuple[int, Term], Entry] = {}
        if stored.extents is not None and stored.extents.is_behind_witness():
            found = stored.extents.in_all_sectors()
            unnamed = {(entry.index, entry.term): entry for entry in found if entry.index > applied}
            if applied not in intact and applied != state.compacted_index:
                intact = {}  # the rows are old, and a later leader may have replaced these entries
    if applied_term > term or (applied in intact and intact[applied].term != applied_term):
        raise LogDamaged(
            f"{path} is damaged, and does not match entry {applied} that the store has applied"
        )
    entries: list[Entry] = []
    last, last_term = applied, applied_term
    while True:
        entry = intact.get(Index(last + 1))
        if entry is None or entry.term < last_term:
            # Without a row only the same term is known to follow, since one leader wrote both.
            intact, entry = {}, unnamed.get((last + 1, last_term))
        if entry is None:
            break
        entries.append(entry)
        last, last_term = entry.index, entry.term
    restarted = replace(
        state,
        term=Term(term + 1),
        vote=NOBODY,
        commit_index=min(max(state.commit_index, applied), last),
        compacted_index=applied,
        compacted_term=applied_term,
    )
    return Salvage(restarted, entries, UNKNOWN_TERM if was_rolled_back else restarted.term)


def salvage_after_rollback(
    path: Path,
    generation: int,
    applied: Index,
    applied_term: Term,
    options: LogOptions | None = None,
) -> Salvage:
    """Like `find_salvage`, for an old copy of the log beside this generation of the store."""
    with opened_read_only(path, options or LogOptions()) as db:
        state = form.load_state(db, path)
    entries: Sequence[Entry] = ()
    with suppress(LogDamaged):  # the store has entries that replaced those of the old log
        entries = find_salvage(path, applied, applied_term, options).entries
    restarted = replace(
        state,
        generation=generation,
        term=Term(max(state.term, entries[-1].term if entries else applied_term) + 1),
        vote=NOBODY,
        commit_index=applied,
        compacted_index=applied,
        compacted_term=applied_term,
    )
    return Salvage(restarted, entries, UNKNOWN_TERM)


def record_rollback(path: Path, options: LogOptions | None = None) -> None:
    """Record only that the member may not vote, so that newer files can still be put back."""
    options = options or LogOptions()
    has_wal = has_content(Path(f"{path}-wal"))  # it may belong to the newer file
    with _opened(path, options) as (db, stored):
        if form.load_refill_term(db) == UNKNOWN_TERM:
            return
        with transaction(db, path):
            stored.upgrade(form.SECTORS_VERSION)
            db.execute(form.SAVE_REFILL, (UNKNOWN_TERM,))
        if not has_wal:
            truncate_wal(db)


@contextmanager
def _opened(path: Path, options: LogOptions) -> Iterator[tuple[apsw.Connection, StoredEntries]]:
    with described(path), ExitStack() as opened:
        db = connect(path, options)
        opened.callback(close_quietly, db)
        db.execute(form.CONNECTION).fetchall()
        yield db, opened.enter_context(closing(StoredEntries(db, path, options, os.O_RDWR)))


def restart_with(path: Path, salvage: Salvage, options: LogOptions | None = None) -> None:
    """Replace the log in one transaction. The state machine must hold its last entry durably.

    The file gets the newest format: an older binary would not know that the member may not vote.
    """
    options = options or LogOptions()
    state = salvage.state
    with _opened(path, options) as (db, stored):
        with transaction(db, path):
            stored.upgrade(form.FORMAT_VERSION)
            extents = stored.extents
            assert extents is not None
            extents.accept_damage()
            added = extents.write_extent(salvage.entries) if salvage.entries else None
            db.execute(form.DELETE_SUFFIX, (0,))
            extents.seal(Index(0))
            extents.save(state.compacted_index, added)
            db.execute(form.SAVE_STATE, state.row())
            db.execute(form.SAVE_REFILL, (salvage.refill_term,))
        extents.saved(state.term)
        extents.sync()
        truncate_wal(db)
