"""Writes and checks temporary files in kine's format, into which Dqlite's data is converted.

The calling thread owns the connections.
"""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final, Self

import apsw

from kvshim.base.errors import StorageError
from kvshim.base.files import create_private
from kvshim.store.backend.kine import KINE_APPLICATION, NEWEST
from kvshim.store.backend.saved_store import opened_saved

_FIRST_ID: Final = 2
"""An empty store has revision 1."""

_BEGIN: Final = """PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; BEGIN;
    CREATE TABLE kine (id INTEGER PRIMARY KEY, name TEXT UNIQUE, created DEFAULT 1,
        deleted DEFAULT 0, create_revision DEFAULT 0, prev_revision DEFAULT 0, lease, value BLOB)"""

_ADD_KEY: Final = """INSERT INTO kine (id, name, lease) SELECT ?1, CAST(?2 AS TEXT), ?3
    WHERE NOT EXISTS (SELECT 1 FROM kine WHERE name = CAST(?2 AS TEXT))
    ON CONFLICT (id) DO UPDATE SET name = excluded.name, lease = ?3 WHERE name IS NULL"""

_ADD_VALUE: Final = """INSERT INTO kine (id, value) VALUES (?1, ?2)
    ON CONFLICT (id) DO UPDATE SET value = ?2 WHERE value IS NULL"""

# typeof() does not read the value.
_COMPLETE: Final = "SELECT id, name IS NOT NULL AND typeof(value) = 'blob' FROM kine ORDER BY id"

_NEWEST_IF_INTACT: Final = f"""SELECT ({NEWEST}) FROM pragma_integrity_check
    WHERE integrity_check = 'ok'"""

_COUNTER: Final = "SELECT seq FROM sqlite_sequence WHERE name = 'kine'"


class KineWriter:
    """Pairs keys and values by their numbers, which count from 0 and may come in any order."""

    def __init__(self, db: apsw.Connection) -> None:
        self._db = db

    @classmethod
    @contextmanager
    def create(cls, path: Path) -> Iterator[Self]:
        """Raises `StorageError`, `OSError`."""
        create_private(path).close()
        try:
            with closing(apsw.Connection(str(path))) as db:
                db.execute(_BEGIN).fetchall()
                yield cls(db)
                db.execute("COMMIT")
        except apsw.Error as error:
            raise StorageError(f"cannot write {path}: {error}") from error

    def add_key(self, number: int, key: bytes, lease: int) -> bool:
        """False if the number has a key already, or the key a number."""
        self._db.execute(_ADD_KEY, (_FIRST_ID + number, key, lease))
        return self._db.changes() == 1

    def add_value(self, number: int, value: bytes) -> bool:
        """False if the number has a value already."""
        self._db.execute(_ADD_VALUE, (_FIRST_ID + number, value))
        return self._db.changes() == 1

    def first_incomplete(self) -> int | None:
        """The lowest number that lacks its key or value; 0 if nothing was added."""
        number = None
        for number, row in enumerate(self._db.execute(_COMPLETE)):
            if row != (_FIRST_ID + number, True):
                return number
        return 0 if number is None else None


def intact_revision(path: Path) -> int | None:
    """The newest revision, or None if this is not an intact database of kine.

    Raises `StorageError`, `OSError`.
    """
    return _number(path, _NEWEST_IF_INTACT)


def last_assigned_revision(path: Path) -> int:
    """SQLite's counter for the ids, or 0 if it is unreadable. Raises `StorageError`, `OSError`."""
    return _number(path, _COUNTER) or 0


def _number(path: Path, statement: str) -> int | None:
    try:
        with opened_saved(path) as db:
            found = db.execute(KINE_APPLICATION).get and db.execute(statement).get
    except apsw.CorruptError, apsw.NotADBError, apsw.SQLError, UnicodeDecodeError:
        return None
    except apsw.Error as error:
        raise StorageError(f"cannot read {path}: {error}") from error
    return found if isinstance(found, int) else None
