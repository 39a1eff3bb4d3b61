"""Copies a kv.db from any location, such as a backup, and changes nothing there.

The calling thread owns the connections.
"""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import apsw

from kvshim.base.errors import StorageError
from kvshim.store.backend import schema
from kvshim.store.backend.copying import copy_database
from kvshim.store.backend.files import side_files
from kvshim.store.backend.opening import examine
from kvshim.store.backend.session import storage_error
from kvshim.store.backend.wal_mark import check_wal_matches, open_alone
from raft.storage.database import has_content, has_wal

_APPLICATION_ID_AT: Final = 68
"""Offset of the application id in SQLite's header; it has four bytes."""

_REVISION: Final = "SELECT revision FROM state"


def is_store(path: Path) -> bool:
    """True if the file's header names a kv.db."""
    try:
        with path.open("rb") as file:
            header = file.read(100)
    except OSError:
        return False
    found = header[_APPLICATION_ID_AT : _APPLICATION_ID_AT + 4]
    return found == schema.APPLICATION_ID.to_bytes(4, "big")


def copy_store(source: Path, target: Path) -> None:
    """Write the content of a kv.db, including its WAL, to a new file. Raises `KvshimError`."""
    try:
        with opened_saved(source) as db:
            if examine(source, db):
                raise StorageError(f"{source} contains no data")
            check_wal_matches(source, db, None)
            db.execute("BEGIN").fetchall()
            copy_database(db, target, None)
    except apsw.Error as error:
        raise StorageError(f"cannot read {source}: {storage_error(error)}") from error
    except OSError as error:
        raise StorageError(f"cannot copy {source}: {error.strerror or error}") from error


def saved_revision(path: Path) -> int:
    """The revision of a kv.db that a node may be writing to. Raises `StorageError`."""
    try:
        with opened_saved(path) as db:
            return int(db.execute(_REVISION).get)
    except (apsw.Error, OSError) as error:
        raise StorageError(f"cannot read {path}: {error}") from error


@contextmanager
def opened_saved(path: Path) -> Iterator[apsw.Connection]:
    """Open a database read-only. Raises `apsw.Error`, `OSError`, `StorageError`.

    A file without a WAL or journal is read without a lock, and without creating anything beside it.
    If something writes to it meanwhile, the end of the block raises `StorageError`.
    """
    wal, _, journal = side_files(path)
    if has_wal(path) or has_content(journal):
        with closing(apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READONLY)) as db:
            try:
                db.pragma("schema_version")
            except apsw.CantOpenError:  # SQLite would create the WAL's index, the file -shm
                raise StorageError(
                    f"cannot read the WAL of {path} in a read-only directory: copy the file and"
                    f" {wal.name} to a writable directory, and use that copy"
                ) from None
            yield db
        return
    before = path.stat().st_mtime_ns
    with closing(open_alone(path)) as db:
        yield db
    if path.stat().st_mtime_ns != before:
        raise StorageError(
            f"{path} was modified while it was being read: stop the process that writes to it, and"
            " try again"
        )
