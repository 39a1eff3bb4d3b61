"""Repairs and reports a log that is damaged, was rolled back, or ends in a torn write.

`directory.start_check` decides whether a start may repair a log; `kvshim recover` does on
request. The calling thread owns everything, and has the data directory locked.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from kvshim.advice.repair_limit import repair_obstacle
from kvshim.base.errors import DataLost, StorageError
from kvshim.base.text import shell
from kvshim.logs import LogEvent, Logger
from kvshim.recovery.directory.data_dir_facts import DataDirFacts, StoreSummary
from kvshim.recovery.directory.start_check import check_start, refuse_damaged_log
from kvshim.recovery.repairs.unused_stores import keep_unused_stores
from kvshim.store.backend.backend import BackendOptions
from kvshim.store.backend.datadir import RAFT_NAME, DataDir
from kvshim.store.backend.member_file import MEMBER_NAME
from kvshim.store.backend.repairs import Part, begin_repair, end_repair, keep_damaged
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.store import Store
from raft.core.types import UNKNOWN_TERM
from raft.interface import Index, LogError, Term
from raft.options import NodeHooks
from raft.storage.database import LogOptions
from raft.storage.entry_file import entries_path
from raft.storage.entry_layout import LogEnd
from raft.storage.format import FORMAT_VERSION
from raft.storage.log_storage import LogStorage
from raft.storage.salvage import (
    Salvage,
    find_salvage,
    record_rollback,
    restart_with,
    salvage_after_rollback,
)


def salvage_for(store: Store, log_path: Path, options: LogOptions | None = None) -> Salvage:
    """Find what is intact of the log after the store's last entry. Raises `LogError`."""
    return find_salvage(log_path, Index(store.applied_index), Term(store.applied_term), options)


def drop_damaged_entries(
    log_path: Path,
    store_path: Path,
    log_options: LogOptions | None = None,
    store_options: BackendOptions | None = None,
) -> None:
    """Restart the log after the store's last entry. Raises `KvshimError`, `LogError`."""
    with _durable_store(store_path, store_options) as store:
        restart_with(log_path, salvage_for(store, log_path, log_options), log_options)


@contextmanager
def _durable_store(path: Path, options: BackendOptions | None) -> Iterator[Store]:
    with opened_store(path, options) as store:
        if not store.backend.checkpointer.truncate():
            raise StorageError(f"another process is reading {path}: stop it and try again")
        yield store


def begin_log_repair(facts: DataDirFacts, finding: str) -> None:
    """Record a start's repair, and copy the log aside. Raises `StartupError`, `StorageError`."""
    if obstacle := repair_obstacle(facts.path, Part.LOG, enabled=True):
        refuse_damaged_log(f"{finding} ({obstacle})")
    begin_repair(facts.path, Part.LOG, finding)
    path = facts.path / RAFT_NAME
    keep_damaged(facts.path, Part.LOG, [path, entries_path(path)])


def restart_old_log(
    facts: DataDirFacts,
    data_dir: DataDir,
    log_options: LogOptions,
    store_options: BackendOptions,
    *,
    self_repair: bool,
) -> str:
    """Restart the log after the store, if other files show that it was rolled back.

    The member loses its vote even if the repair is not allowed, since those files may disappear.
    Returns the finding after a repair. Raises `KvshimError`, `LogError`.
    """
    log = facts.log
    if log is None:
        return ""
    generation = max(log.generation, facts.member_file.generation)
    store = facts.stores.get(generation)
    if not isinstance(store, StoreSummary) or store.cluster_id != log.cluster_id:
        return ""
    newer = _newer_than_log(facts, store)
    other_voters = store.voters - {log.member_id}
    if not newer or not other_voters:
        return ""
    record_rollback(data_dir.raft_path, log_options)
    if not self_repair:
        return ""
    finding = f"{data_dir.raft_path} is older than {newer}"
    damaged = replace(log, generation=generation, damage=finding, format_version=FORMAT_VERSION)
    rolled_back = replace(facts, log=damaged, log_term=None)
    check_start(rolled_back)
    keep_unused_stores(data_dir, rolled_back)
    begin_log_repair(facts, finding)
    with _durable_store(data_dir.generation_path(generation), store_options) as opened:
        applied = Index(opened.applied_index), Term(opened.applied_term)
        salvage = salvage_after_rollback(data_dir.raft_path, generation, *applied, log_options)
        restart_with(data_dir.raft_path, salvage, log_options)
    return finding


def _newer_than_log(facts: DataDirFacts, store: StoreSummary) -> str:
    """Return the file that is newer than the log, if any."""
    log, recorded = facts.log, facts.member_file
    assert log is not None
    if recorded.generation > log.generation:
        return MEMBER_NAME
    if log.damage:  # its end is unknown
        return ""
    was_replaced = facts.log_term is not None and facts.log_term < store.applied_term
    if store.applied_index > log.last_index or was_replaced:
        return "the store"
    lacks_committed = recorded.commit_index > log.last_index
    return MEMBER_NAME if lacks_committed and not log.awaits_refill else ""


@dataclass(frozen=True, slots=True)
class LogRepair:
    """Allows, records and reports the refill of an open log. It runs on the log's thread."""

    log: LogStorage
    logger: Logger
    enabled: bool
    """This is the value of --self-repair."""

    def resume(self, damage: str) -> None:
        """Log what a start found; `damage` is what it has just repaired. Raises `StartupError`."""
        log, last = self.log, int(self.log.last_index)
        if log.refill_term == UNKNOWN_TERM:
            finding = damage or "an earlier run found that this member has lost data"
            if obstacle := self._begin(finding):
                raise DataLost(f"{finding}; {obstacle}")
        elif log.awaits_refill:
            reason = damage or "the damage was detected at an earlier start"
            self.logger.error(LogEvent.LOG_DAMAGED, reason=reason, last_index=last)
        elif log.end is LogEnd.TORN:
            self.logger.warn(LogEvent.TORN_WRITE, last_index=last)
        elif log.end is LogEnd.UNKNOWN:
            self.logger.warn(LogEvent.LOG_END_UNVERIFIED, last_index=last)
        if not log.awaits_refill:  # after a crash, or after `kvshim recover`
            self._end("found the log usable again at a start")

    def added_to(self, hooks: NodeHooks) -> NodeHooks:
        def on_refilled() -> None:
            self._end("refilled the log from the leader")
            hooks.on_refilled()

        return replace(hooks, on_rollback=self._on_rollback, on_refilled=on_refilled)

    def _on_rollback(self, finding: str) -> LogError | None:
        if not (obstacle := self._begin(finding)):
            return None
        return LogError(
            f"{finding} ({obstacle}). Keep its files, and compare them with the other members: "
            f"`kvshim recover --data-dir {shell(self.log.path.parent.absolute())}`"
        )

    def _begin(self, finding: str) -> str:
        """Begin the refill after a rollback, or return why that is not allowed."""
        directory, last = self.log.path.parent, int(self.log.last_index)
        if last <= 1:
            return "its data directory was empty: check that the right disk is mounted"
        if obstacle := repair_obstacle(directory, Part.LOG, enabled=self.enabled):
            return obstacle
        self.logger.error(LogEvent.LOG_DAMAGED, reason=finding, last_index=last)
        with suppress(StorageError):  # the refill does not depend on its record
            begin_repair(directory, Part.LOG, finding)
        return ""

    def _end(self, action: str) -> None:
        with suppress(StorageError):  # the next start tries again
            end_repair(self.log.path.parent, Part.LOG, action)
