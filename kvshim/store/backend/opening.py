"""Opens kv.db: creates it, or checks that it is kvshim's, complete and not newer than this binary.

An existing file is first checked through a read-only connection that copies nothing back, so that a
refused file stays unchanged. The thread that starts the node uses this module.
"""

import errno
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final

import apsw

from kvshim.base.errors import CorruptStore, StartupError, StorageError, UnusableStore
from kvshim.base.version import FORMAT_VERSION
from kvshim.store.backend import schema
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.session import (
    Session,
    open_connection,
    open_reader,
    open_writer,
    storage_error,
)
from kvshim.store.backend.untouched import UntouchedFile
from kvshim.store.backend.wal_mark import check_wal_matches, is_truncated, marks_behind
from raft.paths import exists
from raft.storage.database import has_content

_MAGIC: Final = b"SQLite format 3\x00"
_READ_ERRORS: Final = (apsw.SQLITE_IOERR_READ, apsw.SQLITE_IOERR_CORRUPTFS)


def open_or_create(path: Path, options: BackendOptions) -> Session:
    """The writing connection to a checked or newly created kv.db.

    Raises `StartupError` when the file is foreign, corrupt or newer, or cannot be used.
    """
    with _errors(path):
        if _is_made(path, options):
            return open_writer(path, options.vfs, options.page_cache_bytes)
        return _create(path, options)


def read_existing[T](
    path: Path, options: BackendOptions, inside: Callable[[Session], T]
) -> T | None:
    """What `inside` reads of a kv.db, which stays unchanged; None if its creation was never
    finished.

    Raises `StartupError` as `open_or_create` does.
    """
    with _errors(path):
        if not _is_made(path, options):
            return None
        session = open_reader(path, options.vfs, options.page_cache_bytes)
        try:
            check_wal_matches(path, session.db, options.vfs)
            if is_truncated(path, session.db):
                raise UnusableStore(
                    f"{path} is corrupt (kvshim did not modify it): it is truncated"
                )
            session.run("BEGIN")
            return inside(session)
        finally:
            session.close()


def read_untouched[T](path: Path, inside: Callable[[Session], T]) -> T:
    """Like `read_existing`, but creates no WAL, which would hide that one was lost."""
    with _errors(path), closing(UntouchedFile(path)) as file:
        return inside(Session(file.db, lambda: Session(UntouchedFile(path).db)))


def has_foreign_wal(path: Path) -> bool:
    """Do the marks show that the file does not belong to its WAL? Raises `StartupError`."""
    if has_content(wal_of(path)):
        with suppress(UnusableStore):  # the marks are damaged themselves
            return read_untouched(path, lambda session: marks_behind(path, session.db)) is None
    return False


@contextmanager
def _errors(path: Path) -> Iterator[None]:
    try:
        yield
    except StorageError as error:
        raise _refusal(error)(f"cannot open {path}: {error}") from error
    except apsw.FullError as error:
        raise StartupError(f"cannot open {path}: the disk is full") from error
    except (apsw.NotADBError, apsw.CorruptError, UnicodeDecodeError) as error:
        raise UnusableStore(f"{path} is corrupt (kvshim did not modify it): {error}") from error
    except apsw.Error as error:
        raise _refusal(error)(f"cannot open {path}: {error}") from storage_error(error)
    except OSError as error:
        raise _refusal(error)(f"cannot open {path}: {error.strerror or error}") from error


def _refusal(error: BaseException) -> type[StartupError]:
    return UnusableStore if is_damage(error) else StartupError


def is_damage(error: BaseException | None) -> bool:
    """Tell damage from a lack of permissions, space or descriptors, which no copy would fix."""
    match error:
        case CorruptStore() | apsw.SQLError() | OSError(errno=errno.EIO | errno.EBADMSG):
            return True
        case apsw.IOError():
            return getattr(error, "extendedresult", 0) in _READ_ERRORS
        case StorageError():
            return is_damage(error.__cause__)
        case _:
            return False


def _is_made(path: Path, options: BackendOptions) -> bool:
    return has_content(path) and not _is_unfinished(path, options)


def _is_unfinished(path: Path, options: BackendOptions) -> bool:
    """True when the file's creation was interrupted within its one transaction.

    Raises `StartupError` if the file is not kvshim's.
    """
    # A journal exists only if the creation was interrupted within its one transaction. SQLite must
    # be able to undo that, and until then the file may begin with anything. A finished file has
    # only a WAL.
    was_interrupted = exists(path.with_name(path.name + "-journal"))
    with path.open("rb") as file:
        if file.read(len(_MAGIC)) != _MAGIC and not was_interrupted:
            raise UnusableStore(f"{path} is not a kvshim store; the file was not modified")
    flags = apsw.SQLITE_OPEN_READWRITE if was_interrupted else apsw.SQLITE_OPEN_READONLY
    session = open_connection(path, flags, options.vfs, options.page_cache_bytes)
    try:
        return examine(path, session.db)
    finally:
        session.close()


def examine(path: Path, db: apsw.Connection) -> bool:
    """True for a database without tables. Raises `StartupError` if it is not kvshim's, or newer."""
    tables = {name for (name,) in db.execute("SELECT name FROM sqlite_schema")}
    application = db.pragma("application_id")
    version = db.pragma("user_version")
    if not tables and application in (0, schema.APPLICATION_ID):
        return True
    if application == 0 and tables >= {"kv", "history", "leases", "state"}:
        raise UnusableStore(
            f"{path} has kvshim's tables without its header, as after .dump in sqlite3: put the"
            " original file and its WAL back, even if they are damaged; the file was not modified"
        )
    if application != schema.APPLICATION_ID:
        raise UnusableStore(f"{path} is another application's database; the file was not modified")
    if version > FORMAT_VERSION:
        raise StartupError(
            f"{path} has format version {version}, but this binary only supports up to"
            f" {FORMAT_VERSION}: upgrade kvshim; the data was not modified"
        )
    state = db.execute(schema.READ_STATE).fetchone()
    if state is None or not all(isinstance(number, int) for number in state):
        raise UnusableStore(
            f"{path} is corrupt: its current revision is missing. The file was not modified;"
            " replace this member or restore a backup (docs/recovery.md)"
        )
    return False


def _create(path: Path, options: BackendOptions) -> Session:
    flags = apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_CREATE
    session = open_connection(path, flags, options.vfs, options.page_cache_bytes)
    try:
        db = session.db
        # A power cut can undo the switch to WAL mode, yet leave a WAL. SQLite would then skip the
        # switch below, and leave WAL mode once the WAL is empty.
        db.pragma("journal_mode", "DELETE")
        # Both only take effect before the first table, hence before WAL writes page 1.
        db.pragma("page_size", options.page_size)
        db.pragma("auto_vacuum", "INCREMENTAL")
        if db.pragma("journal_mode", "WAL") != "wal":
            raise StartupError(
                f"cannot open {path}: the file system does not support the shared memory that"
                " SQLite's WAL mode requires; use a local file system"
            )
        with db:
            for statement in schema.CREATE_TABLES:
                db.execute(statement).fetchall()
            db.pragma("application_id", schema.APPLICATION_ID)
            db.pragma("user_version", schema.FIRST_FORMAT_VERSION)
    except BaseException:
        session.close()
        raise
    return session
