"""Opens `raft.db`, checks its format, and describes SQLite's errors.

Functions on an apsw connection, called by the thread that owns the connection. Nothing here writes
to a file until `check_format` has found that it is a raft log or empty.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from urllib.parse import quote

import apsw

from raft.fsync import sync_path
from raft.interface import LogDamaged, LogError
from raft.paths import exists
from raft.storage import format as form
from raft.storage.entry_file import EntryFile

STATEMENTS_CACHED: Final = 256
"""apsw's cache is a ring: each use of a statement searches it, and moves the statement on, over
one that was used long ago. A shorter ring loses the rare statements, and a longer one slows all.
"""

_BUSY_MS_MAX: Final = 5_000


@dataclass(frozen=True, slots=True)
class LogOptions:
    """Options of the files. Tests replace the disk by `vfs`, of apsw, and `open_entries`."""

    wal_bytes_max: int = 4 << 20
    """When the WAL is copied into the file. Appends wait for that."""
    extent_bytes: int = 1 << 20
    """The capacity of an open extent: this many bytes of appends share a transaction of raft.db."""
    vfs: str | None = None
    open_entries: Callable[[Path, int], EntryFile] = EntryFile


def has_content(path: Path) -> bool:
    """Is there a file that is not empty?"""
    return exists(path) and path.stat().st_size > 0


def has_wal(path: Path) -> bool:
    """Is there a WAL to read? Beside an empty file, even a read-only connection deletes it."""
    return has_content(path) and has_content(path.with_name(path.name + "-wal"))


def connect(
    path: Path,
    options: LogOptions,
    flags: int = apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_CREATE,
) -> apsw.Connection:
    """Open a connection that never checkpoints by itself, not even when it is closed."""
    db = apsw.Connection(
        str(path), flags=flags, vfs=options.vfs, statementcachesize=STATEMENTS_CACHED
    )
    db.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
    db.set_busy_timeout(_BUSY_MS_MAX)
    return db


def connect_read_only(path: Path, options: LogOptions) -> apsw.Connection:
    """Open an existing file without changing it. One without a WAL may be in a read-only folder.

    One case needs a write: if a crash interrupted the file's first transaction, SQLite must roll it
    back from its journal. Later transactions leave only a WAL, never a journal.
    """
    if exists(path.with_name(path.name + "-journal")):
        return connect(path, options, apsw.SQLITE_OPEN_READWRITE)
    if not has_wal(path):
        return connect_without_wal(path, options)
    return connect(path, options, apsw.SQLITE_OPEN_READONLY)


@contextmanager
def opened_read_only(path: Path, options: LogOptions) -> Iterator[apsw.Connection]:
    """`connect_read_only` for a block, in which SQLite's errors become `LogError`."""
    with described(path):
        db = connect_read_only(path, options)
        try:
            yield db
        finally:
            close_quietly(db)


def connect_without_wal(path: Path, options: LogOptions) -> apsw.Connection:
    """Open a file as if it had no WAL beside it; creates no files."""
    uri = f"file:{quote(str(path.absolute()))}?mode=ro&immutable=1"
    return connect(Path(uri), options, apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI)


def passive_checkpoint(db: apsw.Connection) -> bool:
    """Copy the frames that no reader holds, without waiting; True when the whole WAL was copied."""
    try:
        in_wal, copied = db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
    except apsw.BusyError:
        return False  # another program runs a checkpoint
    return in_wal == copied


def truncate_wal(db: apsw.Connection) -> None:
    """Copy the WAL into the file and empty it, unless another connection reads just now."""
    db.set_busy_timeout(0)
    with suppress(apsw.BusyError):
        db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
    db.set_busy_timeout(_BUSY_MS_MAX)


def create(db: apsw.Connection, path: Path) -> None:
    """Create the tables, durably."""
    db.execute(form.SETUP).fetchall()
    db.execute(form.CONNECTION).fetchall()
    with db:
        db.execute(form.CREATE).fetchall()
        db.execute(form.SAVE_STATE, form.StateRow().row())
    db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
    sync_path(path.parent)  # SQLite does that for journals, not for the database file


def close_quietly(db: apsw.Connection | None) -> None:
    """Close a connection and ignore errors."""
    if db is None:
        return
    with suppress(apsw.Error):  # the caller reports the error that made it close
        db.close(True)  # noqa: FBT003 - apsw's signature: close although statements are pending


def check_format(db: apsw.Connection, path: Path) -> int:
    """Return the format version of a raft log, 0 for an empty file. Writes nothing.

    Raises `LogError` for another program's file and for a newer format.
    """
    application_id = int(db.pragma("application_id"))
    version = int(db.pragma("user_version"))
    tables = int(db.execute("SELECT count(*) FROM sqlite_schema").fetchone()[0])  # type: ignore[index]
    if application_id == 0 and version == 0 and tables == 0:
        return 0
    if application_id != form.APPLICATION_ID:
        raise LogError(f"{path} is another application's database: choose another data directory")
    if version > form.FORMAT_VERSION:
        raise LogError(
            f"{path} has format version {version}, but this binary only supports up to"
            f" {form.FORMAT_VERSION}: upgrade to a newer version"
        )
    if version < 1:
        raise LogDamaged(f"{path} has no format version")
    return version


@contextmanager
def described(path: Path) -> Iterator[None]:
    """Raise `LogError` for SQLite's errors within the block."""
    try:
        yield
    except apsw.Error as error:
        raise _describe(error, path) from error


@contextmanager
def transaction(db: apsw.Connection, path: Path) -> Iterator[None]:
    """Commit what the block writes. After a `LogError` the caller closes `db`, which rolls back.

    apsw's own context manager would hide a failed commit behind the error of its rollback.
    """
    with described(path):
        db.execute("BEGIN IMMEDIATE")
        yield
        db.execute("COMMIT")


def _describe(error: apsw.Error, path: Path) -> LogError:
    """Turn SQLite's error into a message for the operator."""
    match error:
        case apsw.NotADBError():
            return LogDamaged(f"{path} is not a raft log or its header is damaged")
        case apsw.CorruptError():
            return LogDamaged(f"{path} is damaged")
        case apsw.FullError():
            text = f"cannot write {path}: the disk is full"
        case apsw.BusyError() | apsw.LockedError():
            text = f"cannot lock {path}: it is in use by another process"
        case apsw.CantOpenError() | apsw.PermissionsError() | apsw.ReadOnlyError():
            denied = exists(path) and not os.access(path, os.R_OK | os.W_OK)
            denied = denied or not os.access(path.parent, os.R_OK | os.W_OK | os.X_OK)
            text = f"cannot open {path}: {'permission denied' if denied else error}"
        case _:
            text = f"cannot read or write {path}: {error}"
    return LogError(text)
