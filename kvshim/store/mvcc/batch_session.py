"""The writing connection within a batch: buffers changes of single keys, and writes them together.

Each statement releases the interpreter's lock, and a busy event loop returns it late, which costs
more than the row. A batch therefore fetches the keys that its commands name by one statement, and
writes their rows by one statement for each table. Every other statement on the connection first
writes the buffered rows, and so sees them.
Runs in a batch, possibly on the event loop: must not block.
"""

from collections.abc import Callable, Generator, Iterable
from typing import Any, Final

from kvshim.base.errors import DamagedRow
from kvshim.base.types import KeyRange
from kvshim.store.backend import schema
from kvshim.store.backend import statements as sql
from kvshim.store.backend.redo_session import RedoSession
from kvshim.store.backend.session import Row, Session
from kvshim.store.mvcc.row_check import WITHHELD, damaged, has_numbers, is_intact_put

VERSIONS_MAX: Final = 64
"""Versions that are buffered."""

BYTES_MAX: Final = 1 << 20
"""Bytes of cached keys with their values."""

KEY_BYTES: Final = 512
"""Bytes that a cached key takes besides itself and its value."""

ROWS_BYTES: Final = 64
"""About what the numbers in the rows of one change take in the file."""


class BatchSession(Session):
    """`live`, `put` and `delete` are for single keys. All other methods work as on any session."""

    __slots__ = ("_bytes", "_changed", "_ended", "_known", "_versions", "_writer", "may_withhold")

    def __init__(self, session: RedoSession, may_withhold: Callable[[DamagedRow], bool]) -> None:
        super().__init__(session.db, cursor=session.cursor)
        self._writer = session
        self.may_withhold = may_withhold
        """See `ApplyHooks.may_withhold`."""
        self._known: dict[bytes, Row | None] = {}
        """Keys with their present versions, None for an absent key."""
        self._bytes = 0
        """Approximate size of `_known`."""
        self._changed: dict[bytes, Row] = {}
        self._versions: list[object] = []
        self._ended: list[object] = []
        """Buffered rows of the table `kv`, and the columns of those of `history` and `ended`."""

    def prefetch(self, keys: Iterable[bytes]) -> None:
        """Fetch the keys that `live` will be asked for. Long or damaged rows are left to it."""
        for part in _parts([key for key in dict.fromkeys(keys) if key not in self._known], 1):
            self._known.update(dict.fromkeys(part))
            for row in super().all(sql.live_rows_of(len(part)), part):
                if is_intact_put(row):
                    self._remember(row[sql.KEY], row)
                else:
                    self._known.pop(row[sql.KEY], None)

    def live(self, key: bytes) -> Row | None:
        """create_id, id, version, lease, value, head and tail of a key's present version.

        See `usable` for a damaged one.
        """
        if key not in self._known:
            row = super().one(sql.GET_LIVE_ROW, (key,))
            self._remember(key, None if row is None else self.usable(row))
        return self._known[key]

    def usable(self, row: Row) -> Row:
        """Verify the row of a present key. Raises `DamagedRow`, unless its value may be `WITHHELD`.

        The key's numbers are stored twice. Unless `history` has them intact, the damage is there,
        and those of `kv` are right.
        """
        if is_intact_put(row):
            return row
        key = row[sql.KEY]
        error = damaged(key, row[sql.ID])
        if not self.may_withhold(error):
            raise error
        for candidate in super().all(sql.GET_LIVE_CANDIDATES, (key,)):
            if is_intact_put(candidate):
                return candidate
        if not has_numbers(row):
            raise error
        return (*row[: sql.VALUE], WITHHELD, b"", b"", key)

    def put(self, key: bytes, row: Row, crc: int) -> None:
        """Make `row`, in the form of `live`, the key's next version."""
        create_id, version_id, version, lease, value, head, tail = row
        size = len(head) + len(value) + len(tail)
        self._changed[key] = (key, create_id, version_id, version, lease, size)
        self._versions += (version_id, create_id, version, lease, 0, crc, key, head, tail, value)
        self._writer.count_bytes(size + 2 * len(key) + ROWS_BYTES)
        self._remember(key, row)
        self._write_if_full()

    def delete(self, key: bytes, create_id: int, version_id: int, crc: int, pair: bytes) -> None:
        """End the life of a present key."""
        self._changed.pop(key, None)
        self._versions += (version_id, create_id, 0, 0, 1, crc, key, pair, b"", b"")
        self._ended += (key, create_id, version_id)
        self._writer.count_bytes(len(pair) + len(key) + ROWS_BYTES)
        self._remember(key, None)
        self._write_if_full()

    def delete_range(self, keys: KeyRange, deletions: list[object]) -> None:
        """Delete all keys of a range; `deletions` has the columns of `INSERT_DELETIONS`."""
        self._writer.end_sharing()
        self.run(*sql.DELETE_LIVE_RANGE.bind(keys))
        self._insert(sql.INSERT_DELETIONS, deletions)
        self.run(sql.INSERT_ENDED_SINCE, (deletions[0],))

    def write(self) -> None:
        """Write the buffered rows."""
        if not self._versions:
            return
        changed, versions, ended = self._changed.values(), self._versions, self._ended
        self._changed, self._versions, self._ended = {}, [], []
        if ended:
            for part in _parts(ended[:: sql.INSERT_ENDED.columns], 1):
                self._writer.run(sql.delete_live(len(part)), part)
        created: list[object] = []
        replaced: list[object] = []
        for row in changed:
            (created if row[3] == 1 else replaced).extend(row)
        self._insert(sql.INSERT_LIVE, created)  # a new key that exists already is damage, and fails
        self._insert(sql.REPLACE_LIVE, replaced)
        self._insert(sql.INSERT_VERSIONS, versions)
        self._insert(sql.INSERT_ENDED, ended)

    def run(self, sql: str, parameters: Row = ()) -> None:
        self.write_and_invalidate()
        self._writer.run(sql, parameters)

    def many(self, sql: str, rows: Iterable[Row]) -> None:
        self.write_and_invalidate()
        self._writer.many(sql, rows)

    def one(self, sql: str, parameters: Row = ()) -> Row | None:
        if sql != schema.ONE_LEASE:  # each put with a lease runs it
            self.write()
        return super().one(sql, parameters)

    def all(self, sql: str, parameters: Row = ()) -> list[Row]:
        self.write()
        return super().all(sql, parameters)

    def iterate(self, sql: str, parameters: Row = ()) -> Generator[Row]:
        self.write()
        return super().iterate(sql, parameters)

    def write_and_invalidate(self) -> None:
        """Write the buffer and clear the cache: the next statement may change any key."""
        self.write()
        self._known.clear()
        self._bytes = 0

    def _remember(self, key: bytes, row: Row | None) -> None:
        self._bytes += len(key) + KEY_BYTES + (0 if row is None else len(row[sql.VALUE]))
        if self._bytes > BYTES_MAX:
            self.write_and_invalidate()
        self._known[key] = row

    def _write_if_full(self) -> None:
        if len(self._versions) >= VERSIONS_MAX * sql.INSERT_VERSIONS.columns:
            self.write()

    def _insert(self, statement: sql.Insert, values: list[object]) -> None:
        if len(values) == statement.columns:  # a lone write
            self._writer.run(statement.of(1), tuple(values))
        elif values:
            for part in _parts(values, statement.columns):
                self._writer.run(statement.of(len(part) // statement.columns), part)


def _parts(values: list[Any], columns: int) -> list[Row]:
    """Split the values of rows into as few parts as possible that have a statement each."""
    parts: list[Row] = []
    begin = 0
    while begin < len(values):
        end = begin + columns * sql.most_rows((len(values) - begin) // columns)
        parts.append(tuple(values[begin:end]))
        begin = end
    return parts
