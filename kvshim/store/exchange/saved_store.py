"""Turns a saved kvshim store into one that belongs to no cluster.

Versions, leases and users stay as they are. The cluster's metadata is removed, except the term,
since no later cluster may use a lower one. The calling thread is the store's only user.
"""

from __future__ import annotations

from kvshim.base.errors import StorageError
from kvshim.store.exchange.load import OnProgress
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.store import Store


def load_saved_store(store: Store, on_progress: OnProgress) -> None:
    """Convert `store`, which is a copy. Raises `StorageError` when it is damaged."""
    if damage := find_damage(store, on_progress):
        raise StorageError(
            f"the store is damaged ({damage}): copy it from a stopped node, or copy its -wal file "
            "along with it. Without an intact copy, follow docs/damaged-store.md#without-the-log"
        )
    with store.write() as batch:
        batch.meta_clear()
        for member, kind in batch.alarms():
            batch.alarm_delete(member, kind)
        batch.set_applied(0, store.applied_term)
