"""The writing connection: one transaction for each batch, or for several without a read between.

A batch may leave its transaction open. The next batch continues in it, so that pages which both
change are written once and one COMMIT serves all. Readers see no difference: a read on another
connection first commits the open transaction, and the log replays what a crash loses of it. A
batch that fails is rolled back with the transaction, and the batches before it are repeated.

A transaction stays open only while it is small, and never after a batch that closely followed such
a read: where both are frequent, a read finds everything committed. Where they are rare, a short
read borrows this connection instead, and causes no COMMIT.

With a long `--backend-batch-interval` a transaction may be *extended* beyond those limits. Its
COMMIT takes too long for the event loop, which therefore asks `may_write_now` and `may_read_now`.
"""

import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from kvshim.base.errors import StorageError
from kvshim.store.backend import schema
from kvshim.store.backend.gate import Gate
from kvshim.store.backend.options import COMMIT_SECONDS
from kvshim.store.backend.redo_session import RedoSession
from kvshim.store.backend.session import Row, Session

OPEN_ROWS_MAX: Final = 4_000
"""Rows changed in an open transaction. Bounds how long a read waits for its COMMIT."""

OPEN_BYTES_MAX: Final = 1 << 20
"""Growth of the data in an open transaction."""

READ_RECENT_SECONDS: Final = 0.1
"""A batch commits if it is the first after a read on another connection, and follows this soon."""

LOANS_MAX: Final = 8
"""Reads that may borrow the connection between two batches. More are cheaper after a COMMIT."""

EXTENSION_FACTOR: Final = 8
"""An extended transaction may have this many times the rows, bytes and loans."""

_COMMITS_KEPT: Final = 256


class Writer:
    """One thread at a time runs a batch.

    Any thread may call `commit_pending`, outside of a batch.
    """

    def __init__(
        self,
        session: Session,
        gate: Gate,
        on_failure: Callable[[StorageError], None],
    ) -> None:
        self.session = RedoSession(session.db, OPEN_BYTES_MAX)
        self.applied_index = 0
        """The applied index that is committed."""
        self.marks = self.marks_committed = 0
        """How many marks were written (`backend.wal_mark`)."""
        self._gate = gate
        self._on_failure = on_failure
        self.writes_lost: StorageError | None = None
        """Set when writes that reads saw were rolled back. Reads fail from then on."""
        self.has_pending = False
        """True if a batch has left its transaction open."""
        self.pending_since = 0.0
        """When the first batch of that transaction ended, by `time.monotonic`."""
        self.may_extend = False
        """Set by the checkpointer, which watches the disk's space."""
        self.is_extended = False
        self._is_commit_due = False
        """The open transaction is full, or a thread commits it or waits to do so."""
        self._bytes_counted = 0
        """What an extended transaction had added when its pages were last counted."""
        self._pending: list[tuple[str, Row]] = []
        """The statements of the batches that have ended in the open transaction."""
        self._state: Row | None = None
        """The state after them. Its row is written just before the COMMIT."""
        self._read_at: float | None = None
        """When another connection last read, if it has since the previous batch."""
        self._loans = 0
        self._follows_checkpoint = False
        self._sharing_paused = False
        self._checkpoints = self._checkpoints_at_begin = 0
        self._checkpoints_at_commit = -1
        self._rows_before = 0
        self._commits: deque[float] = deque(maxlen=_COMMITS_KEPT)
        self.page_size: int = session.db.pragma("page_size")
        self.pages = 0
        self.free_pages = 0
        self.bytes_in_use = 0
        """Bytes of the database that hold data. Those of an open transaction are estimated."""
        self._measure()

    def begin(self, *, stays_open: bool) -> Session:
        """Begin a batch.

        With `stays_open` it may continue in an open transaction, and leave one open.
        """
        self._gate.enter_write()
        try:
            self.raise_if_writes_lost()
            if self.has_pending and not (stays_open and self.may_write_now):
                self._commit()
                self._gate.committed()
            if not self.has_pending:
                self._checkpoints_at_begin = self._checkpoints
                self.session.run("BEGIN IMMEDIATE")
                self._rows_before = self.session.db.total_changes()
            self.session.bytes_added = self.bytes_in_use - self._bytes_measured
            self.session.statements = [] if stays_open else None
        except BaseException:
            self.rollback()
            raise
        return self.session

    def end(self, state: Row | None) -> None:
        """End a batch. `state` has the columns of `schema.WRITE_STATE`; upkeep changes none."""
        session = self.session
        statements, session.statements = session.statements, None
        try:
            if state is not None and statements is not None and self._may_stay_open():
                self._pending += statements
                self._state = state
                self.bytes_in_use = self._bytes_measured + session.bytes_added
                if not self.has_pending:
                    self.pending_since = time.monotonic()
                self.has_pending = True
                if self.may_extend or self.is_extended:
                    self._extend_if_needed()
            else:
                self._commit(state)
            self._read_at, self._loans, self._follows_checkpoint = None, 0, False
        except BaseException:
            self._undo()
            raise
        finally:
            self._gate.leave_write()

    def rollback(self) -> None:
        """Roll a batch back."""
        try:
            self._undo()
        finally:
            self._gate.leave_write()

    def before_read(self) -> None:
        """Commit, so that another connection sees all batches. Raises `StorageError`."""
        self._read_at = time.monotonic()
        self.commit_pending()

    @property
    def may_write_now(self) -> bool:
        """False if a short batch would run or await the COMMIT of an extended transaction."""
        return not (self.is_extended and self._is_commit_due)

    @property
    def may_read_now(self) -> bool:
        """The same for a short read."""
        return not self.is_extended or (self._has_loans_left and self._gate.is_writer_free)

    @property
    def _has_loans_left(self) -> bool:
        return self._loans < LOANS_MAX * (EXTENSION_FACTOR if self.may_extend else 1)

    def lend(self) -> Session | None:
        """The connection in its open transaction, for one short read; `take_back` must follow.

        None without such a transaction, or if it is in use. Raises `StorageError`.
        """
        if not self._has_loans_left or not self._gate.try_enter_write():
            return None
        if self._state is None:
            self._gate.leave_write()
            return None
        self._loans += 1
        try:
            self.session.run(schema.WRITE_STATE, self._state)
        except BaseException:
            self.take_back(has_failed=True)
            raise
        return self.session

    def take_back(self, *, has_failed: bool) -> None:
        """End a loan. Raises `StorageError`.

        After an error SQLite may refuse to commit the transaction, so it is repeated, as after a
        failed batch. If SQLite has rolled it back, the store fails.
        """
        try:
            if has_failed or not self.session.db.in_transaction:
                self._undo()
        finally:
            self._gate.leave_write()
            if self.writes_lost is not None:
                self._on_failure(self.writes_lost)

    def commit_pending(self) -> None:
        """Commit what batches have left open. Raises `StorageError`.

        Waits only for a batch that uses the open transaction.
        """
        if self.has_pending and self._gate.enter_pending_commit(self._ask_for_commit):
            try:
                self._commit()
            except StorageError as error:
                self._give_up()
                self._on_failure(error)
                raise
            finally:
                self._gate.leave_write()
        self.raise_if_writes_lost()

    def _ask_for_commit(self) -> bool:
        """True if there is something to commit. Batches then cannot extend it any further."""
        if self.has_pending:
            self._is_commit_due = True
        return self.has_pending

    @contextmanager
    def without_sharing(self) -> Iterator[None]:
        """Around a checkpoint: during it, and for one batch after it, each batch commits itself.

        After a checkpoint that copied everything the next COMMIT restarts the WAL and waits for the
        disk. The thread of a batch should do that, and no caller of `commit_pending`.
        """
        self._sharing_paused = True
        try:
            yield
        finally:
            self._checkpoints += 1
            self._follows_checkpoint = True
            self._sharing_paused = False

    @contextmanager
    def for_reading(self) -> Iterator[Session]:
        """The connection between two batches, with everything committed."""
        self.commit_pending()
        self._gate.enter_write()
        try:
            yield self.session
        finally:
            self._gate.leave_write()

    def release_pages(self) -> None:
        """Shrink the page cache, unless a batch is under way. Any thread."""
        if self._gate.try_enter_write():
            try:
                self.session.release_pages()
            finally:
                self._gate.leave_write()

    @property
    def may_sync(self) -> bool:
        """True from the start of a checkpoint until a batch that began after it is committed."""
        return self._sharing_paused or self._checkpoints_at_commit != self._checkpoints

    def commit_seconds(self) -> list[float]:
        """The duration of each COMMIT since the previous call."""
        return [self._commits.popleft() for _ in range(len(self._commits))]

    def _measure(self) -> None:
        ((self.pages,),) = self.session.all("PRAGMA page_count")
        ((self.free_pages,),) = self.session.all("PRAGMA freelist_count")
        self.bytes_in_use = self._bytes_measured

    @property
    def _bytes_measured(self) -> int:
        return (self.pages - self.free_pages) * self.page_size

    def _may_stay_open(self) -> bool:
        if self.is_extended:  # whoever needs the COMMIT runs it, or the next batch when it begins
            return True
        read_at = self._read_at
        if read_at is not None and time.monotonic() - read_at < READ_RECENT_SECONDS:
            return False
        if self._sharing_paused or self._follows_checkpoint:
            return False
        return self.may_extend or self._rows_changed() <= OPEN_ROWS_MAX

    def _rows_changed(self) -> int:
        return self.session.db.total_changes() - self._rows_before

    def _extend_if_needed(self) -> None:
        """After a batch that stays open: extend the transaction, or note that it is full."""
        # Counting the pages corrects the estimate, and leaves the next batch space below its limit.
        if self.session.bytes_added > OPEN_BYTES_MAX // 2:
            self._bytes_counted += self.session.bytes_added
            self._measure()
        rows = self._rows_changed()
        is_old = time.monotonic() - self.pending_since > COMMIT_SECONDS
        if is_old or rows > OPEN_ROWS_MAX or self._bytes_counted > 0:
            self.is_extended = True
        if (
            rows > EXTENSION_FACTOR * OPEN_ROWS_MAX
            or self._bytes_counted > EXTENSION_FACTOR * OPEN_BYTES_MAX
        ):
            self._is_commit_due = True

    def _commit(self, state: Row | None = None) -> None:
        """Commit, with this state or else that of the batches which have ended."""
        began = time.perf_counter()
        self._is_commit_due = True
        state = state or self._state
        if state is not None:
            self.session.run(schema.WRITE_STATE, state)
        self._measure()
        self.session.run("COMMIT")
        if state is not None:
            self.applied_index = state[2]
            self._checkpoints_at_commit = self._checkpoints_at_begin
        self.marks_committed = self.marks
        self._forget_pending()
        self._commits.append(time.perf_counter() - began)

    def _forget_pending(self) -> None:
        self._pending, self._state, self._bytes_counted = [], None, 0
        self.has_pending = False  # Other threads may read as soon as they see this.
        self.is_extended = self._is_commit_due = False

    def _undo(self) -> None:
        """Return to where the batch began.

        On a full disk SQLite has rolled back by itself, and nothing is repeated.
        """
        session = self.session
        session.statements = None
        if not self.has_pending or not session.db.in_transaction:
            self._give_up()
            return
        try:
            session.run("ROLLBACK")
            session.run("BEGIN IMMEDIATE")
            for sql, parameters in self._pending:
                session.run(sql, parameters)
        except BaseException:
            self._give_up()
            raise

    def _give_up(self) -> None:
        """Roll the whole transaction back."""
        if self.has_pending:
            self.writes_lost = StorageError(
                "the store lost recent writes: restart the node to replay them from the log"
            )
        self._forget_pending()
        if self.session.db.in_transaction:
            self.session.run("ROLLBACK")

    def raise_if_writes_lost(self) -> None:
        """Raise `StorageError` if writes that reads saw were rolled back."""
        if self.writes_lost is not None:
            raise self.writes_lost
