"""Chooses what replaces a front end's unusable cache, before that is removed.

In this order: a snapshot that passes its check; the cache itself, or else the newest snapshot, if
only values are damaged in it. Otherwise the start is refused. Event loop, while the node starts.
"""

import asyncio
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from kvshim.base.advice import Step
from kvshim.base.errors import StartupError, StorageError
from kvshim.logs import LogEvent, Logger
from kvshim.node.front_ends.cache_check import new_cluster_steps, state_of
from kvshim.node.front_ends.cache_store import (
    keep_cache,
    may_be_served,
    replace_cache,
    store_to_replace,
)
from kvshim.store.apply.generations import check_snapshot
from kvshim.store.backend.backend import BackendOptions
from kvshim.store.backend.copying import check_copy
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.disk_reserve import disk_usage
from kvshim.store.backend.files import remove_database, wal_of
from kvshim.store.backend.opening import read_existing
from kvshim.store.backend.repairs import Part, keep_damaged
from kvshim.store.mvcc.scrub import is_readable
from kvshim.store.mvcc.store import read_store_state
from pglog.database import Database, EntryFate
from pglog.entries import EntryPosition
from pglog.snapshots import StoredSnapshot
from raft.interface import Index, Term
from raft.paths import exists

_DRAFT: Final = "kv-rebuild.tmp"

_CHECK_READABLE: Final = partial(read_store_state, inside=is_readable)


@dataclass(frozen=True, slots=True)
class CacheOutcome:
    """What a start has done about its cache."""

    is_replaced: bool = False
    obstacle: str = ""
    """Why there is no intact cache, if a damaged one may be served instead."""


async def rebuild_cache(
    data_dir: DataDir, options: BackendOptions, database: Database, logger: Logger
) -> CacheOutcome:
    """Call it before `Cache.open`, which removes a cache that is still unusable.

    Raises `KvshimError`, `LogError`, `OSError`; the cache is then kept.
    """
    old = store_to_replace(data_dir, options, database.log_id) if database.begun else None
    if old is None:
        return CacheOutcome()
    draft = data_dir.path / _DRAFT
    remove_database(draft)
    try:
        rebuilt = await _Rebuild(data_dir, options, database, old, draft).run()
    finally:
        remove_database(draft)
    if rebuilt.obstacle:
        logger.error(LogEvent.RESYNC_FAILED, reason=rebuilt.obstacle)
    return rebuilt


@dataclass(frozen=True, slots=True)
class _Rebuild:
    data_dir: DataDir
    options: BackendOptions
    database: Database
    old: Path
    draft: Path

    async def run(self) -> CacheOutcome:
        kept = await self.database.kept_snapshots()
        newest, problems = kept[0], []
        log_begins = kept[-1].meta.index  # the log replaces a store that is no further than this
        for snapshot in kept:
            remove_database(self.draft)
            if (missing_bytes := snapshot.bytes - disk_usage(self.data_dir.path).free) > 0:
                if snapshot is newest:
                    return await self._without_space(missing_bytes)
            elif problem := await self._load_and_check(snapshot):
                problems.append(problem)
            elif snapshot.meta.index > log_begins:
                replace_cache(self.data_dir, self.draft)
                return CacheOutcome(is_replaced=True)
            else:
                return CacheOutcome()
        obstacle = f"no snapshot in PostgreSQL passes its check ({problems[0]})"
        if await self._keep_old():
            return CacheOutcome(obstacle=obstacle)
        if newest.meta.index > log_begins and await self._load_readable(newest):
            return self._use_damaged_snapshot(obstacle)
        raise self._refusal(obstacle)

    async def _load_and_check(self, snapshot: StoredSnapshot) -> str:
        """What is wrong with the snapshot; empty if nothing is."""
        if problem := await self.database.load_snapshot(snapshot, self.draft):
            return problem
        try:
            index, term, _ = await asyncio.to_thread(check_snapshot, self.draft, self.options)
        except StorageError as error:
            return str(error)
        is_expected = (index, term) == (snapshot.meta.index, snapshot.meta.term)
        return "" if is_expected else "its file ends with another log entry"

    async def _load_readable(self, snapshot: StoredSnapshot) -> bool:
        remove_database(self.draft)
        if await self.database.load_snapshot(snapshot, self.draft):
            return False
        try:
            found = await asyncio.to_thread(check_copy, self.draft, self.options, _CHECK_READABLE)
        except StorageError:
            return False
        return found == (snapshot.meta.index, snapshot.meta.term, True)

    async def _keep_old(self) -> bool:
        """Continue with the cache, if it can give no wrong answer and the log continues it."""
        if not may_be_served(self.data_dir):
            return False
        try:
            found = await asyncio.to_thread(read_existing, self.old, self.options, _CHECK_READABLE)
        except StartupError:
            return False
        index, term, readable = found or (0, 0, False)
        last = EntryPosition(Index(index), Term(term))
        if not readable or await self.database.entry_fate(last) is not EntryFate.PRESENT:
            return False
        keep_cache(self.data_dir)
        return True

    async def _without_space(self, missing_bytes: int) -> CacheOutcome:
        """A cache that cannot be served makes room, or a small disk would never get a new one."""
        obstacle = (
            f"a snapshot needs {1 + (missing_bytes >> 20)} MiB more free space in"
            f" {self.data_dir.path}"
        )
        if await self._keep_old():
            return CacheOutcome(obstacle=obstacle)
        files = filter(exists, (self.old, wal_of(self.old)))
        if sum(file.stat().st_size for file in files) < missing_bytes:
            raise StartupError(f"cannot rebuild the cache: {obstacle}")
        return CacheOutcome()

    def _use_damaged_snapshot(self, obstacle: str) -> CacheOutcome:
        if self._old_has_data():  # it may have the values that the snapshot has lost
            folder = keep_damaged(self.data_dir.path, Part.STORE, [self.old])
            if folder is None:
                raise self._refusal(f"{obstacle}, and the disk has no room to keep both")
            obstacle += f"; the previous cache is in {folder}"
        replace_cache(self.data_dir, self.draft)
        return CacheOutcome(is_replaced=True, obstacle=obstacle)

    def _old_has_data(self) -> bool:
        try:
            return state_of(self.old, self.options).index > 0
        except StartupError:
            return True

    def _refusal(self, obstacle: str) -> StartupError:
        steps = [
            Step(
                "keep it running, and start this one after its next snapshot",
                condition="if another front end works",
            ),
            *(new_cluster_steps(self.old, "if none does") if self._old_has_data() else ()),
            Step(
                "restore the database, as in docs/front-ends.md#failover-and-restore",
                condition="if no cache can be imported",
                loses="the writes since the database's backup",
            ),
        ]
        finding = f"cannot rebuild the cache {self.old}, which is unchanged: {obstacle}"
        return StartupError(finding).with_advice(steps)
