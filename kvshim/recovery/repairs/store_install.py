"""Decides whether only a member's store is unusable, and replaces it with a copy.

The transaction in which the log names the copy is the commit point. Before it a start finds the
same damage again; after it, an ordinary member. Blocks; the caller has the directory locked.
"""

import re
import threading
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from kvshim.base.errors import ScanCancelled, StorageError
from kvshim.base.files import rename_durably, sync
from kvshim.cluster.membership.identity import founding_id
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.recovery.directory.data_dir_facts import DataDirFacts, StoreSummary, gather
from kvshim.recovery.directory.start_check import start_refusal
from kvshim.recovery.repairs.unused_stores import keep_unused_stores
from kvshim.store.apply.members import cluster_of, founding_of, members_of, membership_of
from kvshim.store.backend.copying import check_copy
from kvshim.store.backend.datadir import RAFT_NAME, DataDir, remove_other_generations
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.member_file import MemberNote
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.own_files import DAMAGED_FOLDER, remove_own
from kvshim.store.backend.repairs import (
    Part,
    begin_repair,
    end_repair,
    has_unfinished_repair,
    keep_damaged,
)
from kvshim.store.mvcc.integrity_check import refuse_damage
from kvshim.store.mvcc.store import read_store_state
from kvshim.store.mvcc.view import ReadView
from raft.core.ready import Ready
from raft.core.types import NOBODY, HardState, Role
from raft.history import EntryMark, Evidence, compare_histories
from raft.interface import Index, Membership, SnapshotMeta, Term
from raft.storage.database import LogOptions
from raft.storage.log_storage import LogStorage
from raft.storage.summary import LogSummary, term_in

OWN_ROWS: Final = "its own rows"
"""This is the source of a rebuilt store, which inherits the alarms of the old one."""


def store_damage(facts: DataDirFacts) -> str:
    """Say what is wrong with the store, if nothing else prevents a start. Pure.

    A store of another cluster or a newer version is not damaged, nor is one that is ahead of the
    log: it may be the only copy of its data. With a recorded fork, no copy can be trusted.
    """
    log = facts.member_log
    if log is None or log.damage or log.fork or not start_refusal(facts):
        return ""
    path = facts.store_path(log.generation)
    finding = _finding(facts, log, path)
    stores = {**facts.stores, log.generation: StoreSummary(log.last_index, log.last_term)}
    repaired = replace(facts, stores=stores, lost_wal=None, log_term=None)
    return f"{path} {finding}" if finding and not start_refusal(repaired) else ""


def _finding(facts: DataDirFacts, log: LogSummary, path: Path) -> str:
    """Return the store's damage as a predicate; nothing if a copy must not replace it."""
    if facts.lost_wal is not None:
        return "has lost its WAL" if facts.lost_wal == wal_of(path) else ""
    store = facts.stores.get(log.generation, StoreSummary())
    if isinstance(store, str):
        return "is corrupt" if log.generation in facts.damaged_stores else ""
    if store.is_empty:
        return "is missing or empty"
    is_old = 0 < store.applied_index < log.compacted_index
    if is_old and store.cluster_id == log.cluster_id:
        return f"is older than {RAFT_NAME}"
    return ""


@dataclass(frozen=True, slots=True)
class StoreCopy:
    """Names a verified, durable file in the data directory."""

    path: Path
    snapshot: SnapshotMeta
    meets_log: bool
    """The log has the copy's last entry. Otherwise the copy supersedes the log."""
    source: str


@dataclass(frozen=True, slots=True)
class LostStore:
    """Represents a member with an intact log and an unusable store."""

    data_dir: DataDir
    log: LogSummary
    member_file: MemberNote
    finding: str
    log_options: LogOptions = field(default_factory=LogOptions)
    store_options: BackendOptions = field(default_factory=BackendOptions)
    abandoned: threading.Event = field(default_factory=threading.Event)
    """Setting this event cancels `verify`."""

    @property
    def committed(self) -> Index:
        """Return the last entry that is known to be committed."""
        return max(self.log.commit_index, self.log.compacted_index)

    def verify(self, path: Path, source: str, *, from_leader: bool) -> StoreCopy:
        """Check every row of a copy, and that it fits the log. Raises `StorageError`, `LogError`.

        Only a leader's copy may be ahead of the log: a sole voter's log would not be intact then.
        """
        index, term, membership = check_copy(
            path, self.store_options, lambda session: read_store_state(session, self._check_content)
        )
        last, logged = EntryMark(index, term), self._marks(index, self.committed)
        histories = compare_histories(Evidence([last]), Evidence(logged, self.committed))
        meets_log = last in logged
        supersedes_log = from_leader and index > self.committed
        fits_log = meets_log or supersedes_log
        if histories.is_forked or not fits_log:
            raise StorageError(f"its last entry, {index} of term {term}, is not in this log")
        snapshot = SnapshotMeta(Index(index), Term(term), membership)
        return StoreCopy(path, snapshot, meets_log, source)

    def install(self, copy: StoreCopy | None) -> None:
        """Replace the store; by an empty one for a member that has never had data.

        Raises `KvshimError`, `LogError`, `OSError`.
        """
        data_dir, old = self.data_dir, self.data_dir.generation_path(self.log.generation)
        keep_unused_stores(data_dir, gather(data_dir, self.log_options, self.store_options))
        is_resumed = has_unfinished_repair(data_dir.path, Part.STORE)
        if copy is not None and not copy.meets_log:
            # If the other voters were rolled back, this log may be the last copy of some writes.
            remove_own(data_dir.path, re.compile(f"{DAMAGED_FOLDER}/{Part.LOG.value}"))
            keep_damaged(data_dir.path, Part.LOG, data_dir.log_files())
        log = LogStorage.open(data_dir.raft_path, self.log_options)  # checks every entry
        try:
            begin_repair(data_dir.path, Part.STORE, self.finding)
            keep_damaged(data_dir.path, Part.STORE, [old])
            remove_other_generations(data_dir, log.generation)
            sync(data_dir.path)  # or the copy could get the WAL of a removed store
            generation = log.generation + 1
            if copy is not None:
                rename_durably(copy.path, data_dir.generation_path(generation))
            if copy is None or copy.meets_log:
                log.set_generation(generation)
            else:
                log.write([_restart_after(copy.snapshot, log.hard_state)], generation=generation)
            log.close()
        except BaseException:
            log.abandon()
            raise
        if copy is not None and (is_resumed or copy.source == OWN_ROWS):
            return  # it may have raised an alarm: the running node clears that, and ends the record
        action = f"copied the store from {copy.source}" if copy else "created an empty store"
        end_repair(data_dir.path, Part.STORE, action)

    def _marks(self, *indexes: int) -> list[EntryMark]:
        """Return the log's marks for those of these entries that it has.

        Without checksums, since a store has none of its entries; see `compare_logs`.
        """
        terms = {
            index: term_in(self.data_dir.raft_path, index, self.log_options) for index in indexes
        }
        return [EntryMark(index, term) for index, term in terms.items() if term is not None]

    def _raise_if_abandoned(self) -> None:
        if self.abandoned.is_set():
            raise ScanCancelled("the check of the store was cancelled")

    def _check_content(self, view: ReadView) -> Membership:
        refuse_damage(view, self._raise_if_abandoned)
        # A cluster that is bootstrapped again with the same flags has the same ids.
        founders = self.member_file.founders
        founding = founding_id((Member(id=founder) for founder in founders), founders)
        is_refounded = bool(founders) and founding_of(view) not in (0, founding)
        if is_refounded or cluster_of(view) != self.log.cluster_id:
            raise StorageError("its store belongs to another cluster")
        if all(member.id != self.log.member_id for member in members_of(view)):
            raise StorageError("its store does not list this member")
        return membership_of(view)


def _restart_after(snapshot: SnapshotMeta, state: HardState) -> Ready:
    """Return what a follower writes for a snapshot beyond its log (paper, figure 13)."""
    term, vote = state.term, state.vote
    if snapshot.term > term:
        term, vote = snapshot.term, NOBODY
    return Ready(
        number=0,
        role=Role.FOLLOWER,
        leader=NOBODY,
        messages=(),
        hard_state=HardState(term, vote, snapshot.index),
        must_sync=True,
        entries=(),
        snapshot=snapshot,
        after_persist=(),
        committed=(),
        snapshot_orders=(),
        reads=(),
        reads_lost=(),
        refused=(),
    )
