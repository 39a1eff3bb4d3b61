"""The statements of `kvshim.store.mvcc.scrub`: ?1 where the last step ended, ?2 how many rows.

Damage can change the type of any value, and SQLite then compares it differently without an error.
"""

from typing import Final

from kvshim.store.backend.version_ids import SUB_BITS


def _are(kind: str, columns: str) -> str:
    return " AND ".join([f"typeof({column}) = '{kind}'" for column in columns.split()])


def _in_all(table: str, condition: str) -> str:
    return f"NOT EXISTS (SELECT 1 FROM {table} WHERE NOT ({condition}))"


def _blobs(columns: str) -> str:
    return ", ".join([f"ifnull(CAST({column} AS BLOB), x'')" for column in columns.split()])


NEWEST_ID: Final = "SELECT ifnull(max(id), 0) FROM history"

# These have no checksums, so only impossible values show.
SMALL_TABLES: Final = f"""SELECT
    {_in_all("state", "compacted <= compact_revision AND compact_revision <= revision")}
    AND {_in_all("state", f"compact_cursor <= (compact_revision + 1) << {SUB_BITS}")}
    AND {_in_all("leases", _are("integer", "id ttl remaining_ttl"))}
    AND {_in_all("alarms", _are("integer", "member type"))}
    AND {_in_all("meta", _are("text", "name") + " AND " + _are("blob", "value"))}"""

AUTH_TABLES: Final = f"""SELECT EXISTS (SELECT 1 FROM auth)
    AND {_in_all("auth", _are("integer", "enabled revision"))}
    AND {_in_all("auth_users", _are("blob", "name user"))}
    AND {_in_all("auth_roles", _are("blob", "name role"))}"""


def _versions(is_named: str, which: str) -> str:
    """The last column: the version is followed by the next of its life, or else `is_named`.

    Compaction leaves no gap, since a life loses its oldest versions first.
    """
    return f"""SELECT id, create_id, version, lease, deleted, crc, {_blobs("key head tail value")},
    {_are("integer", "create_id version lease deleted")} AND {_are("blob", "key head tail value")},
    coalesce(
        (SELECT NOT v.deleted AND n.key = v.key AND (n.deleted OR n.version = v.version + 1)
            FROM history n WHERE n.create_id = v.create_id AND n.id > v.id ORDER BY n.id LIMIT 1),
        {is_named})
    FROM history v NOT INDEXED WHERE {which}"""


VERSIONS: Final = _versions(
    """v.id = CASE WHEN v.deleted
        THEN (SELECT delete_id FROM ended e WHERE e.key = v.key AND e.create_id = v.create_id)
        ELSE (SELECT k.id FROM kv k WHERE k.key = v.key) END""",
    "id > ?1 ORDER BY id LIMIT ?2",
)


def _keys(table: str, version_id: str, agrees: str) -> str:
    """The step's last key, and its first that does not name the last version of its life.

    One row, since each row takes the GIL.
    """
    return f"""SELECT CAST(max(k.key) AS BLOB), CAST(min(k.key) FILTER (WHERE NOT (
            v.key IS k.key AND v.create_id IS k.create_id AND {agrees} AND NOT EXISTS (
                SELECT 1 FROM history n WHERE n.create_id = v.create_id AND n.id > v.id))) AS BLOB)
        FROM {table} k LEFT JOIN history v ON v.id = k.{version_id} WHERE k.key > ?1 AND k.key <=
            (SELECT max(key) FROM (SELECT key FROM {table} WHERE key > ?1 ORDER BY key LIMIT ?2))"""


_LIVE_AGREES: Final = """v.version IS k.version AND v.lease IS k.lease AND v.deleted IS 0
    AND length(v.head) + length(v.value) + length(v.tail) IS k.size"""
_ENDED_AGREES: Final = "v.deleted IS 1"

LIVE_KEYS: Final = _keys("kv", "id", _LIVE_AGREES)

ENDED_KEYS: Final = _keys("ended", "delete_id", _ENDED_AGREES)

# --- in runs (`backend.page_check`): the ids after ?1, up to ?2 -----------------------------------

_WINDOW: Final = "id > ?1 AND id <= ?2"
_SAME_LIFE: Final = "k.key = v.key AND k.create_id = v.create_id"

CONFIRMS_KEY: Final = 2
"""In the last column of `VERSIONS_AND_KEYS`: a row that `_keys` would accept names this version."""

VERSIONS_AND_KEYS: Final = _versions(
    f"""{CONFIRMS_KEY} * CASE WHEN v.deleted
        THEN (SELECT k.delete_id = v.id AND {_ENDED_AGREES} FROM ended k WHERE {_SAME_LIFE})
        ELSE (SELECT k.id = v.id AND {_LIVE_AGREES} FROM kv k WHERE {_SAME_LIFE}) END""",
    f"{_WINDOW} ORDER BY id",
)

COUNT_KEYS: Final = "SELECT (SELECT count(*) FROM kv) + (SELECT count(*) FROM ended)"

# `length` of the column itself would not read its overflow pages.
READ_VALUES: Final = f"SELECT sum(length(substr(value, -1))) FROM history WHERE {_WINDOW}"

COUNT_WINDOW: Final = f"SELECT count(*) FROM history NOT INDEXED WHERE {_WINDOW}"

# About one in ?1, from the small index. Two primes scatter the ids, which come in regular steps.
SOME_IDS: Final = """SELECT id FROM history INDEXED BY history_life
    WHERE id % 1000003 * 48271 % 1000003 % ?1 = 0"""

BYTES_IN_USE: Final = """SELECT (page_count - freelist_count) * page_size
    FROM pragma_page_count, pragma_freelist_count, pragma_page_size"""
