"""A complete kv.db as one file: written as of one moment of the store, and checked on arrival.

The copy is SQLite's backup in a single step, since a stepwise one restarts with every write. A file
with many free pages is rebuilt by `VACUUM INTO` instead. Neither holds the GIL, and writers
continue. Any thread; each call uses connections of its own.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final, TypeVar

import apsw

from kvshim.base.errors import StartupError, StorageError
from kvshim.base.files import sync
from kvshim.store.backend.disk_reserve import RESERVE_BYTES, require_space
from kvshim.store.backend.files import remove_database, side_files
from kvshim.store.backend.opening import examine
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.schema import RESUME_AT_CURSOR
from kvshim.store.backend.session import Session, open_writer, storage_error
from raft.paths import exists

_T = TypeVar("_T")

FREE_SHARE_MAX: Final = 0.05
"""Up to this share of a file, copying its free pages costs less than leaving them out."""

_ALL_PAGES: Final = -1


def copy_live_database(
    source: Session, path: Path, vfs: str | None, inside: Callable[[Session], _T]
) -> _T:
    """`Backend.copy`, by a read-only connection that the caller closes afterwards.

    Raises `StorageError`, and as `copy_database`.
    """
    db = source.db
    source.run("BEGIN")
    pages, free = db.pragma("page_count"), db.pragma("freelist_count")
    # Rebuilding a damaged file would hide the damage from those who check the copy.
    rebuilds = free > pages * FREE_SHARE_MAX and source.one("PRAGMA quick_check(1)") == ("ok",)
    size = (pages - free if rebuilds else pages) * db.pragma("page_size")
    require_space(path.parent, size, min(size, RESERVE_BYTES))  # a full disk stops the node
    if not rebuilds:
        found = inside(source)
        copy_database(db, path, vfs)
        return found
    source.run("COMMIT")  # VACUUM takes its own snapshot, so `inside` must read the copy
    source.run("PRAGMA synchronous = OFF")  # the copy inherits it
    with _new_file(path):
        source.run("VACUUM INTO ?", (str(path.absolute()),))
        with closing(_open_copy(path, vfs)) as target:
            found = inside(Session(target))
            target.pragma("journal_mode", "WAL")
    return found


def copy_database(source: apsw.Connection, path: Path, vfs: str | None) -> None:
    """Write what `source`, which is in a read transaction, sees to a new file, which is not synced.

    Raises `apsw.Error` or `OSError`. Then the file is gone, unless it existed already.
    """
    with (
        _new_file(path),
        closing(_open_copy(path, vfs)) as target,
        target.backup("main", source, "main") as backup,
    ):
        backup.step(_ALL_PAGES)


@contextmanager
def _new_file(path: Path) -> Iterator[None]:
    os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
    try:
        yield
    except BaseException:
        remove_database(path)
        raise


def keep_compaction_cursor(path: Path, options: BackendOptions) -> None:
    """Keep a member on 0.3.0 from beginning a copy's unfinished compaction again (docs/adr/0047).

    Raises `StorageError`; then the file is gone.
    """
    try:
        with closing(apsw.Connection(str(path), apsw.SQLITE_OPEN_READWRITE, options.vfs)) as db:
            db.pragma("synchronous", "OFF")
            db.execute(RESUME_AT_CURSOR).fetchall()
    except apsw.Error as error:
        remove_database(path)
        raise storage_error(error) from error


def _open_copy(path: Path, vfs: str | None) -> apsw.Connection:
    """An interrupted copy is thrown away, so it needs neither a journal nor a sync."""
    target = apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READWRITE, vfs=vfs)
    for pragma in ("journal_mode", "synchronous"):
        target.pragma(pragma, "OFF")
    return target


def check_copy(path: Path, options: BackendOptions, inside: Callable[[Session], _T]) -> _T:
    """Check that a file is a kv.db of a known format, make it durable, and return what `inside`
    reads. That must check the content first (`mvcc.integrity_check.refuse_damage`).

    Afterwards the file needs no WAL beside it. Raises `StorageError`.
    """
    try:
        session = open_writer(path, options.vfs, options.page_cache_bytes)
        try:
            session.db.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 0)
            if examine(path, session.db):
                raise StorageError(f"{path} is an empty database")
            session.db.pragma("journal_mode", "WAL")
            found = inside(session)
        finally:
            session.close()
        if any(exists(side) for side in side_files(path)):
            raise StorageError(f"{path} is in use by another program")
        sync(path)
    except (apsw.Error, UnicodeDecodeError) as error:
        raise storage_error(error) from error
    except (StartupError, OSError) as error:
        raise StorageError(f"cannot use {path}: {error}") from error
    return found
