"""The statements on keys and their versions, each with the reason for its shape.

Parameters are numbered alike everywhere: ?1 first key, ?2 end of the range, ?3 the last id that the
read may see (`backend.version_ids.last_id`), ?4 the largest number of rows, -1 for all. Each
statement over a range exists twice, because `key < ?2` must be in the text for SQLite to stop the
scan there.
"""

import re
from typing import Final

from kvshim.base.types import KeyRange

_RANGE: Final = "key >= ?1 AND key < ?2"
_FROM_KEY: Final = "key >= ?1"

Binding = bytes | int | None


def _parameters(text: str) -> int:
    return max(int(number) for number in re.findall(r"\?(\d)", text))


def _with_range(text: str, condition: str) -> str:
    return re.sub(r"(\w+\.|):range", lambda table: condition.replace("key", f"{table[1]}key"), text)


class Ranged:
    """A statement over a range of keys, with and without an end."""

    __slots__ = ("_bounded", "_bounded_parameters", "_unbounded", "_unbounded_parameters")

    def __init__(self, bounded: str, unbounded: str) -> None:
        self._bounded, self._bounded_parameters = bounded, _parameters(bounded)
        self._unbounded, self._unbounded_parameters = unbounded, _parameters(unbounded)

    @classmethod
    def of(cls, text: str) -> Ranged:
        """Parse a text in which `:range`, or `t.:range`, stands for the condition on the key."""
        return cls(_with_range(text, _RANGE), _with_range(text, _FROM_KEY))

    def bind(
        self, keys: KeyRange, third: Binding = None, fourth: Binding = None
    ) -> tuple[str, tuple[Binding, ...]]:
        """The text for this range and its parameters."""
        parameters = (keys.start, keys.end, third, fourth)
        if keys.end is None:
            return self._unbounded, parameters[: self._unbounded_parameters]
        return self._bounded, parameters[: self._bounded_parameters]


# --- the live keyspace -------------------------------------------------------------------------

# Another program may have stored text or a number.
_VALUE: Final = "CAST(v.value AS BLOB)"
_LENGTH: Final = f"iif(typeof(v.value) = 'blob', length(v.value), length({_VALUE}))"
_AROUND: Final = "CAST(v.head AS BLOB), CAST(v.tail AS BLOB)"
_PIECES: Final = f"{_VALUE}, {_AROUND}, v.crc"


def _row(table: str) -> str:
    """The columns of the version `v`, with the key and the numbers that `table` has for it."""
    numbers = f"{table}.create_id, {table}.id, {table}.version, {table}.lease"
    return f"{numbers}, {_VALUE}, {_AROUND}, CAST({table}.key AS BLOB), v.crc"


CREATE_ID: Final = 0
ID: Final = 1
VERSION: Final = 2
LEASE: Final = 3
VALUE: Final = 4
HEAD: Final = 5
TAIL: Final = 6
KEY: Final = 7
CRC: Final = 8
DELETED: Final = 9
"""Positions in such a row. Only the rows of events and exports have the last one."""

# Along the keys, with one lookup in `history` for each. A key that names a missing version, or
# another one than its own, gets NULLs, which fail `mvcc.row_check`.
_NAMED: Final = """LEFT JOIN history v
    ON v.id = k.id AND v.key = k.key AND v.create_id = k.create_id AND v.version = k.version"""

_LIVE: Final = f"FROM kv k {_NAMED} WHERE k.:range ORDER BY k.key LIMIT ?4"

GET_LIVE_PAIR: Final = f"SELECT {_PIECES}, k.id FROM kv k {_NAMED} WHERE k.key = ?1"

GET_LIVE_ROW: Final = f"SELECT {_row('k')} FROM kv k {_NAMED} WHERE k.key = ?1"

# The present version by two ways, for a key whose row in `kv` may be damaged.
GET_LIVE_CANDIDATES: Final = f"""SELECT {_row("v")} FROM kv k CROSS JOIN history v
    ON v.id IN (k.id, (SELECT max(s.id) FROM history s WHERE s.create_id = k.create_id))
    WHERE k.key = ?1 AND v.key = k.key AND (v.id = k.id OR v.version = k.version)
    ORDER BY v.id DESC"""

LIVE_ROWS: Final = Ranged.of(f"SELECT {_row('k')} {_LIVE}")

LIVE_LIVES: Final = Ranged.of("SELECT key, create_id FROM kv WHERE :range ORDER BY key")

FIRST_UNCONFIRMED: Final = Ranged.of(
    f"SELECT k.key FROM kv k {_NAMED} WHERE k.:range AND v.id IS NULL LIMIT 1"
)

# For sorting, filtering and lists of keys: the numbers, the key, and whether `history` agrees.
LIVE_BARE: Final = Ranged.of(f"""SELECT k.create_id, k.id, k.version, k.lease, CAST(k.key AS BLOB),
    v.lease = k.lease {_LIVE}""")

# For a list of keys alone, with the fewest columns. The key is NULL unless `history` agrees.
LIVE_KEYS: Final = Ranged.of(f"""SELECT k.create_id, k.id, k.version,
    iif(v.lease = k.lease, CAST(k.key AS BLOB), NULL) {_LIVE}""")

GET_PAIR: Final = f"SELECT {_PIECES}, v.id FROM history v WHERE v.id = ?1"

# Pairs end to end, and the sum of their checksums, which a missing version changes too. Few keys
# have a lease, and so a tail.
_JOINED: Final = """CAST(group_concat(
        CASE WHEN v.tail = x'' THEN v.head || v.value ELSE v.head || v.value || v.tail END, ''
    ) AS BLOB), ifnull(sum(ifnull(v.crc, 1)), 0)"""

# Joining in SQLite yields one row in place of one Python object per key, and holds no GIL: 1.4
# times as fast as fetching the pairs and joining them in Python. The range is all of the chunk, so
# that no inner SELECT copies each value once more. A test checks that SQLite walks `kv` along its
# key.
LIVE_CHUNK: Final = Ranged.of(f"SELECT {_JOINED} FROM kv k {_NAMED} WHERE k.:range")

# The root of `history`, and id and size of the present versions up to the id ?3 above ?4 bytes.
LARGE_VALUES: Final = Ranged.of("""SELECT
        (SELECT CAST(rootpage AS INTEGER) FROM sqlite_schema WHERE name = 'history'),
        json_group_array(json_array(CAST(id AS INTEGER), CAST(size + length(key) AS INTEGER)))
    FROM kv WHERE :range AND id <= ?3 AND size + length(key) > ?4""")

LIVE_COUNT: Final = Ranged.of("SELECT count(*) FROM kv WHERE :range")

LIVE_EXTENT: Final = Ranged.of("""SELECT coalesce(sum(size), 0), count(*), max(key)
    FROM (SELECT key, size FROM kv WHERE :range ORDER BY key LIMIT ?4)""")

# --- an older revision -------------------------------------------------------------------------

# The lives that contain a revision: at most one of each key, so the two halves are disjoint. The
# newest version of an ended life is its deletion, which is newer than the revision.
_LIVES: Final = """SELECT key, create_id, id, size, version FROM kv
        WHERE :range AND create_id <= ?3
    UNION ALL SELECT key, create_id, delete_id, 0, 0 FROM ended
        WHERE :range AND create_id <= ?3 AND delete_id > ?3"""

# A life without later changes is at its newest version. Any other costs one seek.
_VERSION_AT: Final = """CASE WHEN l.id <= ?3 THEN l.id ELSE (SELECT s.id FROM history s
    WHERE s.create_id = l.create_id AND s.id <= ?3 ORDER BY s.id DESC LIMIT 1) END"""

# As `_NAMED`. An imported life may have no version that old, which is not damage.
_NAMED_AT: Final = f"""LEFT JOIN history v ON v.id = {_VERSION_AT}
        AND v.key = l.key AND v.create_id = l.create_id AND (l.id > ?3 OR v.version = l.version)
    WHERE v.id IS NOT NULL OR {_VERSION_AT} IS NOT NULL"""

# `LIMIT -1` keeps SQLite from dropping the inner ORDER BY, which merges the two halves by key as
# they are read. Sorted outside instead, a page would cost the whole range.
_ALL_AT: Final = f"FROM ({_LIVES} ORDER BY key LIMIT -1) l {_NAMED_AT}"
_AT: Final = f"{_ALL_AT} LIMIT ?4"

GET_PAIR_AT: Final = f"""SELECT {_PIECES}, ifnull(v.id, l.id)
    FROM ({_LIVES.replace(":range", "key = ?1")}) l {_NAMED_AT}"""


def _rows_at(value: str) -> Ranged:
    return Ranged.of(f"""SELECT l.create_id, ifnull(v.id, l.id), v.version, v.lease, {value},
        {_AROUND}, CAST(l.key AS BLOB), v.crc {_AT}""")


ROWS_AT: Final = _rows_at(_VALUE)

# With the length in place of the value. Only its encoded pair confirms an older version.
BARE_AT: Final = _rows_at(_LENGTH)

# As `LIVE_CHUNK`. A list under writes reads all but its first chunk by this.
CHUNK_AT: Final = Ranged.of(f"SELECT {_JOINED} {_ALL_AT}")

# `length` of a BLOB column reads no byte of its value. The halves are merged as in `_AT`.
EXTENT_AT: Final = Ranged.of(f"""SELECT coalesce(sum(CASE WHEN id <= ?3 THEN size ELSE
        (SELECT length(s.head) + length(s.value) + length(s.tail) FROM history s
            WHERE s.create_id = l.create_id AND s.id <= ?3 ORDER BY s.id DESC LIMIT 1) END), 0),
    count(*), max(key) FROM ({_LIVES} ORDER BY key LIMIT ?4) l""")

COUNT_AT: Final = Ranged.of(f"SELECT count(*) FROM ({_LIVES})")

# --- sizes: one row with a JSON array, since each row takes the GIL; no value is read ------------

KEY_BYTES_READ: Final = 512
"""These statements return only this much of each key."""

_KEY_START: Final = f"hex(substr(key, 1, {KEY_BYTES_READ}))"
_PAIR_LENGTH: Final = "length(head) + length(value) + length(tail)"

# Of the first ?4 keys: the last one, and those that end in ?3.
KEYS_ENDING_IN: Final = Ranged.of(f"""SELECT max(key),
        json_group_array({_KEY_START}) FILTER (WHERE substr(key, -length(?3)) = ?3)
    FROM (SELECT key FROM kv WHERE :range ORDER BY key LIMIT ?4)""")

KEY_SIZES_AT: Final = Ranged.of(f"""SELECT max(key), json_group_array(json_array({_KEY_START},
        length(key) + ifnull(CASE WHEN id <= ?3 THEN size ELSE (SELECT {_PAIR_LENGTH} FROM history s
            WHERE s.create_id = l.create_id AND s.id <= ?3 ORDER BY s.id DESC LIMIT 1) END, 0)))
    FROM ({_LIVES} ORDER BY key LIMIT ?4) l""")

# The ?2 versions after the id ?1.
CHANGE_SIZES: Final = f"""SELECT json_group_array(json_array(id, start, ends, size, replaced))
    FROM (SELECT id, {_KEY_START} AS start, deleted IS 1 AS ends,
            ifnull(length(key) + {_PAIR_LENGTH}, 0) AS size,
            ifnull((SELECT length(key) + {_PAIR_LENGTH} FROM history p
                WHERE p.create_id = h.create_id AND p.id < h.id ORDER BY p.id DESC LIMIT 1), 0
            ) AS replaced
        FROM history h WHERE id > ?1 ORDER BY id LIMIT ?2)"""

# --- events of past revisions: ?3 first id, ?4 last id -------------------------------------------

# The version before an event is the newest one of the same life and an older main revision.
_PREV: Final = """LEFT JOIN history p ON p.id = (SELECT s.id FROM history s
        WHERE s.create_id = v.create_id AND s.id < v.id >> 24 << 24
        ORDER BY s.id DESC LIMIT 1)"""


def _events(source: str, condition: str) -> tuple[str, str]:
    """The statement without the replaced versions, and the one with them, as `GET_PAIR`'s."""
    columns = f"{_row('v')}, v.deleted"
    replaced = """CAST(p.value AS BLOB), CAST(p.head AS BLOB), CAST(p.tail AS BLOB),
        iif(p.key = v.key, p.crc, NULL), p.id"""
    which = f"WHERE {condition} AND v.id >= ?3 AND v.id <= ?4 ORDER BY v.id"
    return (
        f"SELECT {columns} FROM {source} {which}",
        f"SELECT {columns}, {replaced} FROM {source} {_PREV} {which}",
    )


EVENTS_IN_RANGE: Final = [Ranged.of(text) for text in _events("history v NOT INDEXED", "v.:range")]

# A key's events are those of its lives, which are few even in a store with many changes.
EVENTS_OF_KEY: Final = _events(
    """(SELECT create_id FROM kv WHERE key = ?1 AND ?2 IS NOT NULL
            UNION ALL SELECT create_id FROM ended WHERE key = ?1) l
        CROSS JOIN history v INDEXED BY history_life""",
    "v.create_id = l.create_id",
)

# Versions after the id ?1, ?2 of them, each with the value that it replaced; NULL for a new key.
VERSIONS_WITH_PREVIOUS: Final = """SELECT id, CAST(key AS BLOB), deleted, CAST(value AS BLOB),
        (SELECT CAST(p.value AS BLOB) FROM history p
            WHERE p.create_id = h.create_id AND p.id < h.id ORDER BY p.id DESC LIMIT 1)
    FROM history h WHERE id > ?1 ORDER BY id LIMIT ?2"""

# --- changes -------------------------------------------------------------------------------------

ROW_COUNTS: Final = (64, 48, 32, 24, 16, 12, 8, 6, 4, 3, 2, 1)
"""The numbers of rows for which statements exist. SQLite's cache keeps them; one for each number
would take some MiB.
"""

_MOST_ROWS: Final = tuple(
    max([count for count in ROW_COUNTS if count <= rows], default=0) for rows in range(65)
)


def most_rows(rows: int) -> int:
    """The highest of `ROW_COUNTS` up to `rows`."""
    return _MOST_ROWS[min(rows, ROW_COUNTS[0])]


class Insert:
    """A statement that inserts several rows.

    It does not use `OR ABORT`, the default, which keeps a copy of the changed pages for each
    statement of more than one row. A batch is rolled back as a whole.
    """

    __slots__ = ("_texts", "columns")

    def __init__(self, into: str, columns: int, constants: str = "") -> None:
        self.columns = columns
        row = f"({','.join('?' * columns)}{constants})"
        self._texts = {count: f"{into} VALUES {','.join([row] * count)}" for count in ROW_COUNTS}

    def of(self, rows: int) -> str:
        """The text for one of `ROW_COUNTS`."""
        return self._texts[rows]


# All stored columns, in the order of `schema.CREATE_TABLES`. apsw hashes the text at each use.
INSERT_LIVE: Final = Insert("INSERT OR FAIL INTO kv", 6)

REPLACE_LIVE: Final = Insert("REPLACE INTO kv", 6)

INSERT_VERSIONS: Final = Insert("INSERT OR FAIL INTO history", 10)

INSERT_DELETIONS: Final = Insert(
    """INSERT OR FAIL INTO history
    (id, create_id, crc, key, head, version, lease, deleted, tail, value)""",
    5,
    ",0,0,1,x'',x''",
)

INSERT_ENDED: Final = Insert("INSERT OR FAIL INTO ended", 3)

# The versions from the id ?1 on are deletions.
INSERT_ENDED_SINCE: Final = """INSERT OR FAIL INTO ended
    SELECT key, create_id, id FROM history WHERE id >= ?1"""

DELETE_LIVE_RANGE: Final = Ranged.of("DELETE FROM kv WHERE :range")

_DELETE_LIVE: Final = {
    count: f"DELETE FROM kv WHERE key IN ({','.join('?' * count)})" for count in ROW_COUNTS
}

LOOKED_UP_BYTES_MAX: Final = 64 << 10

# For a longer version the columns of `history` are NULL.
_LIVE_ROWS_OF: Final = {
    count: f"""SELECT {_row("k")}
    FROM (VALUES {",".join(["(?)"] * count)}) wanted CROSS JOIN kv k ON k.key = wanted.column1
    {_NAMED} AND k.size <= {LOOKED_UP_BYTES_MAX}"""
    for count in ROW_COUNTS
}


def delete_live(keys: int) -> str:
    """The statement that deletes `keys` keys; `keys` is one of `ROW_COUNTS`."""
    return _DELETE_LIVE[keys]


def live_rows_of(keys: int) -> str:
    """Like `GET_LIVE_ROW` for `keys` keys, one of `ROW_COUNTS`."""
    return _LIVE_ROWS_OF[keys]


# --- versions that another store has made: ?1 the first, ?2 the last id of a revision -------------

COUNT_VERSIONS: Final = "SELECT count(*) FROM history"

NEWEST_AT: Final = "SELECT max(id) FROM history WHERE id >= ?1 AND id <= ?2"

OLDEST_LIFE_AT: Final = """SELECT min(create_id) FROM history INDEXED BY history_life
    WHERE create_id >= ?1 AND create_id <= ?2"""

# --- physical compaction -------------------------------------------------------------------------

# A JSON array of the ids that are dead at the revision whose first and last id are ?3 and ?4. One
# row, since each row takes the GIL.
_DEAD: Final = """json_group_array(id) FILTER (WHERE (deleted AND id < ?3)
    OR EXISTS (SELECT 1 FROM history n
        WHERE n.create_id = h.create_id AND n.id > h.id AND n.id <= ?4))"""

# Of the ?2 versions after the id ?1, with the last id.
DEAD_VERSIONS: Final = f"""SELECT max(id), {_DEAD} FROM (SELECT id, create_id, deleted FROM history
    WHERE id > ?1 AND id <= ?4 ORDER BY id LIMIT ?2) h"""

# Of the versions in the JSON array ?1. A damaged index alone must not remove a version.
DEAD_AMONG: Final = f"SELECT {_DEAD} FROM history h WHERE id IN (SELECT value FROM json_each(?1))"

# These three read no page of the table `history`. The life of the ?3-th version after the life ?1:
NTH_LIFE: Final = """SELECT max(create_id) FROM (SELECT create_id FROM history
    INDEXED BY history_life WHERE create_id > ?1 AND create_id <= ?2 ORDER BY create_id LIMIT ?3)"""

# At most ?4 versions, of the lives after ?1 and up to ?2, that were replaced up to the id ?3.
REPLACED_IN_LIVES: Final = """SELECT json_group_array(id) FROM (SELECT id FROM history h
    INDEXED BY history_life WHERE create_id > ?1 AND create_id <= ?2 AND id < ?3
        AND (SELECT 1 FROM history n
            WHERE n.create_id = h.create_id AND n.id > h.id AND n.id <= ?3) LIMIT ?4)"""

# The key of the ?2-th ended life after ?1, and up to it at most ?4 deletions below the id ?3.
ENDED_BEFORE: Final = """SELECT until, (SELECT json_group_array(CAST(delete_id AS INTEGER)) FROM (
        SELECT delete_id FROM ended WHERE key > ?1 AND key <= until AND delete_id < ?3 LIMIT ?4))
    FROM (SELECT max(key) AS until
        FROM (SELECT key FROM ended WHERE key > ?1 ORDER BY key LIMIT ?2))"""

# ?1 is a JSON array of ids.
DELETE_VERSIONS: Final = "DELETE FROM history WHERE id IN (SELECT value FROM json_each(?1))"

# The lives that these versions end.
DELETE_ENDED: Final = """DELETE FROM ended WHERE (key, create_id) IN (SELECT h.key, h.create_id
    FROM json_each(?1) ids CROSS JOIN history h ON h.id = ids.value WHERE h.deleted)"""

# --- hashing: ?1 last id of the compact revision, ?2 of the one hashed, ?3 of "alive at", ---------
# --- ?4 where the last slice ended

ANY_ALIVE: Final = """SELECT EXISTS (SELECT 1 FROM kv WHERE create_id <= ?1)
    OR EXISTS (SELECT 1 FROM ended WHERE create_id <= ?1 AND delete_id > ?1)"""

# A deletion at a revision: ?1 the first, ?2 the last id of it.
ANY_DELETED: Final = """SELECT EXISTS (SELECT 1 FROM history
    WHERE id >= ?1 AND id <= ?2 AND deleted)"""

# Up to the compact revision only versions count that are alive at ?3, whether or not physical
# compaction has removed the others yet. Those have no value here, but a row: they cost time too.
HASHED_VERSIONS: Final = """SELECT id, CASE WHEN deleted THEN CAST(key AS BLOB) END,
        CAST(head AS BLOB),
        CASE WHEN id > ?1 OR (deleted = 0 AND NOT EXISTS (SELECT 1 FROM history n
            WHERE n.create_id = h.create_id AND n.id > h.id AND n.id <= ?3))
        THEN ifnull(CAST(value AS BLOB), x'') END, CAST(tail AS BLOB)
    FROM history h WHERE id > ?4 AND id <= ?2 ORDER BY id"""

# What a finished compaction leaves of the versions up to ?4, in order: everything above the compact
# revision, the deletions made at it (?1 its first id, ?2 its last), and what is alive there. ?3 is
# where the last slice ended. The last column tells these from the others, which cost time too.
EXPORTED_VERSIONS: Final = f"""SELECT {_row("v")}, deleted,
        id > ?2 OR CASE WHEN deleted THEN id >= ?1 ELSE NOT EXISTS (SELECT 1 FROM history n
            WHERE n.create_id = v.create_id AND n.id > v.id AND n.id <= ?2) END
    FROM history v WHERE id > ?3 AND id <= ?4 ORDER BY id"""
