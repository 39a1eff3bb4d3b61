"""Decides whether a stopped member can be recovered. The caller has its directory locked."""

from __future__ import annotations

from dataclasses import replace

from kvshim.base.errors import DataLost, StartupError, os_errors_as
from kvshim.cluster.operator.newest_data import (
    ACCEPT_LOSS,
    PARTNER_MAY_BE_AHEAD,
    DataComparison,
    End,
    Origin,
)
from kvshim.node.startup.data_dir_facts import DataDirFacts, gather
from kvshim.node.startup.file_access import access_problem
from kvshim.node.startup.local_data import LocalData, read_local
from kvshim.node.startup.offline_member import OfflineMember, RecoverError, read_offline_member
from kvshim.node.startup.recovery import check_store_intact, record_lost_wal, store_damage
from kvshim.node.startup.start_check import check_start
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import CACHE


def inspect_member(
    directory: DataDir, facts: DataDirFacts, *, accepts_loss: bool
) -> tuple[OfflineMember | DataLost, LocalData]:
    """The member's state, or why it cannot be recovered; and what is usable of its data."""
    record_lost_wal(directory, facts)
    offline: OfflineMember | DataLost
    try:
        offline = _read_member(directory, facts)
    except DataLost as finding:
        with os_errors_as(RecoverError, f"cannot read {directory.path}"):
            if problem := access_problem(directory):
                raise RecoverError(problem) from None
        offline = finding
    local = read_local(replace(gather(directory), lost_wal=None))  # the loss is recorded now
    if isinstance(offline, DataLost):
        return offline, replace(local, is_recoverable=False)
    path = directory.generation_path(offline.generation)
    if not accepts_loss and (damage := store_damage(path)):
        offline = DataLost(f"{path} is corrupt ({damage}), and is used only with {ACCEPT_LOSS}")
        return offline, replace(local, end=None, store=None, is_recoverable=False)
    end = End(offline.last_term, offline.last_index)
    is_log_in_doubt = bool(offline.damage or facts.note.move or local.history.has_fork)
    can_start = not is_log_in_doubt and not facts.note.overtaken and _may_start(facts)
    return offline, replace(local, end=end, is_recoverable=True, can_start=can_start)


def _read_member(directory: DataDir, facts: DataDirFacts) -> OfflineMember:
    """Raises `DataLost` if the member cannot be recovered."""
    if facts.note.began == CACHE:
        raise RecoverError(f"{facts.path} is the cache of a front end: see docs/front-ends.md")
    if facts.log_damage or not facts.log_exists:
        raise DataLost(facts.log_damage or f"{directory.raft_path} is missing")
    if facts.log and isinstance(store := facts.stores.get(facts.log.generation), str):
        raise DataLost(store)
    offline = read_offline_member(directory)
    if facts.lost_wal is not None:
        check_store_intact(directory)
    return offline


def _may_start(facts: DataDirFacts) -> bool:
    try:
        check_start(facts)
    except DataLost:
        return False
    except StartupError:
        pass  # no data is lost, and the start says what to do
    return True


def refuse_if_behind(compared: DataComparison) -> None:
    """Raise `RecoverError` if a recovery from this node may discard newer data."""
    own = next(
        candidate for candidate in compared.candidates if candidate.origin is Origin.THIS_NODE
    )
    if ahead := compared.ahead_of(own):
        titles = " and ".join(candidate.title for candidate in ahead)
        reason, effect = f"this node lacks data of {titles}", "discards that data"
    elif compared.unverified:
        reason = f"cannot compare this node with {', '.join(compared.unverified)}"
        effect = "recovers anyway"
    elif compared.has_fork:
        reason, effect = "this node has recorded a fork", "discards the other history"
    elif compared.is_pair:
        reason, effect = PARTNER_MAY_BE_AHEAD, "discards any such writes"
    else:
        return
    finding = f"{reason}, so nothing was changed ({ACCEPT_LOSS} {effect})"
    raise RecoverError(finding).with_advice(compared.advice())


def is_sole_member(facts: DataDirFacts, offline: OfflineMember) -> bool:
    """True if this voter is the only member and no log move is pending: quorum cannot be lost."""
    if offline.damage:
        return False  # the revisions of lost writes must not be used again
    if facts.note.overtaken or (facts.log is not None and facts.log.fork is not None):
        return False  # only a new cluster ends the record
    has_others = offline.others or facts.is_pair
    return not has_others and not offline.member.learner and not facts.note.move


def may_be_stuck(directory: DataDir, offline: OfflineMember) -> bool:
    """True if the store is damaged and lacks entries of the log, which may need what is damaged."""
    lacks_entries = offline.applied_index < offline.last_index
    return lacks_entries and bool(store_damage(directory.generation_path(offline.generation)))
