"""Physical compaction: removes dead versions in slices, between the writer's batches.

C is the compact revision: reads do not see what is dead there. The walk visits every version from
the last finished compaction up to C. For each version it removes the older one that it replaced. It
also removes tombstones below C. A tombstone at C stays, because a watch from C still gets that
DELETE; the next walk begins there and removes it. Visiting a version of revision r removes only
what was visible below r, so everything that is readable at R is intact while the walk has not
passed R. Each slice commits the cursor, so a restart resumes the walk.

Before the walk, the versions that it will compact are hashed, as in etcd. There is no hash after a
crash, or if a newer compaction began first, also as in etcd. Apply thread.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from kvshim.backend import schema
from kvshim.backend import statements as sql
from kvshim.backend.backend import Backend
from kvshim.backend.hooks import StoreHooks
from kvshim.backend.session import Session
from kvshim.backend.version_ids import first_id, last_id, revision_of
from kvshim.mvcc.hashing import CompactionHashes, HashRun
from kvshim.mvcc.records import KeyValueHash
from kvshim.mvcc.retained_revisions import RetainedRevisions
from kvshim.mvcc.view import ReadView
from kvshim.types import Revision

SLICE_SECONDS: Final = 0.004
"""The time after which a slice ends."""

_ROWS: Final = 32
"""Versions fetched at a time. The walk checks the clock between two fetches."""

_HASH_ROWS: Final = 512
_HASH_BYTES: Final = 1 << 20
"""Versions visited, and bytes hashed, in a slice."""


class CompactionStats:
    """What a store's compactions have done since it was opened.

    Written by the apply thread only.
    """

    def __init__(self) -> None:
        self.removed_total = 0
        """Versions."""
        self.finished_at = 0.0
        """Seconds since 1970; 0 for never."""


class Compaction:
    """The walk, its cursor, and the return of free pages to the disk."""

    def __init__(
        self,
        backend: Backend,
        retained_revisions: RetainedRevisions,
        hashes: CompactionHashes,
        work: CompactionStats,
        *,
        finished: int,
        target: int,
        cursor: int,
    ) -> None:
        self._backend = backend
        self._retained_revisions = retained_revisions
        self._hashes = hashes
        self._work = work
        self._began = time.perf_counter()
        self._hash_run: HashRun | None = None
        self._hash: KeyValueHash | None = None
        self.finished = Revision(finished)
        self._target = Revision(target)
        self._cursor = cursor
        self.newest: tuple[Revision, Revision] | None = None

    def run_slice(self, revision: Revision, compact_revision: Revision, hooks: StoreHooks) -> bool:
        """Work for a few milliseconds. True if there is more to do right away."""
        begins = self._target <= self.finished < compact_revision
        if begins or self._hash_run is not None:
            with self._backend.writer_for_reading() as session:
                view = ReadView(session, revision, compact_revision, None)
                if begins:
                    self._begin(view)
                if self._hash_run is not None:
                    self._hash_slice(view, self._hash_run)
                    return True
        if self._target > self.finished and self._walk_slice(hooks):
            return True
        return self._backend.needs_vacuum() and self._return_space()

    def _return_space(self) -> bool:
        """Return free pages.

        True if the file shrank and there is more; a file that cannot shrink stays.
        """
        free_before = self._backend.sizes().free_bytes
        self._in_transaction(lambda _: self._backend.incremental_vacuum())
        shrank = self._backend.sizes().free_bytes < free_before
        return shrank and self._backend.needs_vacuum()

    def _begin(self, view: ReadView) -> None:
        self._began = time.perf_counter()
        self._target = view.compact_revision
        # Deletions at the last finished revision itself still exist: begin with them.
        self._cursor = first_id(max(self.finished, 0))
        self._hash = None
        if self.newest == (self.finished, self._target):
            self._hash_run = HashRun.of_compaction(view, self.finished, self._target)

    def _hash_slice(self, view: ReadView, run: HashRun) -> None:
        run.step(view, _HASH_ROWS, _HASH_BYTES)
        if run.finished:
            self._hash = run.result()
            self._hash_run = None

    def _walk_slice(self, hooks: StoreHooks) -> bool:
        """Walk for one slice. False if a retained revision blocks the walk, or nothing is left."""
        retained = self._retained_revisions.oldest()
        limit = self._target if retained is None else min(self._target, retained)
        if self._cursor > last_id(limit):
            return False
        cursor, target = self._cursor, self._target
        finished = False

        def walk(session: Session) -> None:
            nonlocal cursor, finished
            cursor = self._walk(session, cursor, last_id(limit))
            finished = cursor > last_id(target)
            state = (target if finished else self.finished, target, cursor)
            session.run(schema.WRITE_COMPACTION, state)

        began = time.perf_counter()
        self._in_transaction(walk)
        now = time.perf_counter()
        hooks.on_compaction_slice(now - began)
        self._cursor = cursor
        if finished:
            self.finished = target
            self._work.finished_at = time.time()
            hooks.on_compaction_time(now - self._began)
            if self._hash is not None:
                self._hashes.add(self._hash)
                self._hash = None
            hooks.on_compacted(target)
        return True

    def _walk(self, session: Session, cursor: int, last: int) -> int:
        """Visit versions until the time is up. Returns the first id that was not visited."""
        deadline = time.perf_counter() + SLICE_SECONDS
        while True:
            rows = session.all(sql.COMPACTION_ROWS, (cursor, last, _ROWS))
            for version_id, create_id, deleted, key in rows:
                session.run(sql.DELETE_REPLACED, (create_id, version_id))
                self._work.removed_total += session.changes()
                if deleted and revision_of(version_id) < self._target:
                    session.run(sql.DELETE_VERSION, (version_id,))
                    self._work.removed_total += 1
                    session.run(sql.DELETE_ENDED, (key, create_id))
            if len(rows) < _ROWS:
                return last + 1
            cursor = int(rows[-1][0]) + 1
            if time.perf_counter() >= deadline:
                return cursor

    def _in_transaction(self, work: Callable[[Session], None]) -> None:
        session = self._backend.begin_write()
        try:
            work(session)
        except BaseException:
            self._backend.rollback()
            raise
        self._backend.commit_upkeep()
