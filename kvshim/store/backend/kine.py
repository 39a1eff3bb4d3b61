"""The database of kine, as K3s keeps it in `state.db`: a row for each change, named by revision.

Only the present keys are read. The database is opened read-only. The calling thread owns the
connection.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple, Self

import apsw

from kvshim.base.errors import StorageError
from kvshim.store.backend.saved_store import opened_saved

KINE_APPLICATION: Final = "SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = 'kine'"

# Rows that fill a gap between ids count as deleted. The two names hold the state of compaction.
IS_KEY: Final = "k.deleted = 0 AND k.name NOT IN ('compact_rev_key', 'compact_rev_key_apiserver')"

# The row that creates a key has no create_revision, since its id was not known yet.
NUMBERS: Final = """k.id,
    CASE WHEN k.created = 0 AND k.create_revision BETWEEN 1 AND k.id
        THEN k.create_revision ELSE k.id END,
    coalesce(k.lease, 0)"""
"""The last three fields of `KineRow`. PostgreSQL reads this and `IS_KEY` as SQLite does."""

# The id of a row is its change's revision. The newest row of a name is the present one.
# A JOIN in place of IN would sort all values by id, in a temporary file as large as they are.
_PRESENT: Final = f"""FROM kine k WHERE k.id IN (SELECT max(id) FROM kine GROUP BY name)
    AND {IS_KEY}"""

PRESENT_ROWS: Final = f"""SELECT CAST(k.name AS BLOB), CAST(k.value AS BLOB), {NUMBERS}
    {_PRESENT} ORDER BY k.id"""

COUNT_PRESENT: Final = f"SELECT count(*) {_PRESENT}"

NEWEST: Final = "SELECT coalesce(max(id), 1) FROM kine"


class KineRow(NamedTuple):
    """A present key. kine counts no versions."""

    key: bytes
    value: bytes
    mod_revision: int
    create_revision: int
    lease: int


class KineDatabase:
    """An open database, as of one moment."""

    def __init__(self, db: apsw.Connection) -> None:
        self._db = db
        self.revision = _number(db, NEWEST)
        self.keys = _number(db, COUNT_PRESENT)

    @classmethod
    @contextmanager
    def open(cls, path: Path) -> Iterator[Self]:
        """Raises `StorageError`, also for a file whose table and indexes disagree."""
        try:
            with opened_saved(path) as db:
                db.execute("BEGIN")
                if not db.execute(KINE_APPLICATION).fetchall():
                    raise StorageError(f"{path} is not a kine database: it has no table named kine")
                if (problem := db.pragma("integrity_check", 1)) != "ok":
                    raise apsw.CorruptError(problem)
                yield cls(db)
        except (apsw.CorruptError, apsw.NotADBError) as error:
            raise StorageError(
                f"{path} is damaged ({error}): stop K3s and copy the file again"
            ) from error
        except apsw.Error as error:
            raise StorageError(f"cannot read {path}: {error}") from error

    def rows(self) -> Iterator[KineRow]:
        """The present keys, by revision."""
        for key, value, mod, create, lease in self._db.execute(PRESENT_ROWS):
            yield KineRow(key, value or b"", mod, create, lease)


def _number(db: apsw.Connection, statement: str) -> int:
    ((found,),) = db.execute(statement).fetchall()
    return int(str(found))


def is_sqlite(path: Path) -> bool:
    """True if the file begins with SQLite's header."""
    try:
        with path.open("rb") as file:
            return file.read(16) == b"SQLite format 3\x00"
    except OSError:
        return False
