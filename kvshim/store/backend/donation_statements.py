"""The statements of `kvshim.store.salvage.donating`: ids from ?1 to ?2, and ?3 of them at most.

Each list reads one tree only, so that a dead page of another tree does not end it.
"""

from typing import Final

_SPAN: Final = "id BETWEEN ?1 AND ?2 AND typeof(id) = 'integer' ORDER BY id LIMIT ?3"

IDS_IN_TABLE: Final = f"SELECT id FROM history NOT INDEXED WHERE {_SPAN}"
IDS_IN_INDEX: Final = (
    f"SELECT id FROM history INDEXED BY history_life WHERE create_id <= ?2 AND {_SPAN}"
)
IDS_OF_KEYS: Final = f"SELECT id FROM kv WHERE {_SPAN}"

# The columns that `mvcc.row_check` expects.
VERSION: Final = """SELECT create_id, id, version, lease, value, head, tail, key, crc, deleted
    FROM history WHERE id = ?"""
