"""Feeds the log's entries to the state machine: each once, in order, from its last entry on.

If the log lacks that entry, the newest snapshot in the database replaces the state machine's store.
The log's thread.
"""

import shutil
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from pglog import snapshots
from pglog.batch import EntryBatch, joined
from pglog.entries import EntryMissing, EntryPosition, end, read
from pglog.options import PostgresHooks, Replacement
from pglog.session import DatabaseError, PostgresSession
from raft.interface import Entry, Index, LogError, SnapshotMeta, StateMachine, Term
from raft.shortage import cannot_open_now
from raft.types import SnapshotCancelled

SLICE_BYTES: Final = 8 << 20

APPLY_SECONDS_MAX: Final = 30.0
"""How long the state machine may take to apply what it was handed, or to take a snapshot."""

LOAD_TRIES: Final = 5
"""A newer snapshot may replace one while it is read."""


def is_ahead(session: PostgresSession, missing: EntryPosition) -> bool:
    """Is an entry missing because the log lost it? False if it may only have been truncated."""
    oldest = snapshots.complete_snapshots(session)[: snapshots.KEPT][-1].meta
    if missing.index == oldest.index:
        return missing.term != oldest.term
    return missing.index > oldest.index or missing.term > oldest.term


def check_entries(session: PostgresSession, after: EntryPosition) -> None:
    """Raise `LogError` unless all entries that follow this one can be read."""
    last = end(session).index
    try:
        while batches := read(session, after, last, SLICE_BYTES):
            for batch in batches:
                if batch.entries_after(after.index) and batch.first > after.index + 1:
                    raise LogError(f"entry {batch.first} does not follow {after.index}")
                after = EntryPosition(batch.last, batch.term)
    except EntryMissing:
        raise LogError(f"the log does not have entry {after.index}") from None


class EntryReplay:
    """`position` is the last entry that `machine` was given.

    `on_entries` is called with entries before `machine` gets them, and `on_snapshot` before a
    snapshot replaces some.
    """

    def __init__(
        self,
        machine: StateMachine,
        directory: Path,
        position: EntryPosition,
        lag_bytes: int,
        *,
        on_entries: Callable[[Sequence[Entry]], None],
        on_snapshot: Callable[[], None],
        hooks: PostgresHooks,
    ) -> None:
        """`machine` gets no entries while `lag_bytes` of them wait there."""
        self._machine = machine
        self._file = directory / "snapshot-from-log.tmp"
        self._lag_bytes = lag_bytes
        self._on_entries = on_entries
        self._on_snapshot = on_snapshot
        self._hooks = hooks
        self.position = position

    @property
    def lags(self) -> bool:
        """Is the state machine too far behind to be given more entries?"""
        return self._machine.pending_bytes() >= self._lag_bytes

    def hand_over(self, batch: EntryBatch) -> None:
        """Give the state machine the entries of a batch that it lacks. Raises `LogError`."""
        entries = batch.entries_after(self.position.index)
        if not entries:
            return
        if entries[0].index != self.position.index + 1:
            raise LogError(f"entry {entries[0].index} does not follow {self.position.index}")
        self.position = EntryPosition(entries[-1].index, batch.term)
        self._on_entries(entries)
        self._machine.apply(entries)

    def catch_up(self, session: PostgresSession, up_to: int) -> bool:
        """Apply the log's entries up to an index; False if the state machine lags before that.

        Raises `EntryMissing` if the log lacks the state machine's last entry, even if no others
        follow.
        """
        while not self.lags:
            batches = read(session, self.position, up_to, SLICE_BYTES)
            for batch in batches:
                self.hand_over(batch)
            if not batches:
                return True
        return False

    def load_newest_snapshot(self, session: PostgresSession, *, was_ahead: bool) -> None:
        """Replace the state machine's store by the newest usable snapshot. Raises `LogError`."""
        self.wait_applied()
        try:
            meta, generation = self._accept_newest(session, was_ahead=was_ahead)
        except OSError as error:
            failure = DatabaseError if cannot_open_now(error) else LogError  # the first is retried
            raise failure(f"cannot write {self._file}: {error.strerror or error}") from error
        finally:
            self._file.unlink(missing_ok=True)
        self._on_snapshot()  # not earlier: the snapshot may hold what was sent to the writer since
        self.position = EntryPosition(meta.index, meta.term)
        self._machine.install(generation, meta)
        self.wait_applied()  # until then its applied index may be that of a lost entry

    def _accept_newest(
        self, session: PostgresSession, *, was_ahead: bool
    ) -> tuple[SnapshotMeta, int]:
        """The log begins at the older of the kept snapshots, so that one loses nothing."""
        failures: dict[str, LogError] = {}
        while len(failures) < LOAD_TRIES:
            kept = snapshots.complete_snapshots(session)[: snapshots.KEPT]
            stored = next((each for each in kept if each.id not in failures), None)
            if stored is None:
                break
            self._make_space(stored.bytes, may_discard=not was_ahead)
            try:
                snapshots.load(session, stored, self._file)
                self._hooks.before_replacing(Replacement(self._file, stored.meta.index, was_ahead))
                generation = self._machine.accept(self._file, stored.meta)
            except SnapshotCancelled:
                raise
            except LogError as error:
                failures[stored.id] = error
            else:
                if stored is not kept[0]:
                    self._hooks.on_snapshot_skipped(str(failures[kept[0].id]))
                return stored.meta, generation
        raise next(iter(failures.values()))

    def _make_space(self, wanted_bytes: int, *, may_discard: bool) -> None:
        self._file.unlink(missing_ok=True)
        if refusal := self._disk_space_error(wanted_bytes):
            if may_discard:
                self._hooks.on_no_space()
            raise LogError(refusal)

    def start_log(self, session: PostgresSession) -> bool:
        """Begin the log from the state machine's store; False if the log has begun already.

        Raises `LogError` when the state machine has applied no entry.
        """
        self._file.unlink(missing_ok=True)
        try:
            meta = self._machine.copy(self._file)
            if not meta.index or not meta.term:
                raise LogError(
                    "cannot initialize the log: the state machine has not applied any entry"
                )
            sent = snapshots.send(session, self._file, meta)
        finally:
            self._file.unlink(missing_ok=True)
        self.position = EntryPosition(Index(meta.index), Term(meta.term))
        return snapshots.start_log(session, sent, joined([b""]))

    def _disk_space_error(self, wanted_bytes: int) -> str:
        """Return an error message if the disk has no space for a file of this size."""
        folder = self._file.parent
        free_bytes = shutil.disk_usage(folder).free
        if free_bytes >= wanted_bytes:
            return ""
        return (
            f"not enough disk space for the log's latest snapshot ({1 + (wanted_bytes >> 20)} MiB"
            f" needed in {folder}, {free_bytes >> 20} MiB available): free up space there"
        )

    def wait_applied(self) -> None:
        """Wait until the state machine's applied index equals `position`."""
        deadline = time.monotonic() + APPLY_SECONDS_MAX
        while self._machine.applied_index() != self.position.index:
            if time.monotonic() > deadline:
                raise LogError("timed out waiting for the state machine to apply committed entries")
            time.sleep(0.005)
