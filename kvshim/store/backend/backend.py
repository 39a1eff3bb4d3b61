"""kv.db opened for use: one writing connection, pooled readers, a checkpointer, its sizes.

This module knows transactions and files. Keys and revisions belong to `store.mvcc`. Any thread; the
writing connection belongs to the one that has the gate's write claim (docs/dev/threads.md).
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import apsw

from kvshim.base.errors import StartupError, StorageError, StoreNotOpened
from kvshim.store.backend.checkpointer import Checkpointer
from kvshim.store.backend.copying import copy_live_database
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.gate import Gate
from kvshim.store.backend.hooks import NO_HOOKS, StoreHooks
from kvshim.store.backend.opening import open_or_create
from kvshim.store.backend.options import COMMIT_SECONDS, BackendOptions
from kvshim.store.backend.readers import ReaderPool, ShortReaders
from kvshim.store.backend.redo_session import RedoSession
from kvshim.store.backend.session import Session, carry_on, open_reader, open_writer, storage_error
from kvshim.store.backend.sqlite_file import descriptor_of, is_replaced
from kvshim.store.backend.value_prefetch import ValuePrefetch
from kvshim.store.backend.wal_mark import renew
from kvshim.store.backend.writer import Writer

__all__ = ["Backend", "BackendOptions", "Sizes"]


SHORT_READERS: Final = 2
"""One for the snapshot that clients' reads share, and one for a read of the node meanwhile."""

EXTENDED_CACHE_BYTES: Final = 12 << 20


@dataclass(frozen=True, slots=True)
class Sizes:
    """Bytes of kv.db, of it in use, free inside it, and of its WAL file."""

    db_bytes: int
    db_bytes_in_use: int
    free_bytes: int
    wal_bytes: int


class Backend:
    """One kv.db with its connections and its checkpointer."""

    def __init__(self, path: Path, options: BackendOptions, writer: Session) -> None:
        self.path = path
        self.options = options
        self.gate = Gate()
        self._writer = Writer(writer, self.gate, self._failed)
        self.failure: StorageError | None = None
        self._hooks = NO_HOOKS
        self._wal_path = path.with_name(path.name + "-wal")
        self._descriptor = descriptor_of(writer.db)
        self._readers = ReaderPool(self._open_reader, options.reader_connections)
        self._short_readers = ShortReaders(self._open_reader)
        self.value_prefetch = ValuePrefetch(writer)
        if not options.has_journal:  # leaving WAL mode takes the only connection
            writer.run("PRAGMA synchronous = OFF; PRAGMA journal_mode = OFF")
        checkpoint_session = open_writer(path, options.vfs, options.page_cache_bytes)
        self._checkpoint_session = checkpoint_session
        if not options.is_durable:
            for session in (writer, checkpoint_session):
                session.run("PRAGMA synchronous = OFF")
        self.checkpointer = Checkpointer(
            checkpoint_session, self.gate, options, self._writer, self._failed
        )
        writer.db.pragma("journal_size_limit", options.wal_bytes_max)
        if options.has_long_interval:  # or changed pages would go to the WAL before their COMMIT
            writer.db.pragma("cache_size", -(EXTENDED_CACHE_BYTES >> 10))
        writer.db.set_wal_hook(self._on_commit)

    @classmethod
    def open(cls, path: Path, options: BackendOptions | None = None) -> Backend:
        """Open or create the database. Raises `StartupError` and leaves the data unchanged."""
        options = options if options is not None else BackendOptions()
        writer = open_or_create(path, options)
        try:
            return cls(path, options, writer)
        except apsw.Error as error:
            writer.close()
            cause = storage_error(error)
            raise StartupError(f"cannot open {path}: {cause}") from cause
        except StorageError as error:
            writer.close()
            raise StartupError(f"cannot open {path}: {error}") from error

    def open_readers(self) -> None:
        """Open enough connections that reads succeed while no file can be opened.

        Call it before other threads read. Raises `StorageError`, and may then be repeated.
        """
        self._readers.keep_one()
        self._short_readers.fill(SHORT_READERS)

    def start(self, applied_index: int, on_tick: Callable[[], None]) -> None:
        """Make the stored data durable and start checkpointing. The store calls this once.

        The checkpoint thread calls `on_tick` at least every `checkpoint_seconds`.
        """
        self._writer.applied_index = applied_index
        if self.options.is_durable:  # ext4 writes a file that was truncated when it is next closed
            self.checkpointer.truncate()
        self.checkpointer.start(on_tick)

    def close(self) -> None:
        """Stop the checkpointer, copy the WAL, close every connection."""
        self.checkpointer.stop()
        self._readers.close()
        self._short_readers.close()
        try:
            if self.failure is None and self._writer.writes_lost is None:
                self.checkpointer.truncate()
        finally:
            self._checkpoint_session.close()
            self.writer.close()

    def set_hooks(self, hooks: StoreHooks) -> None:
        """Report failures and checkpoints to these hooks. The store calls this."""
        self._hooks = hooks
        self.checkpointer.set_hooks(hooks)

    def discard(self) -> None:
        """Close a database that another one has replaced, and remove its files."""
        self.checkpointer.stop()
        self._readers.close()
        self._short_readers.close()
        self._checkpoint_session.close()
        self.writer.close()
        with suppress(OSError):  # The next start tries again.
            remove_database(self.path)

    def copy[T](
        self, path: Path, inside: Callable[[Session], T], on_step: Callable[[], None] = carry_on
    ) -> T:
        """Write the database as of one moment to a new file, which is not synced. Any thread.

        `inside` reads additional data as of the same moment. Raises `StorageError`, also if the
        disk has no space for the copy, and what `on_step` raises.
        """
        self._writer.before_read()
        try:
            with self.long_read() as session:
                return copy_live_database(session, path, self.options.vfs, inside, on_step)
        except apsw.Error as error:
            raise storage_error(error) from error
        except OSError as error:
            raise StorageError(f"cannot write {path}: {error.strerror or error}") from error

    @contextmanager
    def long_read(self) -> Iterator[Session]:
        """A new connection, which has no page cached, and which no write waits for. Any thread."""
        session = self._open_reader()
        ticket = self.gate.enter_copy()
        try:
            yield session
        finally:
            session.close()
            self.gate.leave_copy(ticket)
            self.checkpointer.wake()

    # --- transactions ------------------------------------------------------------------------

    def before_read(self) -> None:
        """Commit, so that the read which follows sees all batches. Raises `StorageError`."""
        self._writer.before_read()

    def begin_read(self) -> tuple[Session, int]:
        """A pooled connection inside a transaction. Its first statement takes the snapshot."""
        self._writer.raise_if_writes_lost()
        session = self._readers.acquire()
        ticket = self.gate.enter_read()
        try:
            session.run("BEGIN")
        except BaseException:
            self.gate.leave_read(ticket)
            self._readers.discard(session)
            raise
        return session, ticket

    def end_read(self, session: Session, ticket: int) -> None:
        """End a transaction that `begin_read` began."""
        try:
            session.run("COMMIT")
        except BaseException:
            self._readers.discard(session)
            raise
        else:
            self._readers.release(session)
        finally:
            self.gate.leave_read(ticket)

    def begin_short_read(self) -> Session:
        """A connection for reads of microseconds on the event loop, without waiting.

        Neither the reader pool nor a checkpoint delays it. The gate does not count these reads: a
        checkpoint that meets one retries a moment later.
        """
        self._writer.raise_if_writes_lost()
        session = self._short_readers.acquire()
        try:
            session.run("BEGIN")
        except BaseException:
            session.close()
            raise
        return session

    def end_short_read(self, session: Session) -> None:
        """End a transaction that `begin_short_read` began."""
        try:
            session.run("COMMIT")
        except BaseException:
            session.close()
            raise
        self._short_readers.release(session)

    def borrow_writer(self) -> Session | None:
        """The writing connection in its open transaction, if it is free for a short read."""
        return self._writer.lend()

    def return_writer(self, *, has_failed: bool) -> None:
        """End the read for which `borrow_writer` gave a connection."""
        self._writer.take_back(has_failed=has_failed)

    @property
    def writer(self) -> RedoSession:
        """The writing connection."""
        return self._writer.session

    @property
    def may_write_now(self) -> bool:
        """True while neither a checkpoint nor a long COMMIT needs the writer to wait."""
        has_space = self.checkpointer.wal_has_space()
        return has_space and not self.gate.blocks_writes and self._writer.may_write_now

    @property
    def may_read_now(self) -> bool:
        """True if a short read would neither run nor await a long COMMIT."""
        return self._writer.may_read_now

    @property
    def has_long_commit(self) -> bool:
        """True if the event loop must leave `commit_pending` to another thread."""
        return self._writer.is_extended

    @property
    def commit_delay_seconds(self) -> float:
        """How long a transaction may stay open at present."""
        return self.options.commit_seconds if self._writer.may_extend else COMMIT_SECONDS

    @property
    def may_sync(self) -> bool:
        """True if a batch may have to restart the WAL, which waits for the disk."""
        return self._writer.may_sync

    def begin_write(self, *, stays_open: bool = False) -> Session:
        """The writing connection in a transaction. Waits for a checkpoint that needs a pause.

        With `stays_open` the batch is short, and may share its transaction with other short
        batches.
        """
        if self.failure is not None:
            raise self.failure
        self.checkpointer.wait_for_wal_space()
        session = self._writer.begin(stays_open=stays_open)
        if self._writer.marks == self.checkpointer.marks_copied:
            self._mark(session)
        return session

    def _mark(self, session: Session) -> None:
        """Write a new WAL mark, because a checkpoint has copied the previous one."""
        try:
            renew(session)
        except BaseException:
            self.rollback()
            raise
        self._writer.marks += 1

    def commit(
        self, revision: int, compact_revision: int, applied_index: int, applied_term: int
    ) -> None:
        """End the batch: from here on every read sees this state."""
        self._writer.end((revision, compact_revision, applied_index, applied_term))

    @contextmanager
    def upkeep(self) -> Iterator[Session]:
        """The writing connection in a transaction of its own, which applies no log entry."""
        session = self.begin_write()
        try:
            yield session
        except BaseException:
            self.rollback()
            raise
        self._writer.end(None)

    def rollback(self) -> None:
        """Roll the batch back."""
        self._writer.rollback()

    @property
    def has_pending(self) -> bool:
        """True if a batch has left its transaction open."""
        return self._writer.has_pending

    @property
    def pending_since(self) -> float:
        """When the first batch of the open transaction ended, by `time.monotonic`."""
        return self._writer.pending_since

    def commit_pending(self) -> None:
        """Commit what batches have left open."""
        self._writer.commit_pending()

    def writer_for_reading(self) -> AbstractContextManager[Session]:
        """The writing connection between two batches. No other thread uses it meanwhile."""
        return self._writer.for_reading()

    def commit_seconds(self) -> list[float]:
        """The duration of each COMMIT since the previous call."""
        return self._writer.commit_seconds()

    # --- space -------------------------------------------------------------------------------

    @property
    def bytes_in_use(self) -> int:
        """Bytes of kv.db that hold data, as of the last batch. Costs no system call."""
        return self._writer.bytes_in_use

    def sizes(self) -> Sizes:
        """The sizes as of the last batch; those of an open transaction are estimated."""
        try:
            wal_bytes = self._wal_path.stat().st_size
        except FileNotFoundError:
            wal_bytes = 0
        in_use = self._writer.bytes_in_use
        total = max(in_use, self._writer.pages * self._writer.page_size)
        return Sizes(total, in_use, total - in_use, wal_bytes)

    def release_memory(self) -> None:
        """Shrink the page caches of the connections that are not in use. Event loop."""
        self._writer.release_pages()
        self._readers.release_pages()
        self._short_readers.release_pages()

    # --- durability --------------------------------------------------------------------------

    def durable_index(self) -> int:
        """The applied index that survives a power cut."""
        return self.checkpointer.durable_index

    def pinned_seconds(self) -> float:
        """Seconds for which an outside reader has kept the WAL from being reset; 0 without one."""
        return self.checkpointer.pinned_seconds()

    def _open_reader(self) -> Session:
        if self._descriptor is not None and is_replaced(self._descriptor, self.path):
            raise StoreNotOpened(f"{self.path} was replaced while it is in use")
        try:
            return open_reader(self.path, self.options.vfs, self.options.page_cache_bytes)
        except (apsw.Error, UnicodeDecodeError) as error:
            raise storage_error(error) from error

    def _on_commit(self, _db: apsw.Connection, _name: str, wal_frames: int) -> int:
        self.checkpointer.committed(wal_frames)
        return apsw.SQLITE_OK

    def _failed(self, error: StorageError) -> None:
        self.failure = error
        self._hooks.on_failure(error)
