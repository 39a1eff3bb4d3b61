"""Hashes a store's history in many short reads, so that no snapshot stays open. Reader thread."""

from kvshim.base.types import Revision
from kvshim.store.mvcc.hashing import HashRun, hash_all
from kvshim.store.mvcc.records import KeyValueHash
from kvshim.store.mvcc.store import Store


def hash_store(store: Store, revision: int) -> tuple[Revision, KeyValueHash]:
    """(store's revision, hash), by many short reads however large the history is. Blocks."""
    with store.read() as view:
        current = view.revision
        known = view.compaction_hash(revision)
    if known is not None:
        return current, known
    return current, hash_content(store, revision or current)


def hash_everything(store: Store) -> tuple[Revision, int]:
    """(store's revision, `hashing.hash_all`), in one snapshot. Blocks. Raises `ScanCancelled`."""
    with store.read() as view:
        return view.revision, hash_all(view, store.raise_if_cancelled)


def hash_content(store: Store, revision: int) -> KeyValueHash:
    """The hash computed from the stored rows, never a remembered one, to compare members.

    Blocks. Raises `ScanCancelled`.
    """
    with store.read() as view:
        run = HashRun.of_revision(view, revision)

        retained = store.retained_revisions.retain(run.compact_revision)
    try:
        while not run.finished:
            store.raise_if_cancelled()
            store.retained_revisions.renew(retained)  # a large store takes minutes
            with store.read() as view:
                run.step(view)
        return run.result()
    finally:
        store.retained_revisions.release(retained)
