"""Decides whether a stopped member can be recovered. The caller has its directory locked."""

from dataclasses import replace

from kvshim.advice.damage_steps import MAKE_SPACE
from kvshim.base.errors import DataLost
from kvshim.cluster.operator.newest_data import (
    ACCEPT_LOSS,
    PARTNER_MAY_BE_AHEAD,
    End,
    RecoveryProcedure,
)
from kvshim.recovery.directory.damaged_store import DamagedStore, find_damaged_store
from kvshim.recovery.directory.data_dir_facts import DataDirFacts, gather
from kvshim.recovery.directory.local_data import LocalData, usable_data
from kvshim.recovery.directory.start_check import (
    refuse_unopened_store,
    start_refusal,
    store_of_another,
    unmatched_store,
)
from kvshim.recovery.offline.offline_member import (
    OfflineMember,
    RecoverError,
    find_log_damage,
    read_damaged_member,
    read_offline_member,
)
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import Began, change_member
from kvshim.store.salvage.report import NoRoom, Report
from raft.storage.extents import EntriesDamaged


def inspect_member(
    directory: DataDir, facts: DataDirFacts
) -> tuple[OfflineMember | DataLost, LocalData]:
    """Return the member's state or why it cannot be recovered, and its usable data."""
    if facts.member_file.began is Began.CACHE:
        raise RecoverError(f"{facts.path} is the cache of a front end: see docs/front-ends.md")
    refuse_unopened_store(facts)
    if (wal := facts.lost_wal) is not None:  # first, since opening a database creates an empty WAL
        change_member(directory.path, lambda old: replace(old, lost_wal=wal.name))
    damaged = find_damaged_store(_with_whole_log(directory, facts))
    offline: OfflineMember | DataLost
    try:
        offline = _read_member(directory, facts, damaged)
    except DataLost as finding:
        offline = finding
    local = usable_data(replace(gather(directory), lost_wal=None), damaged)  # the loss is recorded
    if isinstance(offline, DataLost):
        if local.damaged and isinstance(local.damaged.estimate, NoRoom):  # a restore needs it too
            local = replace(local, store=None)
        return offline, replace(local, is_recoverable=False)
    end, recorded = End(offline.last_term, offline.last_index), facts.member_file
    is_in_doubt = damaged or offline.damage or recorded.log_move.id or local.history.has_fork
    is_blocked = is_in_doubt or recorded.overtaken
    # Any other refusal loses no data, and the start says what to do.
    can_start = not is_blocked and not isinstance(start_refusal(facts), DataLost)
    return offline, replace(local, end=end, is_recoverable=True, can_start=can_start)


def _with_whole_log(directory: DataDir, facts: DataDirFacts) -> DataDirFacts:
    """Gather the facts again after opening the log, even without its WAL, and reading it all."""
    if not facts.log_exists or facts.log_damage:
        return facts
    try:
        damage = find_log_damage(directory)
    except DataLost as lost:
        return replace(facts, log_damage=lost.finding)
    facts = gather(directory)
    return facts.with_damage(EntriesDamaged(damage)) if damage else facts


def _read_member(
    directory: DataDir, facts: DataDirFacts, damaged: DamagedStore | None
) -> OfflineMember:
    """Raise `DataLost` if the member cannot be recovered."""
    if facts.log_damage or not facts.log_exists:
        raise DataLost(facts.log_damage or f"{directory.raft_path} is missing")
    if damaged is not None:
        if isinstance(damaged.estimate, Report):
            return read_damaged_member(directory, damaged, damaged.estimate)
        steps = MAKE_SPACE if isinstance(damaged.estimate, NoRoom) else ()
        raise DataLost(f"{damaged.finding}; {damaged.estimate}").with_advice(steps)
    if facts.log and isinstance(store := facts.stores.get(facts.log.generation), str):
        raise DataLost(store)
    if unmatched := unmatched_store(facts):
        raise store_of_another(unmatched)
    return read_offline_member(directory)


def refuse_if_damaged(local: LocalData, procedure: RecoveryProcedure) -> None:
    """Raise `RecoverError` if a recovery would keep only the readable rows of the store."""
    if local.damaged is not None:
        finding = f"{local.damaged.finding}. A damaged store is used only with {ACCEPT_LOSS}"
        raise RecoverError(finding).with_advice(procedure.advice())


def refuse_if_behind(procedure: RecoveryProcedure) -> None:
    """Raise `RecoverError` if a recovery from this node may discard newer data."""
    compared = procedure.data
    assert compared.own is not None
    if ahead := compared.ahead_of(compared.own):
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
    raise RecoverError(finding).with_advice(procedure.advice())


def is_sole_member(facts: DataDirFacts, offline: OfflineMember) -> bool:
    """Return whether this is the only member, with no log move pending: quorum cannot be lost."""
    if offline.damage:
        return False  # the revisions of lost writes must not be used again
    if facts.member_file.overtaken or (facts.log is not None and facts.log.fork is not None):
        return False  # only a new cluster ends the record
    has_others = offline.others or facts.is_pair
    return not has_others and not offline.member.learner and not facts.member_file.log_move.id
