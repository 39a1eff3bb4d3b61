"""One connection to kv.db: pragmas, statements, and apsw's errors as kvshim's.

One thread at a time uses a session. apsw runs a statement only as far as its rows are fetched, so
every method here runs its statement to the end, except `iterate`: its caller must fetch all rows or
close the iterator.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import apsw

from kvshim.base.errors import CorruptStore, StatementInterrupted, StorageError, StoreNotOpened
from raft.storage.database import STATEMENTS_CACHED

Row = tuple[Any, ...]

BUSY_TIMEOUT_MS: Final = 10_000
"""How long a statement waits for a lock. Only an outside program can hold a conflicting one."""

CACHE_KEPT_BYTES: Final = 256 << 10
"""`Session.release_pages` leaves a page cache of this size alone."""

READER_LENGTH_MAX: Final = 256 << 20
"""Bytes of one value or one joined chunk on a reading connection. Longer results fail."""

_DEADLINE_STEPS: Final = 500
"""Instructions of SQLite between two looks at a deadline: about 16 keys of a list."""


def carry_on() -> None:
    """The `on_step` of a long job that nobody cancels. Another one may raise `ScanCancelled`."""


def storage_error(error: apsw.Error | UnicodeDecodeError) -> StorageError:
    """The error as a message for the operator."""
    match error:
        case apsw.FullError():
            return StorageError("the disk that holds the store is full")
        # kvshim stores only BLOBs and integers, so text that is not UTF-8 is damage.
        case apsw.CorruptError() | apsw.NotADBError() | UnicodeDecodeError():
            return CorruptStore(f"the store is corrupt: {error}")
        # Apply checks before it inserts, so the tables disagree, as after a lost page write.
        case apsw.ConstraintError():
            return CorruptStore(f"the store is corrupt: {error}")
        case apsw.InterruptError():
            return StatementInterrupted(f"the store cannot be used: {error}")
        case apsw.CantOpenError():
            return StoreNotOpened(f"the store cannot be used: {error}")
        case apsw.BusyError() | apsw.LockedError():
            return StorageError(f"the store is locked by another process: {error}")
        case _:
            return StorageError(f"the store cannot be used: {error}")


class Session:
    """Statements on one connection. Raises `StorageError` for every failure of SQLite."""

    __slots__ = ("_db", "_reopen", "cursor")

    def __init__(
        self,
        db: apsw.Connection,
        reopen: Callable[[], Session] | None = None,
        cursor: apsw.Cursor | None = None,
    ) -> None:
        """`reopen` is for a file that `open_reader` must not open."""
        self._db = db
        self._reopen = reopen
        # Statements that run to their end share a cursor: creating one costs as much as a small
        # statement.
        self.cursor: apsw.Cursor = db.cursor() if cursor is None else cursor

    @property
    def db(self) -> apsw.Connection:
        """The connection itself, for use inside the backend."""
        return self._db

    def run(self, sql: str, parameters: Row = ()) -> None:
        """Run a statement for its effect."""
        try:
            for _ in self.cursor.execute(sql, parameters):
                pass
        except apsw.Error as error:
            raise storage_error(error) from error

    def many(self, sql: str, rows: Iterable[Row]) -> None:
        """Run a statement once for each row of parameters."""
        try:
            for _ in self.cursor.executemany(sql, rows):
                pass
        except apsw.Error as error:
            raise storage_error(error) from error

    def one(self, sql: str, parameters: Row = ()) -> Row | None:
        """The row of a statement that finds at most one, or None."""
        try:
            rows: list[Row] = self.cursor.execute(sql, parameters).fetchall()
        except (apsw.Error, UnicodeDecodeError) as error:
            raise storage_error(error) from error
        return rows[0] if rows else None

    def all(self, sql: str, parameters: Row = ()) -> list[Row]:
        """All rows."""
        try:
            rows: list[Row] = self.cursor.execute(sql, parameters).fetchall()
        except (apsw.Error, UnicodeDecodeError) as error:
            raise storage_error(error) from error
        return rows

    def iterate(self, sql: str, parameters: Row = ()) -> Generator[Row]:
        """Rows, fetched as the caller iterates."""
        try:
            cursor = self._db.execute(sql, parameters)
            try:
                yield from cursor
            finally:
                cursor.close()
        except (apsw.Error, UnicodeDecodeError) as error:
            raise storage_error(error) from error

    def number(self, sql: str) -> int:
        """The result of a statement that computes one integer."""
        return int(self.all(sql)[0][0])

    def all_watched(
        self, sql: str, parameters: Row, on_step: Callable[[], None], steps: int
    ) -> list[Row]:
        """As `all`, with a call of `on_step`, which may raise, every `steps` instructions."""

        def handler() -> bool:
            on_step()
            return False

        self._db.set_progress_handler(handler, steps)
        try:
            return self.all(sql, parameters)
        finally:
            self._db.set_progress_handler(None)

    def pages_read_by(self, sql: str, parameters: Row) -> int:
        """Empty this connection's cache, run a statement, and count the pages that it reads."""
        self._db.release_memory()
        self._db.status(apsw.SQLITE_DBSTATUS_CACHE_MISS, reset=True)
        self.run(sql, parameters)
        return self._db.status(apsw.SQLITE_DBSTATUS_CACHE_MISS)[0]

    def open_another(self) -> Session:
        """A new read-only connection to the same file, with a small cache."""
        try:
            if self._reopen is not None:
                return self._reopen()
            return open_reader(Path(self._db.filename), self._db.open_vfs, CACHE_KEPT_BYTES)
        except (apsw.Error, UnicodeDecodeError) as error:
            raise storage_error(error) from error

    def read_unless[T](self, is_late: Callable[[], bool], read: Callable[[], T]) -> T | None:
        """What `read` returns, or None soon after `is_late` returns True.

        It must not write: only an interrupted SELECT leaves the transaction as it was.
        """
        self._db.set_progress_handler(is_late, _DEADLINE_STEPS)
        try:
            return read()
        except StatementInterrupted:
            return None
        finally:
            self._db.set_progress_handler(None)

    def changes(self) -> int:
        """Rows changed by the last statement."""
        return self._db.changes()

    @contextmanager
    def page_cache_of(self, size: int) -> Iterator[None]:
        """Let the page cache take this many bytes within the block."""
        ((usual,),) = self.all("PRAGMA cache_size")
        self._db.pragma("cache_size", -(size >> 10))
        try:
            yield
        finally:
            self._db.pragma("cache_size", usual)

    def release_pages(self) -> None:
        """Free the unchanged pages of a cache that has grown. The system's cache has them too."""
        if self._db.status(apsw.SQLITE_DBSTATUS_CACHE_USED)[0] > CACHE_KEPT_BYTES:
            self._db.release_memory()

    def close(self) -> None:
        """Close the connection."""
        self._db.close()


def open_connection(path: Path, flags: int, vfs: str | None, page_cache_bytes: int) -> Session:
    """A connection with the pragmas that all of kvshim's have. Raises `apsw.Error`."""
    db = apsw.Connection(str(path), flags=flags, vfs=vfs, statementcachesize=STATEMENTS_CACHED)
    try:
        db.set_busy_timeout(BUSY_TIMEOUT_MS)
        # The checkpointer alone copies frames, also when a connection closes.
        db.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        db.wal_autocheckpoint(0)
        for pragma in (
            # Never OFF on any writer of a durable store: whichever one checkpoints does the fsync.
            "synchronous = NORMAL",
            "fullfsync = ON",
            f"cache_size = -{page_cache_bytes >> 10}",
            "temp_store = MEMORY",
        ):
            db.execute(f"PRAGMA {pragma}").fetchall()
    except BaseException:
        db.close()
        raise
    return Session(db)


def open_reader(path: Path, vfs: str | None, page_cache_bytes: int) -> Session:
    """A read-only connection."""
    session = open_connection(path, apsw.SQLITE_OPEN_READONLY, vfs, page_cache_bytes)
    session.db.limit(apsw.SQLITE_LIMIT_LENGTH, READER_LENGTH_MAX)
    return session


def open_writer(path: Path, vfs: str | None, page_cache_bytes: int) -> Session:
    """A connection that may change an existing database."""
    return open_connection(path, apsw.SQLITE_OPEN_READWRITE, vfs, page_cache_bytes)
