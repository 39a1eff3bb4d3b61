"""Finds what is usable in a data directory, however damaged it is. Changes nothing.

The calling thread owns everything, and has the data directory locked.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from kvshim.backup.restore.candidates import OwnHistory
from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.joined import Peer
from kvshim.cluster.operator.newest_data import End
from kvshim.recovery.directory.damaged_store import (
    DamagedStore,
    failed_check,
    find_damaged_store,
    own_generation,
    remembered_members,
)
from kvshim.recovery.directory.data_dir_facts import DataDirFacts, StoreSummary
from kvshim.recovery.directory.start_check import unmatched_store
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.opening import read_untouched
from kvshim.store.backend.session import Session
from kvshim.store.mvcc.store import read_store_state
from raft.interface import Index, LogError, Term
from raft.storage.salvage import find_salvage


@dataclass(frozen=True, slots=True)
class LocalData:
    """Holds one node's usable data, and what the node knows of its cluster."""

    path: Path
    member_id: int = 0
    history: OwnHistory = field(default_factory=OwnHistory)
    members: Sequence[Peer] = ()
    reached: int = 0
    """The node is known to have committed the entries up to this one."""
    knows_end: bool = True
    """This is False if a crash and a damaged log hide how far the node got."""
    end: End | None = None
    """The usable data ends here."""
    is_recoverable: bool = False
    """`kvshim recover` can use the data."""
    store: Path | None = None
    """This store is used alone if the log is not usable."""
    damaged: DamagedStore | None = None
    """This is set if only the readable rows of that store can be used."""
    unmatched_store: Path | None = None
    """This store of a sole member passes the check, but has other IDs than the log."""
    can_start: bool = False
    is_pair: bool = False
    """One of two voters may have continued alone."""


def read_local(facts: DataDirFacts) -> LocalData:
    """Find out what is usable. Reads the whole log and the whole store."""
    try:
        return usable_data(facts, find_damaged_store(facts))
    except KvshimError:  # an unchecked store is not offered
        local = usable_data(facts, None)
        return replace(local, end=None, store=None, unmatched_store=None, is_recoverable=False)


def usable_data(facts: DataDirFacts, damaged: DamagedStore | None) -> LocalData:
    """Find out what is usable, for a caller that has checked the store."""
    recorded, log, owner = facts.member_file, facts.member_log, facts.owner
    is_log_whole = log is not None and not log.damage and not recorded.lost_wal
    local = LocalData(
        path=facts.path,
        member_id=owner.member_id,
        history=OwnHistory(owner.cluster_id),
        members=remembered_members(facts),
        reached=max(recorded.commit_index, log.commit_index if log else 0),
        knows_end=not recorded.running or is_log_whole,
        is_pair=facts.is_pair,
    )
    stores = {
        generation: store
        for generation, store in facts.stores.items()
        if isinstance(store, StoreSummary) and _may_hold_data_of(store, owner.cluster_id)
    }
    if damaged is None and facts.lost_wal is None and (unmatched := unmatched_store(facts)):
        local = replace(local, unmatched_store=unmatched)
        stores.pop(own_generation(facts), None)
    if stores:
        generation = log.generation if log and log.generation in stores else max(stores)
        path, store = facts.store_path(generation), stores[generation]
        history = OwnHistory(store.cluster_id or owner.cluster_id, store.founding)
        local = replace(local, history=history, members=store.peers)
        if damaged is None if generation == own_generation(facts) else _is_intact(path):
            local = replace(local, store=path, end=End(store.applied_term, store.applied_index))
    if damaged is not None and damaged.members:
        local = replace(local, members=[Peer.of(member) for member in damaged.members])
    if facts.lost_wal is not None:  # opening its database would hide the loss
        survives = damaged is None and _survives_lost_wal(facts)
        local = replace(local, end=None, store=None, is_recoverable=survives)
    elif log is not None and not facts.log_damage:
        local = _with_log(local, facts)
    return _with_damaged(local, facts, damaged) if damaged and damaged.is_usable else local


def _with_damaged(local: LocalData, facts: DataDirFacts, damaged: DamagedStore) -> LocalData:
    is_log_unread = facts.lost_wal is not None and facts.log is None and facts.log_exists
    has_log = damaged.source.log is not None or (is_log_unread and not facts.log_damage)
    path = damaged.source.path
    return replace(local, store=path, damaged=damaged, end=damaged.end, is_recoverable=has_log)


def _may_hold_data_of(store: StoreSummary, cluster_id: int) -> bool:
    are_both_known = cluster_id != 0 and store.cluster_id != 0
    is_of_other_cluster = are_both_known and store.cluster_id != cluster_id
    return not store.is_empty and not is_of_other_cluster


def _survives_lost_wal(facts: DataDirFacts) -> bool:
    """Return whether the log continues the intact store, as `kvshim recover` requires."""
    log = facts.log
    path = facts.store_path((log or facts.member_file).generation)

    def is_usable(session: Session) -> bool:
        applied, *_ = read_store_state(session, lambda _: None)
        return log is None or log.compacted_index <= applied

    if facts.log_exists and not facts.log_damage:
        with suppress(KvshimError):
            return read_untouched(path, is_usable)
    return False


def _is_intact(path: Path) -> bool:
    with suppress(KvshimError):
        return not failed_check(path)
    return False


def _with_log(local: LocalData, facts: DataDirFacts) -> LocalData:
    """Add what the log has committed, and its end if it continues the store."""
    log, path, applied = facts.log, facts.path / RAFT_NAME, local.end
    assert log is not None
    is_sole_voter = all(member.learner or member.id == log.member_id for member in local.members)
    known = max(log.commit_index, applied.entry if applied else 0)
    commits_alone = is_sole_voter and not local.is_pair
    committed = log.last_index if commits_alone else min(known, log.last_index)
    history = replace(
        local.history,
        committed=committed,
        log_path=None if log.damage else path,
        has_fork=log.fork is not None,
    )
    local = replace(local, history=history, reached=max(local.reached, committed))
    is_store_of_log = local.store == facts.store_path(log.generation)
    if applied is None or not is_store_of_log:
        return local
    is_store_behind = applied.entry < log.compacted_index
    is_store_ahead = not log.damage and applied.entry > log.last_index
    if not is_store_behind and not is_store_ahead:
        with suppress(LogError):
            left = find_salvage(path, Index(applied.entry), Term(applied.term))
            return replace(local, end=End(left.last_term, left.last_index), is_recoverable=True)
    return local
