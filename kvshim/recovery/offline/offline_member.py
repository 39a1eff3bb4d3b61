"""Reads a stopped member, for an operator who may recover a new cluster from it.

Reading it opens log and store as a start does, which checks all of the log, and does not change
their contents. The calling thread owns everything, and has the data directory locked.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from kvshim.base.errors import DataLost, KvshimError, StartupError
from kvshim.cluster.operator.missing_writes import way_to_all_writes
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.files import Pki
from kvshim.recovery.directory.damaged_store import DamagedStore
from kvshim.recovery.repairs.log_damage import salvage_for
from kvshim.store.apply.members import members_of, tie_breaker_of
from kvshim.store.backend.datadir import RAFT_NAME, DataDir
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.member_file import MemberNote, read_member
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.store import Store
from kvshim.store.salvage.report import Report
from raft.interface import Index, LogDamaged, LogError, Term
from raft.paths import exists
from raft.storage.extents import EntriesDamaged
from raft.storage.log_storage import LogStorage
from raft.storage.summary import LogSummary, summarize, term_in

_NOT_REFILLED: Final = "The log was damaged, and has not been restored from a leader"


class RecoverError(KvshimError):
    """No new cluster was created; the message says why."""


@dataclass(frozen=True, slots=True)
class OfflineMember:
    """Describes a stopped member, its log and its store.

    Entries up to `committed_index` are known to be committed; later ones may be. `revision` is the
    store's, before the rest of the log is applied to it.
    """

    cluster_id: int
    member: Member
    others: Sequence[Member]
    last_index: int
    last_term: int
    committed_index: int
    applied_index: int
    revision: int
    generation: int
    has_own_ca: bool
    """The cluster has its own CA, as clusters that use `kvshim join` do."""
    damage: str = ""
    """This says why the log may have lost entries. The indexes refer to the rest."""
    has_tie_breaker: bool = False

    @property
    def uncertain_entries(self) -> int:
        """Count the entries of the log that may never have been committed."""
        return self.last_index - self.committed_index


def read_offline_member(data_dir: DataDir) -> OfflineMember:
    """Read the member's state. Raises `DataLost` if it cannot be recovered, and `KvshimError`."""
    damage = find_log_damage(data_dir)
    log = summary_of(data_dir)
    path = data_dir.generation_path(log.generation)
    nothing = f"{data_dir.path} does not belong to a cluster yet: there is nothing to recover"
    if log.member_id == 0 and not exists(path):
        raise RecoverError(nothing)
    if not exists(path):
        raise DataLost(f"the store {path} is missing")
    with opened_store(path) as store:
        if log.member_id == 0 and store.applied_index <= 1:  # entry 1 represents the bootstrap
            raise RecoverError(nothing)
        if damage:
            with _log_errors():
                left = salvage_for(store, data_dir.raft_path)
            log = replace(log, last_index=left.last_index, last_term=left.last_term)
        elif log.awaits_refill:
            damage = _NOT_REFILLED
        check_log_matches_store(data_dir.raft_path, log.first_index, log.last_index, store)
        with store.read() as view:
            members, tie_breaker = members_of(view), tie_breaker_of(view)
        found = _member_of(data_dir, log, members, store.applied_index, store.revision)
    return replace(found, damage=damage, has_tie_breaker=tie_breaker.enabled)


def read_damaged_member(data_dir: DataDir, damaged: DamagedStore, report: Report) -> OfflineMember:
    """Read the state of a member whose store is damaged, without opening that store."""
    if damaged.source.log is None or damaged.end is None:
        raise DataLost(f"{damaged.finding}, and the log does not continue it")
    log = summary_of(data_dir)
    damage = find_log_damage(data_dir) or (_NOT_REFILLED if log.awaits_refill else "")
    log = replace(log, last_index=Index(damaged.end.entry), last_term=Term(damaged.end.term))
    found = _member_of(data_dir, log, damaged.members, report.index, report.revision)
    return replace(found, damage=damage)


def _member_of(
    data_dir: DataDir, log: LogSummary, members: Sequence[Member], applied: int, revision: int
) -> OfflineMember:
    own = next((member for member in members if member.id == log.member_id), None)
    if own is None:
        raise RecoverError(
            f"{data_dir.path} belongs to a member that has no data yet or was removed: recover "
            "from a different member"
        )
    return OfflineMember(
        cluster_id=log.cluster_id,
        member=own,
        others=[member for member in members if member.id != log.member_id],
        last_index=log.last_index,
        last_term=log.last_term,
        committed_index=max(min(log.commit_index, log.last_index), applied),
        applied_index=applied,
        revision=revision,
        generation=log.generation,
        has_own_ca=Pki.of(data_dir.path).exists(),
    )


def find_log_damage(data_dir: DataDir) -> str:
    """Read all of the log, and say which entries are damaged, if any. Raises `RecoverError`."""
    with _log_errors():
        try:
            LogStorage.open(data_dir.raft_path).close()
        except EntriesDamaged as damage:
            return damage.finding
    return ""


def summary_of(data_dir: DataDir) -> LogSummary:
    """Summarize a log that has been opened before, even a damaged one. Raises `RecoverError`."""
    with _log_errors():
        log = summarize(data_dir.raft_path)
    assert log is not None
    return log


def store_in_use(data_dir: DataDir) -> Path:
    return data_dir.generation_path(summary_of(data_dir).generation)


@contextmanager
def opened_log(data_dir: DataDir) -> Iterator[LogStorage]:
    """Open the log. Raises `RecoverError`."""
    with _log_errors():
        log = LogStorage.open(data_dir.raft_path)
        try:
            yield log
            log.close()
        except BaseException:
            log.abandon()
            raise


@contextmanager
def _log_errors() -> Iterator[None]:
    try:
        yield
    except LogDamaged as damage:
        raise DataLost(damage.finding) from damage
    except LogError as error:
        raise RecoverError(str(error)) from error


def refuse_after_crash(data_dir: Path, store: Store, log: LogSummary, recorded: MemberNote) -> None:
    """Raise `StartupError` if a crash has left entries in the log that the store lacks.

    A store that passes need not be complete: see `missing_writes`.
    """
    stopped_cleanly = recorded.member_id != 0 and not recorded.running
    last = log.commit_index if stopped_cleanly else log.last_index
    if store.applied_index < last:
        with store.read() as view:
            steps = way_to_all_writes(data_dir, view, log.member_id)
        raise StartupError(
            f"the node did not shut down cleanly: its store ends at entry {store.applied_index}, "
            f"but its log at entry {last}"
        ).with_advice(steps)


def check_log_beside(path: Path, store: Store) -> None:
    """Apply `refuse_after_crash` to a copy of the kv.db at `path`, if its log is next to it."""
    raft_path = path.with_name(RAFT_NAME)
    if not exists(raft_path):
        return
    recorded = read_member(path.parent) or MemberNote()
    try:
        log = summarize(raft_path)
        if log is None or path.name != f"kv-{log.generation}.db":
            return
        if log.damage:
            raise EntriesDamaged(log.damage)
        if term_in(raft_path, store.applied_index) == store.applied_term:  # same history
            refuse_after_crash(path.parent, store, log, recorded)
    except LogError as error:
        if isinstance(error, EntriesDamaged) and recorded.lost_wal == wal_of(raft_path).name:
            return  # already reported; without its WAL the log points to reused space
        if _has_all_of_a_clean_stop(path, store, recorded):
            return
        raise StartupError(str(error)) from error


def _has_all_of_a_clean_stop(path: Path, store: Store, recorded: MemberNote) -> bool:
    is_in_use = recorded.member_id != 0 and path.name == f"kv-{recorded.generation}.db"
    return is_in_use and not recorded.running and store.applied_index >= recorded.commit_index


def check_log_matches_store(log_path: Path, first: int, last: int, store: Store) -> None:
    """Raise `DataLost` if a log of the entries first..last does not continue the store."""
    if store.applied_index > last:
        raise DataLost(
            f"{log_path} has lost its newest entries: the store is at entry {store.applied_index}, "
            f"but the log ends at entry {last}"
        )
    if store.applied_index < first - 1:
        raise DataLost(
            f"the log and the store do not match: the store is at entry {store.applied_index}, but "
            f"the log has entries {first} to {last}"
        )
