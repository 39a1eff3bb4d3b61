"""A front end's store: a cache of the log in PostgreSQL, kept to speed up the next start.

The log can rebuild it, so a store that may be wrong is removed, unless it holds writes that the log
has lost: then it is set aside. `cache_check` must have accepted the directory first,
and `cache_rebuild` must have checked the replacement.
Used by the thread that starts the node, and then by the same threads as `Storage`.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final, Self

from kvshim.base.errors import StartupError, StorageError, UnusableStore, os_errors_as
from kvshim.base.files import rename_durably, sync
from kvshim.cluster.membership.identity import FIRST_INDEX, FIRST_TERM
from kvshim.logs import LogEvent, Logger
from kvshim.node.front_ends.cache_check import StoreEnd, has_lost_wal, state_of
from kvshim.recovery.directory.data_dir_facts import summarize_store
from kvshim.recovery.repairs.set_aside import keep_copy, keep_store
from kvshim.recovery.repairs.unused_stores import log_removed_stores
from kvshim.store.apply.generations import Generations
from kvshim.store.apply.members import store_cluster, store_members
from kvshim.store.backend.backend import Backend, BackendOptions
from kvshim.store.backend.datadir import FIRST_GENERATION, DataDir, remove_other_generations
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.last_run import with_this_run
from kvshim.store.backend.member_file import (
    Began,
    MemberNote,
    change_front_end,
    change_member,
    read_member,
    write_member,
)
from kvshim.store.backend.opening import read_existing
from kvshim.store.mvcc.store import Store
from raft.paths import exists

_DOUBTFUL: Final = "doubtful-cache"
"""While this file exists, the next start rebuilds the cache."""

_SERVABLE: Final = b"servable"
"""That file's content if a check of the store would find all that may be wrong with it."""

_REVISIONS_PER_ENTRY_MAX: Final = 2
"""An average: an entry creates at most one revision, unless it revokes several leases."""


@dataclass(slots=True)
class Cache:
    """A front end's open store. Implements `kvshim.node.startup.own_log.OwnStorage`."""

    store: Store
    generations: Generations
    data_dir: DataDir
    logger: Logger
    is_rebuilt: bool = False
    rebuild_obstacle: str = ""
    """Why this start could not get an intact cache, if it needed one."""

    @classmethod
    def open(
        cls,
        data_dir: DataDir,
        options: BackendOptions,
        cluster_id: int,
        logger: Logger,
        *,
        begun: bool,
    ) -> Self:
        """Open the cache of this cluster, which is empty if no store can be used.

        `begun` is whether the log holds entries. If not, the log begins with this store. Raises
        `StartupError`.
        """
        path, recorded = data_dir.path, read_member(data_dir.path)
        note = recorded or MemberNote(generation=FIRST_GENERATION)
        with os_errors_as(StartupError, f"cannot clean up {path}"):
            is_unusable = recorded is not None and not _is_usable(
                data_dir, note, cluster_id, options
            )
            if is_unusable:
                remove_database(data_dir.generation_path(note.generation))
            log_removed_stores(remove_other_generations(data_dir, note.generation), logger)
            (path / _DOUBTFUL).unlink(missing_ok=True)
        had_cache = note.cluster_id != 0  # a move leaves a note, but no cache
        lost = note.front_end.lost_revision if note.cluster_id == cluster_id else 0
        note = with_this_run(note, path)
        note = replace(note, cluster_id=cluster_id, began=Began.CACHE, running=False)
        note = replace(note, front_end=replace(note.front_end, lost_revision=lost))
        write_member(path, note)
        store = Store(Backend.open(data_dir.generation_path(note.generation), options))
        store.lost_revision = lost
        on_opened = partial(_record_generation, data_dir)
        generations = Generations(data_dir, note.generation, options, on_opened)
        cache = cls(store, generations, data_dir, logger, is_rebuilt=had_cache and is_unusable)
        if not begun and store.applied_index == 0:
            cache._begin(cluster_id)
        change_member(path, lambda note: replace(note, running=True))
        return cache

    @property
    def backend(self) -> Backend:
        """The database in use; a snapshot replaces it."""
        return self.store.backend

    def log_bytes_written(self) -> int:
        """Always 0: the log is in the database."""
        return 0

    def founding_id(self) -> int | None:
        """Always None: a log in a database is created only once, so the cluster id is enough."""
        return None

    def was_just_repaired(self) -> bool:
        """True if this start has discarded the cache."""
        return self.is_rebuilt

    def record_stop(self) -> None:
        """Record that the cache is complete; see `Storage.record_stop`."""
        with suppress(StartupError, StorageError):
            change_member(self.data_dir.path, lambda note: replace(note, running=False))

    def invalidate(self) -> None:
        """Make the next start rebuild the cache. Any thread."""
        with suppress(OSError):
            _mark_doubtful(self.data_dir)

    def request_rebuild(self) -> None:
        """The same, but if that fails, the next start may serve what is intact. Any thread."""
        with suppress(OSError):
            with (self.data_dir.path / _DOUBTFUL).open("xb") as marker:  # never after `invalidate`
                marker.write(_SERVABLE)
            sync(self.data_dir.path)

    def record_confirmed(self, history: str) -> None:
        """Record that the database with this `history` has all entries of the store."""
        change_front_end(self.data_dir.path, lambda note: replace(note, history=history))

    def invalidate_if_safe(self, history: str) -> None:
        """Make the next start remove the store, unless the database may have lost its writes."""
        with suppress(StartupError):
            if not has_other_history(read_member(self.data_dir.path) or MemberNote(), history):
                self.invalidate()

    def before_replacing(self, snapshot: Path, index: int, *, is_ahead: bool) -> None:
        """Set the store aside if it may hold writes that the snapshot of entry `index` lacks.

        A truncated log cannot tell whether the store `is_ahead`. In that case the revisions are
        compared: within one history they grow with the entries. Runs on the log's thread. Raises
        `StartupError`, `StorageError`.
        """
        store = self.store
        with store.read() as view:  # `store.revision` is set a moment after the applied index
            state = StoreEnd(store.applied_index, store.applied_term, view.revision)
        if state.is_empty:
            return
        gap = state_of(snapshot, self.backend.options).revision - state.revision
        gap_max = _REVISIONS_PER_ENTRY_MAX * (index - state.index)
        may_be_same_history = 0 <= gap <= gap_max
        if is_ahead or not may_be_same_history:
            store.lost_revision = max(store.lost_revision, state.revision)
            _set_aside(self.data_dir, state, partial(keep_copy, write=self._copy), self.logger)

    def has_unannounced_loss(self) -> bool:
        """Can clients still use revisions that this front end served and the log has lost?"""
        with self.store.read() as view:
            return self.store.is_before_loss(view.compact_revision)

    def _copy(self, path: Path) -> None:
        self.store.copy(path, lambda _: None)

    def _begin(self, cluster_id: int) -> None:
        """Write entry 1, which represents the bootstrap, as in `Storage.begin_cluster`."""
        with self.store.write() as batch:
            store_cluster(batch, cluster_id)
            store_members(batch, ())
            batch.set_applied(FIRST_INDEX, FIRST_TERM)
        self.backend.checkpointer.truncate()


def _record_generation(data_dir: DataDir, generation: int) -> None:
    change_member(data_dir.path, lambda note: replace(note, generation=generation))


def has_other_history(note: MemberNote, history: str) -> bool:
    """Has the database failed over, or been restored, since it last confirmed the cache?"""
    return note.front_end.history not in ("", history)


def invalidate_if_unreadable(data_dir: DataDir, options: BackendOptions, cluster_id: int) -> None:
    """Have a cache rebuilt if the start would fail on it, since no scrub would ever run.

    Call it only if the log has begun. Raises `StartupError`.
    """
    note = read_member(data_dir.path)
    if note is None or not _is_usable(data_dir, note, cluster_id, options):
        return
    store = data_dir.generation_path(note.generation)
    try:
        summarize_store(store, options)
    except UnusableStore:
        with os_errors_as(StartupError, f"cannot rebuild the damaged cache {store}"):
            _mark_doubtful(data_dir)


def unusable_state(data_dir: DataDir, options: BackendOptions, cluster_id: int) -> StoreEnd | None:
    """The state of a store with data that `Cache.open` would remove; revision 0 if unreadable."""
    note = read_member(data_dir.path)
    if note is None or _is_usable(data_dir, note, cluster_id, options):
        return None
    if has_lost_wal(data_dir, note) or not may_be_served(data_dir):
        with suppress(OSError):
            _mark_doubtful(data_dir)  # reading the store would hide that its WAL was lost
    try:
        state = state_of(data_dir.generation_path(note.generation), options)
    except StartupError:
        return StoreEnd(term=time.time_ns() // 1000, revision=0)
    return state if state.revision > 1 else None


def store_to_replace(data_dir: DataDir, options: BackendOptions, cluster_id: int) -> Path | None:
    """This cluster's cache, if it is unusable, or if an earlier start has failed to fill it."""
    note = read_member(data_dir.path)
    if note is None or note.cluster_id != cluster_id:
        return None
    store = data_dir.generation_path(note.generation)
    if _is_usable(data_dir, note, cluster_id, options) and state_of(store, options).index:
        return None
    return store if exists(store) else None


def may_be_served(data_dir: DataDir) -> bool:
    """Is `Cache.request_rebuild` the only reason to replace the cache?"""
    try:
        return (data_dir.path / _DOUBTFUL).read_bytes() == _SERVABLE
    except OSError:
        return False


def keep_cache(data_dir: DataDir) -> None:
    """Withdraw the request to rebuild the cache. Raises `OSError`."""
    (data_dir.path / _DOUBTFUL).unlink(missing_ok=True)
    sync(data_dir.path)


def replace_cache(data_dir: DataDir, checked: Path) -> None:
    """Make a synced snapshot the cache; `Cache.open` removes the old one.

    After an interruption, the next start rebuilds again. Raises `OSError`, `StorageError`.
    """
    generation = max(data_dir.generations()) + 1
    rename_durably(checked, data_dir.generation_path(generation))
    change_member(data_dir.path, lambda note: replace(note, generation=generation, running=False))
    keep_cache(data_dir)


def rescue_unusable(data_dir: DataDir, state: StoreEnd, logger: Logger) -> None:
    """Set aside a store that may be wrong, but may be the last copy of some writes."""
    note = read_member(data_dir.path)
    assert note is not None
    store = data_dir.generation_path(note.generation)
    _set_aside(data_dir, state, partial(keep_store, store=store), logger)


def _set_aside(
    data_dir: DataDir, state: StoreEnd, keep: Callable[[Path, int, int], Path], logger: Logger
) -> None:
    """Record the store's revision as lost, and preserve the store with `keep`.

    Raises `StorageError`; the caller must then keep the store.
    """
    try:
        change_front_end(
            data_dir.path,
            lambda note: replace(note, lost_revision=max(note.lost_revision, state.revision)),
        )
        path = keep(data_dir.path, state.revision, state.term)
    except (OSError, StartupError, StorageError) as error:
        raise StorageError(
            f"the cache in {data_dir.path} contains writes that the database has lost, and cannot "
            f"be preserved ({error}): free up space for a copy of it, or move the directory "
            "elsewhere"
        ) from error
    logger.warn(LogEvent.CACHE_SET_ASIDE, path=str(path), revision=state.revision)


def _mark_doubtful(data_dir: DataDir) -> None:
    (data_dir.path / _DOUBTFUL).write_bytes(b"")
    sync(data_dir.path / _DOUBTFUL)
    sync(data_dir.path)


def _is_usable(
    data_dir: DataDir, note: MemberNote, cluster_id: int, options: BackendOptions
) -> bool:
    """Does the directory hold a consistent state of this cluster?"""
    path = data_dir.generation_path(note.generation)
    lost_wal = has_lost_wal(data_dir, note)
    is_of_other_cluster = note.cluster_id != cluster_id
    if is_of_other_cluster or lost_wal or exists(data_dir.path / _DOUBTFUL):
        return False
    try:
        read_existing(path, options, lambda _: None)
    except StartupError:
        return False
    return True
