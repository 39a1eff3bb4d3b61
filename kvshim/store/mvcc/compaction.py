"""Physical compaction: removes dead versions in slices, between the writer's batches.

C is the compact revision: reads do not see what is dead there. A sweep over the history removes the
versions that were replaced up to C, and the tombstones below C. A tombstone at C stays, because a
watch from C still gets that DELETE. The sweep goes by id, so that a page is written about once, and
a life loses its oldest versions first. It waits while a revision below C is retained, and begins
again after a restart.

Before the sweep, the versions that it will compact are hashed, as in etcd. There is no hash after a
crash, or if a newer compaction began first, also as in etcd. Nor is there one of a large store,
whose sweep visits only the versions that the index names. Apply thread.
"""

import json
import time
from typing import Final

from kvshim.base.types import Revision
from kvshim.store.backend import schema
from kvshim.store.backend import statements as sql
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.hooks import StoreHooks
from kvshim.store.backend.session import Session
from kvshim.store.backend.vacuum import make_wal_space
from kvshim.store.backend.version_ids import first_id, last_id
from kvshim.store.mvcc.compaction_plan import DeadCandidates, LiveSize
from kvshim.store.mvcc.hashing import CompactionHashes, HashRun
from kvshim.store.mvcc.records import KeyValueHash
from kvshim.store.mvcc.retained_revisions import RetainedRevisions
from kvshim.store.mvcc.view import ReadView

SLICE_SECONDS: Final = 0.004
"""The time after which a slice ends."""

_SEARCH_ROWS: Final = 256
_DELETE_ROWS: Final = 32
"""Versions visited, and removed, between two looks at the clock."""

_DEAD_ROWS: Final = 2048
"""Dead versions that are found before any is removed: enough to fill a slice, and so a commit."""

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
    """The hash and the sweep of one database."""

    def __init__(
        self,
        backend: Backend,
        retained_revisions: RetainedRevisions,
        hashes: CompactionHashes,
        work: CompactionStats,
        *,
        finished: int,
    ) -> None:
        self._backend = backend
        self._retained_revisions = retained_revisions
        self._hashes = hashes
        self._work = work
        self._began = time.perf_counter()
        self._preparation: LiveSize | HashRun | DeadCandidates | None = None
        """What runs before the sweep. The first decides between the other two."""
        self._hash: KeyValueHash | None = None
        self.finished = Revision(finished)
        self._target = self.finished
        self._searched: int | None = None
        """The last id that the sweep has visited; None if only candidates are left."""
        self._candidates: list[int] = []
        """The versions that it has yet to visit, if the index has named them."""
        self._dead: list[int] = []
        self.newest: tuple[Revision, Revision] | None = None

    def run_slice(self, revision: Revision, compact_revision: Revision, hooks: StoreHooks) -> bool:
        """Work for a few milliseconds. True if there is more to do right away."""
        if self.finished >= compact_revision:
            return False
        with self._backend.writer_for_reading() as session:
            view = ReadView(session, revision, compact_revision, None)
            if self._target == self.finished:
                self._begin(view)
            if self._preparation is not None:
                self._prepare_slice(view, session, self._preparation)
                return True
            if self._needs_search():
                self._search_slice(session)
                return True
        retained = self._retained_revisions.oldest()
        if retained is not None and retained < self._target:
            return False
        make_wal_space(self._backend)  # the sweep continues either way: writes need its pages
        self._remove_slice(hooks)
        return True

    def _begin(self, view: ReadView) -> None:
        self._began = time.perf_counter()
        self._target = view.compact_revision
        self._searched = 0
        self._hash = None
        options = self._backend.options
        is_small = self._backend.bytes_in_use <= options.hashed_bytes_max
        if self.newest != (self.finished, self._target):
            self._preparation = None if is_small else DeadCandidates(self._target)
        elif is_small or options.always_hashes:
            self._preparation = HashRun.of_compaction(view, self.finished, self._target)
        else:
            self._preparation = LiveSize(self._target, options.hashed_bytes_max)

    def _prepare_slice(
        self, view: ReadView, session: Session, work: LiveSize | HashRun | DeadCandidates
    ) -> None:
        if isinstance(work, HashRun):
            self._hash_slice(view, work)
        elif work.step(session):
            return
        elif isinstance(work, DeadCandidates):
            self._preparation = None
            if work.ids is not None:
                self._candidates, self._searched = work.ids, None
        elif work.is_large:
            self._preparation = DeadCandidates(self._target)
        else:
            self._preparation = HashRun.of_compaction(view, self.finished, self._target)

    def _hash_slice(self, view: ReadView, run: HashRun) -> None:
        run.step(view, _HASH_ROWS, _HASH_BYTES)
        if run.finished:
            self._hash = run.result()
            self._dead, self._searched = run.dead, run.dead_until()
            self._preparation = None

    def _has_visited_all(self) -> bool:
        return self._searched is None and not self._candidates

    def _needs_search(self) -> bool:
        return not self._has_visited_all() and len(self._dead) < _DEAD_ROWS

    def _search_slice(self, session: Session) -> None:
        deadline = time.perf_counter() + SLICE_SECONDS
        first, last = first_id(self._target), last_id(self._target)
        while self._needs_search():
            if ids := self._candidates[:_DELETE_ROWS]:
                ((dead,),) = session.all(sql.DEAD_AMONG, (str(ids), None, first, last))
                del self._candidates[:_DELETE_ROWS]
            else:
                parameters = (self._searched, _SEARCH_ROWS, first, last)
                ((self._searched, dead),) = session.all(sql.DEAD_VERSIONS, parameters)
            self._dead += sorted(json.loads(dead))
            if time.perf_counter() >= deadline:
                break

    def _remove_slice(self, hooks: StoreHooks) -> None:
        began, target = time.perf_counter(), self._target
        with self._backend.upkeep() as session:
            removed = self._remove(session)
            is_done = self._has_visited_all() and removed == len(self._dead)
            finished = target if is_done else self.finished
            session.run(schema.WRITE_COMPACTION, (finished, last_id(target) + is_done))
        del self._dead[:removed]
        self._work.removed_total += removed
        now = time.perf_counter()
        hooks.on_compaction_slice(now - began)
        if is_done:
            self.finished = target
            self._backend.checkpointer.compacted()
            self._work.finished_at = time.time()
            hooks.on_compaction_time(now - self._began)
            if self._hash is not None:
                self._hashes.add(self._hash)
            hooks.on_compacted(target)

    def _remove(self, session: Session) -> int:
        """Remove the first dead versions until the time is up. Returns how many."""
        deadline = time.perf_counter() + SLICE_SECONDS
        removed = 0
        while ids := self._dead[removed : removed + _DELETE_ROWS]:
            array = (str(ids),)
            session.run(sql.DELETE_ENDED, array)
            session.run(sql.DELETE_VERSIONS, array)
            removed += len(ids)
            if time.perf_counter() >= deadline:
                break
        return removed
