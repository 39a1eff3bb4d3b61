"""The scratch database of `store.salvage`, and the statements that fill the new store.

No statement sorts or keeps a set: SQLite would do that in memory.
"""

from pathlib import Path
from typing import Final

import apsw

from kvshim.base.files import create_private
from kvshim.store.backend.session import Session, open_writer

CACHE_BYTES: Final = 8 << 20

BEGIN_BULK: Final = "PRAGMA synchronous = OFF; PRAGMA journal_mode = OFF; BEGIN"
END_BULK: Final = "COMMIT; PRAGMA journal_mode = WAL"

# What was read:
#   named, ended, listed   the rows of `kv`, `ended` and `history_life`
#   found                  the intact versions, and where they are; page 0 stands for `supplied`
#   supplied               versions from elsewhere than the file
# What follows from it:
#   missing                versions that are listed, but not found
#   present                the new `kv`; a row whose version is not found is a lost key
#   doubted                single keys that are named as uncertain
#   kept                   the ids of the new `history`
_TABLES: Final = """
    CREATE TABLE named (key, create_id, id, version, lease, size, PRIMARY KEY (key, id))
        WITHOUT ROWID;
    CREATE INDEX named_life ON named(create_id);
    CREATE TABLE ended (key, create_id, id, PRIMARY KEY (key, create_id, id)) WITHOUT ROWID;
    CREATE INDEX ended_life ON ended(create_id);
    CREATE TABLE listed (create_id, id, PRIMARY KEY (create_id, id)) WITHOUT ROWID;
    CREATE TABLE found (key, create_id, id, version, lease, size, crc, page, offset);
    CREATE UNIQUE INDEX found_key ON found(key, id);
    CREATE INDEX found_id ON found(id);
    CREATE INDEX found_life ON found(create_id, id);
    CREATE TABLE supplied (
        id INTEGER PRIMARY KEY, create_id, version, lease, deleted, crc, key, head, tail, value);
    CREATE TABLE missing (create_id, id, PRIMARY KEY (create_id, id)) WITHOUT ROWID;
    CREATE TABLE present (key PRIMARY KEY, create_id, id, version, lease, size) WITHOUT ROWID;
    CREATE TABLE doubted (key PRIMARY KEY) WITHOUT ROWID;
    CREATE TABLE kept (id INTEGER PRIMARY KEY, found)"""


def open_scratch(path: Path, bytes_max: int) -> Session:
    """A new scratch database. It is never committed, so a small one stays in memory."""
    create_private(path).close()
    session = open_writer(path, None, CACHE_BYTES)
    session.db.pragma("max_page_count", max(bytes_max, CACHE_BYTES) // 4096)
    session.run(f"{BEGIN_BULK}; {_TABLES}")
    return session


def is_full(error: BaseException | None) -> bool:
    """True if the cause of an error is that a database could not grow."""
    return error is not None and (isinstance(error, apsw.FullError) or is_full(error.__cause__))


def insert(table: str, columns: int) -> str:
    """Adds a row, unless the table has one with its key."""
    return f"INSERT OR IGNORE INTO {table} VALUES ({','.join('?' * columns)})"


def _in(table: str, row: str, columns: str) -> str:
    same = " AND ".join(f"o.{column} = {row}.{column}" for column in columns.split())
    return f"EXISTS (SELECT 1 FROM {table} o WHERE {same})"


def _listed(row: str) -> str:
    return _in("listed", row, "create_id id")


def _found(row: str) -> str:
    return _in("found", row, "key id")


# --- gathering ---------------------------------------------------------------------------------

ANY_NAMED_NOT_FOUND: Final = f"SELECT 1 FROM named k WHERE NOT {_found('k')} LIMIT 1"

IS_NAMED: Final = "SELECT 1 FROM named WHERE key = ? AND id >> 24 = ? >> 24 AND version = ?"
IS_LISTED: Final = "SELECT 1 FROM listed WHERE create_id = ? AND id = ?"

# No checksum covers the sub-revisions, so `kv` and the index together outvote the row.
MISNUMBERED: Final = f"""SELECT k.id, k.create_id, f.rowid FROM named k CROSS JOIN found f
    ON f.key = k.key AND f.id BETWEEN k.id >> 24 << 24 AND k.id | 16777215
    WHERE f.version = k.version AND f.create_id >> 24 = k.create_id >> 24
        AND (f.id <> k.id OR f.create_id <> k.create_id) AND {_listed("k")}"""
RENUMBER: Final = "UPDATE OR REPLACE found SET id = ?, create_id = ? WHERE rowid = ?"

LOST_DELETIONS: Final = f"""SELECT key, create_id, id FROM ended e
    WHERE {_listed("e")} AND NOT {_in("found", "e", "id")}"""

NEWEST_ATTESTED: Final = f"""SELECT max((SELECT ifnull(max(id), 0) FROM found),
    (SELECT ifnull(max(id), 0) FROM named k WHERE {_listed("k")}))"""

# ?1 is the last id of the store's revision.
NOTE_MISSING: Final = f"""DELETE FROM missing; INSERT INTO missing SELECT * FROM listed l
    WHERE id <= ?1 AND NOT {_in("found", "l", "id")}"""

SUPPLIED: Final = "SELECT * FROM supplied WHERE id = ?"

# --- donors ------------------------------------------------------------------------------------

# For each missing version, the ids between its intact neighbours.
MISSING_SPANS: Final = """SELECT (SELECT max(id) + 1 FROM found WHERE id < m.id),
    (SELECT min(id) - 1 FROM found WHERE id > m.id) FROM missing m"""

CHECKSUMS_AT: Final = "SELECT crc FROM found WHERE id = ?"

IS_KNOWN_LIFE: Final = """SELECT 1 FROM listed WHERE create_id = ?1
    UNION ALL SELECT 1 FROM named WHERE create_id = ?1
    UNION ALL SELECT 1 FROM ended WHERE create_id = ?1 LIMIT 1"""

# --- the present keys --------------------------------------------------------------------------

DROP_MISSPELLED: Final = f"""DELETE FROM named AS k
    WHERE NOT {_found("k")} AND {_in("found", "k", "create_id id")}"""

ALL_KEYS: Final = "SELECT key FROM named UNION SELECT key FROM found ORDER BY key"


def _newest(table: str) -> str:
    return f"""SELECT create_id, id, version, lease, size, {_listed("r")} FROM {table} r
        WHERE key = ? ORDER BY id DESC LIMIT 1"""


NEWEST_NAMED: Final = _newest("named")
NEWEST_FOUND: Final = _newest("found")

# For a key and a life: does `ended` attest a deletion that is not known to be another key's?
IS_ENDED: Final = f"""SELECT 1 FROM ended e WHERE key = ? AND create_id >= ?
    AND NOT {_in("found", "e", "id")} LIMIT 1"""

# For a life and an id. An entry that is one bit away from a version which the index lacks is that
# version's entry, unless a donor supplied it: the index also lacks what was compacted here.
# SQLite has no XOR.
_DIFFERENCE: Final = "((f.id | m.id) - (f.id & m.id))"
HAS_MISSING_SUCCESSOR: Final = f"""SELECT 1 FROM missing m WHERE create_id = ? AND id > ?
    AND NOT EXISTS (SELECT 1 FROM found f WHERE f.create_id = m.create_id AND NOT {_listed("f")}
        AND f.page <> 0 AND {_DIFFERENCE} & ({_DIFFERENCE} - 1) = 0) LIMIT 1"""

OF_UNKNOWN_KEYS: Final = f"""SELECT id FROM missing m WHERE NOT ({_in("found", "m", "create_id")}
    OR {_in("named", "m", "create_id")} OR {_in("ended", "m", "create_id")})"""

PRESENT: Final = "SELECT * FROM present"
LOST_KEYS: Final = f"SELECT key FROM present p WHERE NOT {_found('p')}"
COUNT_KEPT: Final = f"SELECT count(*) FROM present p WHERE {_found('p')}"
LEASES_IN_USE: Final = "SELECT lease FROM present WHERE lease <> 0"
HAS_LEASE: Final = "SELECT 1 FROM present WHERE key = ? AND lease = ?"

DOUBTED: Final = "SELECT key FROM doubted"
NEXT_DOUBTED: Final = "SELECT key FROM doubted WHERE key >= ? ORDER BY key LIMIT 1"

# --- the history: ?1 the first, ?2 the last id of the compact revision -------------------------


def _outlives_compaction(row: str) -> str:
    """For a version that is not a present one."""

    def has_successor(condition: str) -> str:
        return " OR ".join(
            f"EXISTS (SELECT 1 FROM {table} n WHERE n.create_id = {row}.create_id AND {condition})"
            for table in ("found", "missing")
        )

    return f"""({row}.id >= ?1 OR (({has_successor("n.id > ?2")})
        AND NOT ({has_successor(f"n.id > {row}.id AND n.id <= ?2")})))"""


ANY_NEEDED_MISSING: Final = f"SELECT 1 FROM missing m WHERE {_outlives_compaction('m')} LIMIT 1"

_IS_PRESENT: Final = _in("present", "f", "key id")
_NEEDED: Final = f"FROM found f WHERE {_IS_PRESENT} OR {_outlives_compaction('f')}"

NEEDED_BY_KEY: Final = f"""SELECT key, create_id, id, version, {_IS_PRESENT}, {_listed("f")},
        {_in("ended", "f", "key create_id id")},
        id IS (SELECT min(id) FROM listed l WHERE l.create_id = f.create_id)
    {_NEEDED} ORDER BY key, id"""

KEEP_NEEDED: Final = f"INSERT OR IGNORE INTO kept SELECT id, rowid {_NEEDED}"

# A watch from the compact revision still gets the deletions at it. Each becomes a life of its own.
KEEP_PRESENT: Final = f"""UPDATE found SET create_id = id WHERE version = 0 AND id >= ?;
    INSERT OR IGNORE INTO kept
    SELECT id, rowid FROM found f WHERE {_IS_PRESENT} OR (version = 0 AND id >= ?)"""

_KEPT: Final = "FROM kept CROSS JOIN found f ON f.rowid = kept.found"
KEPT: Final = f"SELECT f.id, create_id, crc, page, offset {_KEPT} ORDER BY kept.id"
KEPT_SIZE: Final = f"SELECT count(*), ifnull(sum(size + 3 * length(key) + 100), 0) {_KEPT}"

# --- the new store -----------------------------------------------------------------------------

_WITHOUT_VERSION: Final = f"FROM kv AS k WHERE NOT {_in('history', 'k', 'id key')}"
KEYS_WITHOUT_VERSION: Final = f"SELECT key {_WITHOUT_VERSION}"
DELETE_WITHOUT_VERSION: Final = f"DELETE {_WITHOUT_VERSION}"

# In the scratch database: from here on `present` holds only the keys that stay lost.
CLEAR_PRESENT: Final = "DELETE FROM present"
NOTE_LOST: Final = "INSERT INTO present (key) VALUES (?)"
