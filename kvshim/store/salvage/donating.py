"""Reads the intact versions of a store that is in use and may be damaged, for another member.

Each statement has its own snapshot, since a failed one may end its transaction. Versions never
change, so only a compaction can come between them. A reader's thread.
"""

from contextlib import closing
from typing import Final

from kvshim.base.errors import StorageError
from kvshim.store.backend import donation_statements as sql
from kvshim.store.backend.opening import is_damage
from kvshim.store.backend.session import Row
from kvshim.store.mvcc.row_check import is_intact_change
from kvshim.store.mvcc.store import Store
from kvshim.store.salvage.inputs import Donation, Version

VERSIONS_MAX: Final = 1024


def donate(store: Store, first_id: int, last_id: int, bytes_max: int) -> Donation:
    """The first versions of a span, up to the one that reaches `bytes_max`.

    Raises `StorageError`.
    """
    with store.read() as view:
        revision = view.revision
    ids, is_complete = _listed_ids(store, first_id, last_id)
    through_id = ids[-1] if len(ids) == VERSIONS_MAX else last_id
    versions, size = [], 0
    for version_id in ids:
        if (version := _intact_version(store, version_id)) is None:
            is_complete = False
            continue
        versions.append(version)
        size += len(version.key) + len(version.head) + len(version.value)
        if size >= bytes_max:
            through_id = version_id
            break
    with store.read() as view:
        return Donation(versions, through_id, is_complete, revision, view.compact_revision)


def _listed_ids(store: Store, first_id: int, last_id: int) -> tuple[list[int], bool]:
    """The first ids that any tree names, and whether a tree that has all ids could be read."""
    span = first_id, last_id, VERSIONS_MAX
    in_table, is_table_whole = _readable_rows(store, sql.IDS_IN_TABLE, span)
    in_index, is_index_whole = _readable_rows(store, sql.IDS_IN_INDEX, span)
    of_keys = [] if is_index_whole else _readable_rows(store, sql.IDS_OF_KEYS, span)[0]
    ids = {each for (each,) in (*in_table, *in_index, *of_keys) if first_id <= each <= last_id}
    return sorted(ids)[:VERSIONS_MAX], is_table_whole or is_index_whole


def _intact_version(store: Store, version_id: int) -> Version | None:
    rows, _ = _readable_rows(store, sql.VERSION, (version_id,))
    if not rows or not is_intact_change(rows[0]):
        return None
    create_id, _, version, lease, value, head, tail, key, crc, deleted = rows[0]
    deleted = 1 if deleted else 0
    return Version(version_id, create_id, version, lease, deleted, crc, key, head, tail, value)


def _readable_rows(store: Store, statement: str, parameters: Row) -> tuple[list[Row], bool]:
    """The rows before the first damage, and whether those are all."""
    found: list[Row] = []
    try:
        with store.read_committed() as view, closing(view.iterate(statement, parameters)) as rows:
            found.extend(rows)
    except StorageError as error:
        if not is_damage(error):
            raise
        return found, False
    return found, True
