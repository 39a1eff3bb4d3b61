"""Records what a replay changes, as an index. The calling thread is the store's only user.

It reads the store's new versions after each file of changes. Events would not do: a command that
changes very many keys has none.
"""

from collections.abc import Callable
from typing import Final

from kvshim.backup.layout.index_format import CREATED, DELETED, MODIFIED, IndexWriter
from kvshim.base.errors import StorageError
from kvshim.store.backend import statements as sql
from kvshim.store.backend.version_ids import last_id
from kvshim.store.mvcc.store import Store

_ROWS: Final = 16
"""Read at a time. Each has two values, which may be megabytes."""


class ChangeRecorder:
    """A `ReplayObserver`. Its methods raise `StorageError`, and what `write` raises."""

    def __init__(self, store: Store, write: Callable[[bytes], object]) -> None:
        self._store = store
        self._writer = IndexWriter(write, store.revision)
        self._revision = store.revision
        # The replayed entries compact the store, which must not remove what is not recorded yet.
        self._retained = store.retained_revisions.retain(self._revision)

    def at_moment(self, time_ms: int) -> None:
        self._writer.tick(time_ms, self._store.applied_index, self._store.revision)

    def after_file(self) -> None:
        with self._store.read_once() as view:  # without a commit for each file
            is_intact = view.is_intact(self._revision)
        if not is_intact:  # an error within the read would roll back a store that has no journal
            raise StorageError("the replay stalled, and lost changes to a compaction: try again")
        with self._store.read_once() as view:
            after = last_id(self._revision)
            while rows := view.rows(sql.VERSIONS_WITH_PREVIOUS, (after, _ROWS)):
                for version_id, key, deleted, value, previous in rows:
                    kind = CREATED if previous is None else MODIFIED
                    if deleted:
                        kind = DELETED
                    self._writer.add(version_id, key, kind, previous or b"", value)
                after = rows[-1][0]
            self._revision = view.revision
        self.release()
        self._retained = self._store.retained_revisions.retain(self._revision)

    def finish(self) -> None:
        """Complete the index, after the replay."""
        self.release()
        self._writer.finish(self._revision)

    def release(self) -> None:
        """Stop holding back the store's compaction."""
        self._store.retained_revisions.release(self._retained)
