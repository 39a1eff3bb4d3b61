"""One member's log and hard state, stored in `raft.db` and `raft.db-entries`.

`LogStorage` belongs to one thread at a time. Once the log runs, only the raft thread uses the
files; the core, which reads it as its `LogView`, may use what is in memory on the event loop too.
Every method that changes something is atomic, and returns when that survives a power cut. Only a
commit index and a compaction may be deferred (see `write`). The caller makes sure that only one
process has the files. Errors are `LogError`.
After an error the object must not be used, because a failed fsync must never be repeated.
"""

import os
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Final, Self

import apsw

from raft.core.ready import Ready
from raft.core.types import Compacted, HardState
from raft.history import Fork
from raft.interface import Entry, Index, LogDamaged, LogError, MemberId, Term
from raft.shortage import cannot_open_now
from raft.storage import format as form
from raft.storage.database import (
    LogOptions,
    check_format,
    close_quietly,
    connect,
    create,
    described,
    has_content,
    passive_checkpoint,
    transaction,
    truncate_wal,
)
from raft.storage.entry_index import EntryIndex
from raft.storage.entry_layout import LogEnd
from raft.storage.format import StateRow
from raft.storage.log_write import LogWrite, merged
from raft.storage.stored_entries import StoredEntries

__all__ = ["HardState", "LogStorage"]

_TRANSACTION_BYTES: Final = 2 * (form.PAGE_SIZE + 24)
"""What a transaction writes to the WAL besides entries."""


class LogStorage:
    """The entries first_index..last_index, and the state row. Create it with `open`."""

    def __init__(self, path: Path, options: LogOptions, db: apsw.Connection) -> None:
        self._path = path
        self._options = options
        self._db = db
        self.on_write: Callable[[float], None] = lambda _: None
        """Gets the seconds of every `write` that waits for the disk."""
        self.written_bytes = 0
        """Bytes of entries written since the file was opened."""
        self.end = LogEnd.WHOLE
        """What followed the last entry when the file was opened."""
        self.refill_term = form.load_refill_term(db)
        """See `raft.core.types.StartState`."""
        self.fork: Fork | None = None
        """See `raft.core.types.StartState`."""
        self._saved_fork: Fork | None = None
        self._saved = form.load_state(db, path)
        self._state = self._saved  # its truncation point may be ahead of the file; see `write`
        self._commit = self._saved.commit_index  # may be ahead of both
        self._index = EntryIndex(self._state.compacted_index, self._state.compacted_term)
        self._wal_bytes = 0
        self._stored = StoredEntries(db, path, options, os.O_RDWR)

    @classmethod
    def open(cls, path: Path, options: LogOptions | None = None) -> Self:
        """Open or create the log and check all of it. On `LogError` the files are unchanged.

        All entries survive a power cut then, also those that an earlier process wrote before it was
        killed in its fsync. So a member may at once tell others that it holds these entries.
        """
        options = options or LogOptions()
        with ExitStack() as on_error, described(path):
            db = connect(path, options)
            on_error.callback(close_quietly, db)
            version = check_format(db, path)
            if version == 0:
                create(db, path)
            db.execute(form.CONNECTION).fetchall()
            with db:  # rolls the upgrade back if the log is damaged
                if 0 < version < form.TABLE_VERSION:
                    db.execute(form.UPGRADE).fetchall()
                storage = cls(path, options, db)
                on_error.callback(storage.abandon)
                storage._scan()
            # A long read may have let the WAL grow; the file shrinks when the WAL starts over.
            db.pragma("journal_size_limit", 2 * options.wal_bytes_max)
            storage._sync_inherited()
            on_error.pop_all()
        return storage

    @property
    def path(self) -> Path:
        """The file's path."""
        return self._path

    @property
    def options(self) -> LogOptions:
        """The options that the file was opened with."""
        return self._options

    @property
    def cluster_id(self) -> int:
        """The cluster that the log belongs to; 0 before `set_identity` or `bootstrap`."""
        return self._state.cluster_id

    @property
    def member_id(self) -> int:
        """The member that the log belongs to; 0 before `set_identity` or `bootstrap`."""
        return self._state.member_id

    @property
    def generation(self) -> int:
        """The current generation of the state machine's file."""
        return self._state.generation

    @property
    def hard_state(self) -> HardState:
        """The newest hard state; the commit index on disk may be lower, see `write`."""
        return HardState(self._state.term, self._state.vote, self._commit)

    @property
    def first_index(self) -> Index:
        """The index of the oldest entry that was not compacted; last_index + 1 if there is none."""
        return Index(self._state.compacted_index + 1)

    @property
    def last_index(self) -> Index:
        """The index of the newest entry; the last compacted index when there is none."""
        return self._index.last_index

    @property
    def last_term(self) -> Term:
        """The term of the newest entry."""
        return self._index.last_term

    @property
    def awaits_refill(self) -> bool:
        """Has the log lost entries, and has no leader refilled it yet?"""
        return self._index.last_term < self.refill_term

    @property
    def entries_bytes(self) -> int:
        """Bytes of the commands in all entries that were not compacted."""
        return self._index.total

    @property
    def wal_bytes(self) -> int:
        """An upper estimate of the bytes written to the WAL since it was last copied completely."""
        return self._wal_bytes

    def set_identity(self, cluster_id: int, member_id: int) -> None:
        """Set cluster and member once. Raises `LogError` when the log belongs to another member."""
        if not self._check_identity(cluster_id, member_id):
            self._save(replace(self._current_state, cluster_id=cluster_id, member_id=member_id))

    def bootstrap(
        self,
        cluster_id: int,
        member_id: int,
        *,
        compacted_index: Index,
        compacted_term: Term,
        term: Term,
    ) -> None:
        """Start a new cluster's log after `compacted_index`; the store holds all entries up to it.

        Every member of a new cluster starts with the same truncation point. Raises `LogError`, and
        changes nothing, when the log belongs to another member or is not empty.
        """
        self._check_identity(cluster_id, member_id)
        if self.last_index > 0 or self._state.term > 0:
            raise LogError(
                f"{self._path} already contains a raft log: a new cluster requires an empty one"
            )
        state = replace(
            self._state,
            cluster_id=cluster_id,
            member_id=member_id,
            term=term,
            commit_index=compacted_index,
            compacted_index=compacted_index,
            compacted_term=compacted_term,
        )
        self._restart(state)

    def forget_bootstrap(self) -> None:
        """Undo `bootstrap`. Only for a log that never ran."""
        self._restart(StateRow())

    def start_new_cluster(self, cluster_id: int, *, generation: int) -> None:
        """Turn this log into that of a new cluster, in one transaction and in a new term.

        This is for the recovery from a lost majority. All entries count as committed, and
        `generation` of the state machine's file must hold them durably. The log restarts empty
        after them.
        """
        last, self.fork = self.last_index, None
        state = replace(
            self._current_state,
            cluster_id=cluster_id,
            generation=generation,
            term=Term(self._state.term + 1),
            vote=MemberId(0),
            commit_index=last,
            compacted_index=last,
            compacted_term=self.last_term,
        )
        self._restart(state)

    def upgrade(self, version: int = form.FORMAT_VERSION) -> None:
        """Raise the format to `version`, 3 or higher. Older binaries refuse the log then.

        After an error whose cause is `cannot_open_now`, nothing has changed and the log is usable.
        """
        if self._stored.version < version:
            with transaction(self._db, self._path):
                try:
                    self._stored.upgrade(version)
                except LogError as error:
                    if cannot_open_now(error.__cause__):
                        self._db.execute("ROLLBACK")
                    raise
            if version >= form.SECTORS_VERSION:
                with described(self._path):
                    truncate_wal(self._db)  # WAL damage must not lose the witness's row

    def set_generation(self, generation: int) -> None:
        """Make `generation` the current one of the state machine's file."""
        self._save(replace(self._current_state, generation=generation))

    def save_hard_state(self, hard_state: HardState) -> None:
        """Write term, vote and commit index."""
        term, vote, commit = hard_state.term, hard_state.vote, hard_state.commit
        self._save(replace(self._state, term=term, vote=vote, commit_index=commit))

    def write(
        self,
        readies: Sequence[Ready],
        *,
        compact_through: Index | None = None,
        generation: int | None = None,
    ) -> None:
        """Write what these Readies contain, all or nothing.

        The Readies must be in the order of their numbers. Entries replace everything from the first
        one's index on (paper 5.3). A snapshot empties the log, which restarts after it, and makes
        `generation` the current one of the state machine's file; `generation` is given only with a
        snapshot, and `compact_through` only without. It removes the entries up to that index.

        A commit index that moved (`must_sync` is False) causes no write, so that a batch of
        ordinary entries stays one frame; nor does a compaction, after `upgrade`. They are written
        with the next term, vote, snapshot, change of members or extent, or by `close`. If a crash
        loses the commit index, the member learns it again from the leader. A change of members is
        never written without it (`raft.core.membership`).

        Raises `ValueError` when the Readies do not fit the log.
        """
        self.fork = readies[-1].fork
        self._write(merged(readies), compact_through, generation)

    def append(
        self,
        entries: Sequence[Entry],
        *,
        hard_state: HardState | None = None,
        compact_through: Index | None = None,
    ) -> None:
        """Like `write`, for entries that come from no Ready."""
        self._write(LogWrite(None, list(entries), hard_state), compact_through, None)

    def compact(self, index: Index) -> None:
        """Remove all entries up to `index`, which the state machine must hold durably."""
        self._save(self._compacted_state(self._current_state, index))
        self._index.compact(index)

    def save_commit(self) -> None:
        """Make the commit index durable, which otherwise follows with the next change of state."""
        if self._commit != self._saved.commit_index:
            self._save(self._current_state)

    def is_long(self, entries_kept: int, bytes_kept: int, slice_max: int) -> bool:
        """Does the log exceed a limit by a whole slice of entries, or by an eighth of the bytes?"""
        return self._index.is_long(entries_kept, bytes_kept, slice_max)

    def compactable(
        self, durable: Index, entries_kept: int, bytes_kept: int, slice_max: int
    ) -> Index:
        """Return the last index of the next slice to compact; `first_index - 1` if there is none.

        Entries after `durable` stay, and so do the newest ones within both `entries_kept` and
        `bytes_kept`. Truncation waits until the log is long (`is_long`), so that most appends do
        not touch the front of the table.
        """
        compacted = self._state.compacted_index
        if not self.is_long(entries_kept, bytes_kept, slice_max):
            return compacted
        count_max = min(slice_max, durable - compacted)
        return Index(compacted + self._index.beyond(entries_kept, bytes_kept, count_max))

    def term_at(self, index: Index) -> Term:
        """Return the term of an entry in the log, or of the last compacted one.

        Raises `Compacted` for earlier ones.
        """
        if index < self._state.compacted_index:
            raise Compacted(f"entry {index} was compacted")
        if index > self.last_index:
            raise LogDamaged(f"{self._path} has no entry {index}")
        return self._index.term_at(index)

    def entries(self, first: Index, last: Index, bytes_max: int) -> list[Entry]:
        """Return the entries first..last: at most `bytes_max`, but at least one entry.

        Raises `Compacted` when the first was compacted.
        """
        if first <= self._state.compacted_index:
            raise Compacted(f"entry {first} was compacted")
        found: list[Entry] = []
        size = 0
        with described(self._path):
            for entry in self._stored.read(first, last):
                size += len(entry.data)
                if found and size > bytes_max:
                    break
                found.append(entry)
        return found

    def checkpoint(self) -> bool:
        """Copy the WAL into the file; True when all was copied, so that the WAL starts over."""
        with described(self._path):
            complete = passive_checkpoint(self._db)
        if complete:
            self._wal_bytes = 0
        return complete

    def close(self) -> None:
        """Close the files, and leave no WAL behind. Not needed for durability."""
        if self._stored.extents is not None and self._stored.extents.is_appending:
            self._transact(self._current_state, (), self.last_index)  # its end is certain then
        elif self._current_state != self._saved:
            self._save(self._current_state)
        self._stored.close()
        with described(self._path):
            truncate_wal(self._db)
            self._db.close()

    def abandon(self) -> None:
        """Close after an error, without writing."""
        self._stored.close()
        close_quietly(self._db)

    def _sync_inherited(self) -> None:
        """Make an earlier process's writes durable, also those whose fsync failed.

        So the WAL is copied, and starts over. If a read prevents that, the fsync of a write covers
        the whole WAL.
        """
        if self._stored.extents is not None:
            self._stored.extents.sync_last_frame()
        if has_content(Path(f"{self._path}-wal")):
            self.checkpoint()
            self._save(self._state)

    def _scan(self) -> None:
        """Read every entry, and check its checksum, index and term."""
        self.end = self._stored.check_end()
        for entry in self._stored.read(self.first_index):
            index, term = self.last_index + 1, self.last_term
            if entry.index != index:
                raise LogDamaged(
                    f"{self._path} has entry {entry.index} where entry {index} was expected"
                )
            if entry.term < term:
                raise LogDamaged(
                    f"{self._path} has a term that decreases from {term} to {entry.term} at entry"
                    f" {index}"
                )
            self._index.append(entry)
        self.fork = self._saved_fork = form.load_fork(self._db, self.cluster_id, self.last_index)

    @property
    def _current_state(self) -> StateRow:
        """The state row with the newest commit index, which the file may lack."""
        if self._commit == self._state.commit_index:
            return self._state
        return replace(self._state, commit_index=self._commit)

    def _check_identity(self, cluster_id: int, member_id: int) -> bool:
        """Raise `LogError` when the log belongs to another member; False when it has no owner."""
        known = (self.cluster_id, self.member_id)
        if known == (0, 0):
            return False
        if known != (cluster_id, member_id):
            raise LogError(
                f"{self._path} belongs to member {known[1]:x} of cluster {known[0]:x},"
                f" not to member {member_id:x} of cluster {cluster_id:x}:"
                " choose another data directory"
            )
        return True

    def _write(
        self, batch: LogWrite, compact_through: Index | None, generation: int | None
    ) -> None:
        entries, snapshot = batch.entries, batch.snapshot
        if (snapshot is None) is not (generation is None):
            raise ValueError("a snapshot and its generation must be given together")
        if snapshot is not None and compact_through is not None:
            raise ValueError("cannot write a snapshot and a truncation together")
        commit = self._commit if batch.hard_state is None else batch.hard_state.commit
        state = self._state_after(batch, generation)
        saves = (
            state is not self._state or batch.changes_members or self.fork is not self._saved_fork
        )
        if batch.refill_term is not None:
            self.upgrade(form.SECTORS_VERSION)
            self.refill_term, saves = batch.refill_term, True
        if compact_through is not None:
            state = self._compacted_state(state, compact_through, entries)
        if saves or entries:
            began = time.perf_counter()
            if snapshot is not None:
                commit = max(commit, snapshot.index)
                self._restart(replace(state, commit_index=commit), entries)
            elif saves or not self._append(entries, state):
                self._save(replace(state, commit_index=commit), entries)
            self.on_write(time.perf_counter() - began)
        self._state, self._commit = state, commit
        if entries:
            self._index.truncate(Index(entries[0].index - 1))
        for entry in entries:
            self._index.append(entry)
            self.written_bytes += len(entry.data)
        if compact_through is not None:
            self._index.compact(state.compacted_index)

    def _state_after(self, batch: LogWrite, generation: int | None) -> StateRow:
        """Return the state with the batch's term, vote and snapshot; else the same object."""
        state = self._state
        hard, snapshot, entries = batch.hard_state, batch.snapshot, batch.entries
        if hard is not None and (hard.term != state.term or hard.vote != state.vote):
            state = replace(state, term=hard.term, vote=hard.vote)
        if snapshot is not None and generation is not None:
            compacted_index, compacted_term = snapshot.index, snapshot.term
            state = replace(
                state,
                generation=generation,
                compacted_index=compacted_index,
                compacted_term=compacted_term,
            )
        if entries:
            last = self.last_index if snapshot is None else snapshot.index
            if not state.compacted_index < entries[0].index <= last + 1:
                raise ValueError(f"entry {entries[0].index} does not follow {last}")
        return state

    def _append(self, entries: Sequence[Entry], state: StateRow) -> bool:
        """Add entries at the end and leave the state row as it is; False if that is impossible."""
        if entries[0].index <= self.last_index:
            return False
        if self._stored.extents is not None:
            return self._stored.extents.append(entries)
        if state.compacted_index != self._saved.compacted_index:
            return False
        with transaction(self._db, self._path):
            self._wal_bytes += self._stored.insert(entries)
        self._wal_bytes += _TRANSACTION_BYTES
        return True

    def _restart(self, state: StateRow, entries: Sequence[Entry] = ()) -> None:
        """Replace the whole log by `entries`, after the truncation point of `state`."""
        self._transact(state, entries, Index(0))
        self._index = EntryIndex(state.compacted_index, state.compacted_term)

    def _save(self, state: StateRow, entries: Sequence[Entry] = ()) -> None:
        """Write the state row, and entries that replace all from the first one's index on."""
        if entries:
            self._transact(state, entries, Index(entries[0].index - 1))
        else:  # a new term seals the open extent: a row never names entries of a later term
            self._transact(state, (), None if state.term == self._saved.term else self.last_index)

    def _transact(self, state: StateRow, entries: Sequence[Entry], last_kept: Index | None) -> None:
        """In one transaction: remove entries after `last_kept`, add these, save the state."""
        db, extents = self._db, self._stored.extents
        added = extents.write_extent(entries) if extents is not None and entries else None
        with transaction(db, self._path):
            if last_kept is not None:
                db.execute(form.DELETE_SUFFIX, (last_kept,))
            if extents is None:
                self._wal_bytes += self._stored.insert(entries)
            else:
                if last_kept is not None:
                    extents.seal(last_kept)
                extents.save(state.compacted_index, added)
            if state.compacted_index != self._saved.compacted_index:
                db.execute(form.DELETE_PREFIX, (state.compacted_index,))
                self._wal_bytes += 32 * db.changes()
            if self.refill_term and state.cluster_id != self._saved.cluster_id:
                db.execute(form.DELETE_REFILL)  # a refill applies to the old cluster only
                self.refill_term = Term(0)
            elif self.awaits_refill:
                db.execute(form.SAVE_REFILL, (self.refill_term,))
            if self.fork is not self._saved_fork:
                form.save_fork(db, state.cluster_id, self.fork)
                self._saved_fork = self.fork
            db.execute(form.SAVE_STATE, state.row())
        if extents is not None:
            extents.saved(state.term)
            if entries or last_kept == 0:
                extents.sync()
        self._wal_bytes += _TRANSACTION_BYTES
        self._saved = self._state = state
        self._commit = state.commit_index

    def _compacted_state(
        self, state: StateRow, index: Index, entries: Sequence[Entry] = ()
    ) -> StateRow:
        """Return `state` truncated up to `index`, which may be one of the `entries` to write."""
        last = entries[-1].index if entries else self.last_index
        if not state.compacted_index <= index <= last:
            raise ValueError(f"cannot truncate the log up to {index}")
        if index == state.compacted_index:
            return state
        if entries and index >= entries[0].index:
            term = entries[index - entries[0].index].term
        else:
            term = self.term_at(index)
        return replace(state, compacted_index=index, compacted_term=term)
