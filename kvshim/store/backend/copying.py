"""A complete kv.db as one file: written as of one moment of the store, and checked on arrival.

The copy is SQLite's backup, which reads the file once and in order, within one read transaction. A
file with many free pages is rebuilt by `VACUUM INTO` instead. Neither holds the GIL, and writers
continue. Any thread; each call uses connections of its own.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import apsw

from kvshim.base.errors import StartupError, StorageError
from kvshim.base.files import sync
from kvshim.store.backend.disk_reserve import RESERVE_BYTES, require_space
from kvshim.store.backend.files import remove_database, side_files
from kvshim.store.backend.opening import examine
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.page_check import (
    QUICK_CHECK,
    RunReader,
    check_pages,
    check_pages_behind,
    is_large,
)
from kvshim.store.backend.session import Session, carry_on, open_writer, storage_error
from raft.paths import exists

FREE_SHARE_MAX: Final = 0.05
"""Up to this share of a file, copying its free pages costs less than leaving them out."""

LARGE_FREE_SHARE_MAX: Final = 0.25
"""The same for a large store, which rebuilding may have to read from the disk three times."""

_STEP_PAGES: Final = 1024
_VACUUM_STEPS: Final = 500
"""Instructions of SQLite, for about a hundred rows."""


def copy_live_database[T](
    source: Session,
    path: Path,
    vfs: str | None,
    inside: Callable[[Session], T],
    on_step: Callable[[], None],
) -> T:
    """`Backend.copy`, by a read-only connection that the caller closes afterwards.

    Raises `StorageError`, and as `copy_database`.
    """
    db = source.db
    source.run("BEGIN")
    pages, free = db.pragma("page_count"), db.pragma("freelist_count")
    page_bytes = db.pragma("page_size")
    is_cheaper_whole = is_large(source) and _has_ample_space(path.parent, pages * page_bytes)
    free_max = pages * (LARGE_FREE_SHARE_MAX if is_cheaper_whole else FREE_SHARE_MAX)
    # Rebuilding a damaged file would hide the damage from those who check the copy.
    rebuilds = free > free_max and not _quick_check(source, on_step)
    size = (pages - free if rebuilds else pages) * page_bytes
    require_space(path.parent, size, min(size, RESERVE_BYTES))  # a full disk stops the node
    if not rebuilds:
        found = inside(source)
        copy_database(db, path, vfs, on_step)
        return found
    source.run("COMMIT")  # VACUUM takes its own snapshot, so `inside` must read the copy
    source.run("PRAGMA synchronous = OFF")  # the copy inherits it
    with _new_file(path):
        source.all_watched("VACUUM INTO ?", (str(path.absolute()),), on_step, _VACUUM_STEPS)
        with closing(_open_copy(path, vfs)) as target:
            found = inside(Session(target))
            target.pragma("journal_mode", "WAL")
    return found


def _has_ample_space(folder: Path, size: int) -> bool:
    """A backup needs space for up to two more copies."""
    try:
        require_space(folder, size, 2 * size + RESERVE_BYTES)
    except StorageError:
        return False
    return True


def _quick_check(source: Session, on_step: Callable[[], None]) -> str:
    if is_large(source):
        return check_pages_behind(RunReader(), source, QUICK_CHECK, on_step)
    return check_pages(source, QUICK_CHECK, on_step)


def copy_database(
    source: apsw.Connection, path: Path, vfs: str | None, on_step: Callable[[], None] = carry_on
) -> None:
    """Write what `source`, which is in a read transaction, sees to a new file, which is not synced.

    Raises `apsw.Error` or `OSError`. Then the file is gone, unless it existed already.
    """
    with (
        _new_file(path),
        closing(_open_copy(path, vfs)) as target,
        target.backup("main", source, "main") as backup,
    ):
        # Outside a transaction, each write would restart a backup in steps.
        while not backup.step(_STEP_PAGES if source.in_transaction else -1):
            on_step()


@contextmanager
def _new_file(path: Path) -> Iterator[None]:
    os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
    try:
        yield
    except BaseException:
        remove_database(path)
        raise


def _open_copy(path: Path, vfs: str | None) -> apsw.Connection:
    """An interrupted copy is thrown away, so it needs neither a journal nor a sync."""
    target = apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READWRITE, vfs=vfs)
    for pragma in ("journal_mode", "synchronous"):
        target.pragma(pragma, "OFF")
    return target


def check_copy[T](path: Path, options: BackendOptions, inside: Callable[[Session], T]) -> T:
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
