"""The database of kine, as K3s keeps it in `state.db`: a row for each change, named by revision.

The newest row of a name is the present one. An index finds those rows without reading the history,
which can be a thousand times as large. But a stale page of that index gives an old value or a
deleted key without any error, so one index alone is never trusted.

The database is opened read-only. The calling thread owns the connection.
"""

import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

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

# The id of a row is its change's revision.
NEWEST: Final = "SELECT coalesce(max(id), 1) FROM kine"

# Rows are read one by one: a join would sort all values by id, in a temporary file of their size.
PRESENT_ROW: Final = f"""SELECT CAST(k.name AS BLOB), CAST(k.value AS BLOB), {NUMBERS}
    FROM kine k WHERE k.id = ?"""

_IS_KEY_ROW: Final = f"SELECT {IS_KEY} FROM kine k WHERE k.id = ?"

# These two take INDEXED BY or NOT INDEXED. An index on the name answers them alone.
NEWEST_IDS: Final = "SELECT max(id) FROM kine {} GROUP BY name"
_ALL_IDS: Final = "SELECT CAST(coalesce(name, '') AS BLOB), id FROM kine {}"

_NAME_INDEXES: Final = """SELECT printf('INDEXED BY "%w"', list.name)
    FROM pragma_index_list('kine') list, pragma_index_info(list.name) info
    WHERE NOT list.partial AND info.seqno = 0 AND info.name = 'name'"""

_INDEX_ROOTS: Final = "SELECT rootpage FROM sqlite_schema WHERE type = 'index'"

# length() does not read the value.
_PRESENT_BYTES: Final = f"""SELECT coalesce(sum(length(k.name) + length(k.value)), 0) FROM kine k
    WHERE k.id IN ({NEWEST_IDS.format("")}) AND {IS_KEY}"""

# Without a limit, since a harmless finding must not hide another.
_FULL_CHECK: Final = "PRAGMA integrity_check(2147483647)"

_LEAK: Final = re.compile(r"Page \d+: never used|Freelist: size is")
_MISPLACED_ROW: Final = re.compile(r"\bindex\b|Rowid \d+ out of order")
"""Findings about which rows there are, which a comparison of table and indexes can settle."""


class KineRow(NamedTuple):
    """A present key. kine counts no versions."""

    key: bytes
    value: bytes
    mod_revision: int
    create_revision: int
    lease: int


class KineKeys(NamedTuple):
    """Where the present keys are, and how far that can be trusted."""

    ids: list[int]
    """Of their rows, ascending."""
    revision: int
    damage: str = ""
    """The first finding of the full check."""
    is_certain: bool = True
    """Otherwise these are the newest rows that can still be read."""
    doubtful: tuple[bytes, ...] = ()
    """Keys that are known to have a row that cannot be read. Others may have one too."""


class KineDatabase:
    """An open database, as of one moment."""

    def __init__(self, db: apsw.Connection) -> None:
        self._db = db

    @classmethod
    @contextmanager
    def open(cls, path: Path) -> Iterator[Self]:
        """Raises `StorageError`, also for an error of SQLite within the block."""
        try:
            with opened_saved(path) as db:
                db.execute("BEGIN")
                if not db.execute(KINE_APPLICATION).fetchall():
                    raise StorageError(f"{path} is not a kine database: it has no table named kine")
                yield cls(db)
        except (apsw.CorruptError, apsw.NotADBError) as error:
            raise StorageError(damage_message(path, str(error))) from error
        except apsw.Error as error:
            raise StorageError(f"cannot read {path}: {error}") from error

    def revision(self) -> int:
        """That of the table's last row; 0 if it cannot be read."""
        with suppress(apsw.CorruptError):
            return self._numbers(NEWEST)[0]
        return 0

    def present_bytes(self) -> int:
        """An unchecked estimate of the size of the present keys and values."""
        return self._numbers(_PRESENT_BYTES)[0]

    def checked_keys(self) -> KineKeys:
        """Find the present keys after SQLite's full check, which reads the file twice."""
        damage, has_only_leaks, has_sound_values = "", True, True
        in_index = tuple(f"Tree {root} " for root in self._numbers(_INDEX_ROOTS))
        for finding in self._findings():
            damage = damage or finding
            if not _LEAK.match(finding):
                has_only_leaks = False
                # No index can confirm a value, and a page that is used twice may be part of one.
                is_comparable = finding.startswith(in_index) or _MISPLACED_ROW.search(finding)
                if not is_comparable or "2nd reference" in finding:
                    has_sound_values = False
        if has_only_leaks:
            ids = self._key_rows(self._numbers(NEWEST_IDS.format("")))
            return KineKeys(ids, self.revision(), damage)
        keys = self._compare_table_with_indexes(damage)
        return keys._replace(is_certain=keys.is_certain and has_sound_values)

    def indexed_keys(self) -> KineKeys:
        """Find the present keys of a file that was checked earlier, without reading its history.

        Unless all indexes agree, and the table has their rows, it is checked again.
        """
        indexes, revision = self._name_indexes(), self.revision()
        if len(indexes) > 1:
            with suppress(apsw.CorruptError):
                ids = self._numbers(NEWEST_IDS.format(indexes[0]))
                agree = all(self._numbers(NEWEST_IDS.format(each)) == ids for each in indexes[1:])
                if agree and revision in ids:
                    return KineKeys(self._key_rows(ids), revision)
        return self.checked_keys()

    def rows(self, keys: KineKeys) -> Iterator[KineRow]:
        """The present keys, by revision."""
        for row_id in keys.ids:
            yield self._row(row_id)

    def _findings(self) -> Iterator[str]:
        """SQLite reports on all pages first. It may then give up comparing rows with indexes."""
        try:
            for (text,) in self._db.execute(_FULL_CHECK):
                for line in str(text).splitlines():
                    if line != "ok" and not line.startswith("***"):
                        yield line
        except apsw.CorruptError:
            yield "the table cannot be compared with an index"

    def _compare_table_with_indexes(self, damage: str) -> KineKeys:
        """Certain if one whole index confirms all present rows, and none knows a newer row."""
        table, is_table_whole = self._newest_by_name("NOT INDEXED")
        doubtful: set[bytes] = set()
        present = self._readable_keys(table, doubtful)
        newer: dict[bytes, int] = {}
        is_confirmed = False
        for how in self._name_indexes():
            index, is_whole = self._newest_by_name(how)
            if is_whole and all(index.get(name) == present[name] for name in present):
                is_confirmed = True
            for name, row_id in index.items():
                if row_id > max(table.get(name, 0), newer.get(name, 0)):
                    newer[name] = row_id
        if newer:
            lost: set[bytes] = set()
            found = self._readable_keys(newer, lost)
            present = {name: present[name] for name in present if name not in newer or name in lost}
            present.update(found)
            doubtful = (doubtful - set(newer)) | lost
        revision = max([1, *table.values(), *newer.values()])
        is_certain = is_table_whole and is_confirmed and not newer and not doubtful
        names = tuple(sorted(doubtful))
        return KineKeys(sorted(present.values()), revision, damage, is_certain, names)

    def _newest_by_name(self, how: str) -> tuple[dict[bytes, int], bool]:
        """What the table or one index says, and whether it could be read to its end."""
        newest: dict[bytes, int] = {}
        try:
            for name, row_id in self._db.execute(_ALL_IDS.format(how)):
                newest[name] = max(row_id, newest.get(name, 0))
        except apsw.CorruptError:
            return newest, False
        return newest, True

    def _readable_keys(self, newest: dict[bytes, int], lost: set[bytes]) -> dict[bytes, int]:
        """Those that are not deleted. Adds the names whose row cannot be read to `lost`."""
        keys: dict[bytes, int] = {}
        for name, row_id in newest.items():
            try:
                if self._row(row_id).key != name:
                    lost.add(name)
                elif self._key_rows([row_id]):
                    keys[name] = row_id
            except apsw.CorruptError:
                lost.add(name)
        return keys

    def _key_rows(self, ids: Iterable[int]) -> list[int]:
        return [row_id for row_id in sorted(ids) if self._fetch(_IS_KEY_ROW, row_id)[0]]

    def _row(self, row_id: int) -> KineRow:
        key, value, mod, create, lease = self._fetch(PRESENT_ROW, row_id)
        return KineRow(key, value or b"", mod, create, lease)

    def _fetch(self, statement: str, row_id: int) -> Any:  # noqa: ANN401
        for row in self._db.execute(statement, (row_id,)).fetchall():
            return row
        raise apsw.CorruptError(f"row {row_id} is missing")

    def _name_indexes(self) -> list[str]:
        return [str(clause) for (clause,) in self._db.execute(_NAME_INDEXES)]

    def _numbers(self, statement: str) -> list[int]:
        return [int(str(number)) for (number,) in self._db.execute(statement)]


def damage_message(path: Path, finding: str) -> str:
    """The refusal of a damaged file, with its ways on."""
    return (
        f"{path} is damaged ({finding}): if it is a copy, stop K3s and copy the file again;"
        " otherwise see docs/migrating.md#a-damaged-statedb"
    )


def is_sqlite(path: Path) -> bool:
    """True if the file begins with SQLite's header."""
    try:
        with path.open("rb") as file:
            return file.read(16) == b"SQLite format 3\x00"
    except OSError:
        return False
