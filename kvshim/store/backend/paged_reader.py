"""Reads a kv.db from outside its node, in pages. One thread at a time.

Each page is a transaction of its own, which has ended before its rows are returned, so the node's
WAL is never pinned. Pages of one revision fit together, because versions never change. Only a
compaction removes them: a page raises `Outdated` if one has passed the revision that it needs.
"""

import json
import os
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import apsw
from google_crc32c import extend

from kvshim.base.errors import DamagedRow, KvshimError, Outdated, StartupError, StorageError
from kvshim.base.types import KeyRange, KeyValue
from kvshim.store.backend import schema
from kvshim.store.backend import statements as sql
from kvshim.store.backend.copying import copy_database
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.disk_reserve import require_space
from kvshim.store.backend.member_file import read_member
from kvshim.store.backend.opening import examine
from kvshim.store.backend.own_files import STORE
from kvshim.store.backend.session import Row, storage_error
from kvshim.store.backend.untouched import UntouchedFile
from kvshim.store.backend.version_ids import SUB_BITS, SUB_MAX, last_id, revision_of
from kvshim.store.backend.wal_mark import check_wal_matches
from raft.paths import exists
from raft.storage.format import load_state
from raft.types import LogError

PAGE_ROWS = 2000
"""A page takes a few milliseconds."""

_PAGE_CACHE_KIB: Final = 2048

# Parameters as in `statements`. Only keys that have changed since the revision touch `history`.
_ENTRIES: Final = sql.Ranged.of(f"""SELECT l.key, coalesce(v.id, l.id) >> {SUB_BITS},
        coalesce(v.id, l.id) & {SUB_MAX}, l.create_id >> {SUB_BITS},
        coalesce(v.version, l.version), coalesce(v.lease, l.lease),
        coalesce(length(v.head) + length(v.value) + length(v.tail), l.size)
    FROM (SELECT key, create_id, id, version, lease, size FROM kv WHERE :range AND create_id <= ?3
        UNION ALL SELECT key, create_id, delete_id, 0, 0, 0 FROM ended
            WHERE :range AND create_id <= ?3 AND delete_id > ?3
        ORDER BY key LIMIT -1) l
    LEFT JOIN history v ON v.id = CASE WHEN l.id > ?3 THEN (SELECT max(s.id) FROM history s
        WHERE s.create_id = l.create_id AND s.id <= ?3) END
    LIMIT ?4""")

# Versions, newest first: ?1 the last id, ?2 the id before the first, ?3 how many, ?4 a key.
# `length` of a BLOB column reads no byte of its value.
_CHANGE: Final = "h.id, h.key, h.version, h.deleted, length(h.value)"
_NEWEST_FIRST: Final = "h.id <= ?1 AND h.id > ?2 ORDER BY h.id DESC LIMIT ?3"
_REPLACED_ID: Final = (
    "SELECT max(s.id) FROM history s WHERE s.create_id = h.create_id AND s.id < h.id"
)

_CHANGES: Final = f"SELECT {_CHANGE} FROM history h NOT INDEXED WHERE {_NEWEST_FIRST}"

# A page holds versions of one life of the key, so that it needs no sorting.
_CHANGES_OF_KEY: Final = f"""SELECT {_CHANGE} FROM history h INDEXED BY history_life
    WHERE h.create_id = (SELECT max(create_id) FROM (
            SELECT create_id FROM kv WHERE key = ?4 AND create_id <= ?1
            UNION ALL SELECT max(create_id) FROM ended WHERE key = ?4 AND create_id <= ?1))
        AND {_NEWEST_FIRST}"""

_REPLACED_SIZES: Final = f"""SELECT h.id, h.key, CASE WHEN h.id <> h.create_id THEN
        (SELECT length(p.head) + length(p.value) + length(p.tail) FROM history p
            WHERE p.id = ({_REPLACED_ID})) END
    FROM history h NOT INDEXED WHERE {_NEWEST_FIRST}"""

_PIECES: Final = "h.id, h.key, h.crc, CAST(h.head || h.tail AS BLOB), CAST(h.value AS BLOB)"

_VALUE: Final = f"SELECT {_PIECES} FROM history h WHERE id = ?1"

_EDIT: Final = f"""SELECT {_PIECES.replace("h.", "p.")}, {_PIECES}
    FROM history h LEFT JOIN history p ON p.id = ({_REPLACED_ID}) WHERE h.id = ?1"""

_COMPACTED: Final = "the store was compacted while it was being read: try again"


class PagedReader:
    """One store's file. Every method raises `StorageError` and `Outdated`."""

    def __init__(self, path: Path) -> None:
        """Also raises `StartupError` for a file that is not kvshim's, or is newer."""
        self.path = path
        with _described(path):
            self._file = UntouchedFile(path)
        try:
            self._db = self._file.db
            self._cursor = self._db.cursor()
            with self._errors():
                self._check()
        except BaseException:
            self.close()
            raise

    def is_current(self) -> bool:
        """False once the file must be opened again."""
        return self._file.is_current()

    def revisions(self) -> tuple[int, int]:
        """The oldest and the newest revision that can be read."""
        with self._errors():
            revision, compact_revision = self._rows(schema.READ_STATE)[0][:2]
        return max(compact_revision, 1), revision

    def applied(self) -> tuple[int, int]:
        """The index and the term of the last applied entry."""
        with self._errors():
            index, term = self._rows(schema.READ_STATE)[0][2:4]
        return index, term

    def copy_to(self, path: Path) -> None:
        """Write the store to a new file. This alone pins the node's WAL, until it is done."""
        with self._errors(), self._db:
            require_space(path.parent, self._db.pragma("page_count") * self._db.pragma("page_size"))
            copy_database(self._db, path, None)

    def is_unused(self) -> bool:
        """True for a store that has neither applied an entry nor imported a key."""
        with self._errors():
            revision, _, applied_index = self._rows(schema.READ_STATE)[0][:3]
        return bool(revision <= 1 and not applied_index)

    def meta(self, name: str) -> bytes | None:
        """A named value of the node's own."""
        with self._errors():
            rows = self._rows(schema.GET_META, (name,))
        value: bytes | None = rows[0][0] if rows else None
        return value

    def entries(self, keys: KeyRange, revision: int) -> Iterator[Row]:
        """Key, revision, sub-revision, create revision, version, lease and size, in key order."""
        while True:
            rows = self._page(revision, *_ENTRIES.bind(keys, last_id(revision), PAGE_ROWS))
            yield from rows
            if len(rows) < PAGE_ROWS:
                return
            keys = keys.after(rows[-1][0])

    def with_prefix(self, prefix: bytes) -> Iterator[KeyValue]:
        """The present keys that begin with a prefix, whose last byte is not 0xff."""
        keys = KeyRange.of_prefix(prefix)
        for key, revision, sub, created, version, lease, _ in self.entries(
            keys, self.revisions()[1]
        ):
            value = self.value(revision << SUB_BITS | sub)
            yield KeyValue(key, value, created, revision, version, lease, sub)

    def keys_ending_in(self, ending: bytes) -> Iterator[bytes]:
        """The present keys with this ending. Very long keys are truncated."""
        keys = KeyRange(b"", None)
        while True:
            with self._errors():
                ((last, found),) = self._rows(*sql.KEYS_ENDING_IN.bind(keys, ending, PAGE_ROWS))
            if last is None:
                return
            yield from map(bytes.fromhex, json.loads(found))
            keys = keys.after(last)

    def changes(self, after: int, through: int, key: bytes | None = None) -> Iterator[Row]:
        """Id, key, version, whether deleted, and bytes of the value; newest first."""
        if key is None:
            return self._newest_first(_CHANGES, after, through)
        return self._newest_first(_CHANGES_OF_KEY, after, through, key)

    def replaced_sizes(self, after: int, through: int) -> Iterator[Row]:
        """Id and key of each change, and the size of the version that it replaced, or None."""
        return self._newest_first(_REPLACED_SIZES, after, through)

    def value(self, version_id: int) -> bytes:
        """The value of a version that a page has named."""
        try:  # `_errors` would take as long as the statement
            rows = self._rows(_VALUE, (version_id,))
        except apsw.Error:
            with self._errors():
                raise
        if not self._file.has_locks:  # with locks, even a replaced file has the right value
            self._require_current()
        if not rows:
            raise Outdated(_COMPACTED)
        return self._verified(rows[0])

    def edits(self, version_ids: Sequence[int]) -> Iterator[tuple[bytes | None, bytes]]:
        """The value that each version replaced, if any, and its own. They are read as one page."""
        with self._errors(), self._db:
            compact_revision = self._rows(schema.READ_STATE)[0][1]
            found = [self._rows(_EDIT, (each,)) for each in version_ids]
        for version_id, rows in zip(version_ids, found, strict=True):
            if not rows or compact_revision >= revision_of(version_id):
                raise Outdated(_COMPACTED)
            replaced, own = rows[0][:5], rows[0][5:]
            yield None if replaced[0] is None else self._verified(replaced), self._verified(own)

    def close(self) -> None:
        self._file.close()

    def _verified(self, pieces: Row) -> bytes:
        version_id, key, crc, around, value = pieces
        if around and isinstance(value, bytes) and extend(extend(0, around), value) == crc:
            return value
        location = DamagedRow(
            key if isinstance(key, bytes) else b"", revision_of(version_id)
        ).location
        raise StorageError(
            f"{location} is damaged in {self.path}: read it from another member or a backup"
        )

    def _newest_first(self, statement: str, after: int, through: int, *key: bytes) -> Iterator[Row]:
        last = last_id(through)
        while rows := self._page(after, statement, (last, last_id(after), PAGE_ROWS, *key)):
            yield from rows
            last = rows[-1][0] - 1

    def _page(self, revision: int, statement: str, parameters: Row) -> list[Row]:
        """The rows of a statement that needs the state at `revision`, or the changes after it."""
        with self._errors(), self._db:
            compact_revision = self._rows(schema.READ_STATE)[0][1]
            rows = self._rows(statement, parameters)
        if compact_revision > revision:
            raise Outdated(_COMPACTED)
        return rows

    def _rows(self, statement: str, parameters: Row = ()) -> list[Row]:
        rows: list[Row] = self._cursor.execute(statement, parameters).fetchall()
        return rows

    def _check(self) -> None:
        self._db.pragma("cache_size", -_PAGE_CACHE_KIB)
        if examine(self.path, self._db):
            raise StorageError(f"{self.path} contains no data")
        stamp = self._file.stamp()
        try:
            check_wal_matches(self.path, self._db, None)
        except StartupError:
            # A running node has checked this at its start, and its writes can mislead the check.
            if self._file.stamp() == stamp:
                raise

    @contextmanager
    def _errors(self) -> Iterator[None]:
        """Whatever was read from a file that has changed is void, errors included."""
        try:
            with _described(self.path):
                yield
        except KvshimError:
            self._require_current()
            raise
        self._require_current()

    def _require_current(self) -> None:
        if not self._file.is_current():
            raise Outdated(f"{self.path} was replaced while it was being read: try again")


def store_in(data_dir: Path) -> Path | None:
    """The store that a data directory uses; None if it has none. Raises `KvshimError`."""
    with _described(data_dir):
        found = map(STORE.fullmatch, os.listdir(data_dir))
        generations = {int(match[1]) for match in found if match is not None and not match[2]}
    if len(generations) > 1:  # a snapshot is being installed, or a crash interrupted that
        generations &= {_generation_in_use(data_dir)}
    return data_dir / f"kv-{generations.pop()}.db" if generations else None


def _generation_in_use(data_dir: Path) -> int:
    log = data_dir / RAFT_NAME
    if not exists(log):  # a front end's cache
        note = read_member(data_dir)
        return note.generation if note is not None else 0
    with _described(log), closing(UntouchedFile(log)) as file:
        return load_state(file.db, log).generation


@contextmanager
def _described(path: Path) -> Iterator[None]:
    try:
        yield
    except (apsw.Error, UnicodeDecodeError) as error:
        raise StorageError(f"cannot read {path}: {storage_error(error)}") from error
    except LogError as error:
        raise StorageError(str(error)) from error
    except OSError as error:
        raise StorageError(f"cannot read {path}: {error.strerror or error}") from error
