"""Decides whether a node may start on a data directory, and classifies its contents. Pure.

`kvshim.node.run.run_node` lists the stages of a start. A node never starts with part of its
data missing: it refuses with `DataLost`, to which `data_survey` adds the advice. It starts with an
empty store only if no file shows that it had data: as a new node, a member waiting for its first
snapshot, or a spare.

Stores are removed only after this decision, and only if the member or its cluster has a later state
of the data.
"""

from dataclasses import replace
from enum import Enum, auto
from pathlib import Path
from typing import Final, NoReturn

from kvshim.base.errors import DataLost, StartupError
from kvshim.base.text import shell
from kvshim.cluster.joining.member_tls import no_certificate
from kvshim.recovery.directory.data_dir_facts import DataDirFacts, Owner, StoreSummary
from kvshim.store.backend.datadir import FIRST_GENERATION, RAFT_NAME
from kvshim.store.backend.member_file import MEMBER_NAME, Began
from raft.interface import Index
from raft.storage.format import SECTORS_VERSION
from raft.storage.summary import LogSummary

_UNDO: Final = "if log files were moved or replaced, put them back"


class DataDirContents(Enum):
    NOTHING = auto()
    """There is no sign of any data, or only a cluster of one that never ran."""
    IMPORTED = auto()
    """`kvshim import` has left data that belongs to no cluster yet."""
    JOINED = auto()
    """`kvshim join` has left only a certificate."""
    WAITING = auto()
    """The member has no data: it is a spare, or waits for its first snapshot."""
    LOG_ALONE = auto()
    """The log goes back to the bootstrap, so the store is rebuilt from it."""
    MEMBER = auto()
    """A member's log has a matching store."""


def check_start(facts: DataDirFacts) -> DataDirContents:
    """Decide on a start. Raises `StartupError`, with a message that says how to proceed.

    If the log belongs to a member, the stores that it does not name are superseded, except for
    `stores_to_keep`. If its entries are damaged and the start is allowed, they may be dropped: a
    leader will refill it.
    """
    path, log = facts.path, facts.log
    if facts.member_file.began is Began.CACHE:
        raise StartupError(
            f"{path} is the cache of a front end, whose log is in PostgreSQL: pass "
            "--datastore-endpoint, or another --data-dir"
        )
    if facts.import_unfinished:
        raise StartupError(
            f"an import or restore into {path} was interrupted: run `kvshim import` or `kvshim "
            "restore` again. With --replace, the old files may already be in its folder backups"
        )
    refuse_unopened_store(facts)
    if facts.lost_wal is not None:
        raise DataLost(
            f"{facts.lost_wal} is missing after an unclean shutdown, so the latest writes may be "
            "lost (unless another program, such as sqlite3, has since checkpointed it): put the "
            "file back"
        )
    if facts.log_damage:
        refuse_damaged_log(facts.log_damage)
    if log is None or log.member_id == 0:
        return _check_without_log(facts)
    if facts.committed_plan is not None:
        raise StartupError(
            "a recovery of this data directory was interrupted; to finish it, run: "
            f"{recover_command(path)}"
        )
    if facts.join_unfinished:
        raise StartupError(no_certificate(facts.path))
    _refuse_files_of_others(facts)
    store = facts.stores.get(log.generation, StoreSummary())
    if isinstance(store, str):
        raise DataLost(store)
    _refuse_damage_without_refill(facts, log, store)
    log = _without_damage(log, store)
    _refuse_old_log(facts, log, store)
    if store.is_empty:
        contents = _check_without_store(facts, log)
    else:
        _refuse_mismatch(facts, log, store)
        contents = DataDirContents.MEMBER
    _refuse_other_data(facts, log)
    return DataDirContents.NOTHING if _never_ran(facts, log, store) else contents


def start_refusal(facts: DataDirFacts) -> StartupError | None:
    """Return the error that `check_start` would raise, if any."""
    try:
        check_start(facts)
    except StartupError as refusal:
        return refusal
    return None


def _without_damage(log: LogSummary, store: StoreSummary) -> LogSummary:
    """Return the log as a start leaves it. A damaged one restarts after the store."""
    if not log.damage:
        return log
    return replace(log, last_index=Index(store.applied_index), awaits_refill=True)


def _never_ran(facts: DataDirFacts, log: LogSummary, store: StoreSummary) -> bool:
    """Return whether this is a new one-member cluster whose first start failed.

    A sole member elects itself, in term 2, before it serves any client.
    """
    had_election = log.term != 1
    has_only_bootstrap = log.last_index == 1 and store.applied_index == 1 and store.revision == 1
    has_committed_more = facts.member_file.commit_index > 1
    was_founded = facts.member_file.began in (Began.UNKNOWN, Began.FOUNDED)
    was_founded_alone = was_founded and store.members == {log.member_id}
    return was_founded_alone and has_only_bootstrap and not had_election and not has_committed_more


def refuse_unopened_store(facts: DataDirFacts) -> None:
    """Raise `StartupError` if a store that may be in use is unreadable, but shows no damage.

    It may be newer than this binary, or locked, or on a full disk. No data is lost then.
    """
    for generation in [log.generation] if (log := facts.member_log) else sorted(facts.stores):
        store = facts.stores.get(generation)
        if isinstance(store, str) and generation not in facts.damaged_stores:
            raise StartupError(store)


def recover_command(path: Path) -> str:
    """Return the shell command that recovers a data directory."""
    return f"kvshim recover --from-this-node --data-dir {shell(path)}"


def refuse_damaged_log(finding: str) -> NoReturn:
    """Raise `DataLost` with the finding."""
    raise DataLost(f"{finding}: {_UNDO}")


def _refuse_damage_without_refill(
    facts: DataDirFacts, log: LogSummary, store: StoreSummary
) -> None:
    """Raise `StartupError` if the log is damaged, and no leader can be elected to refill it."""
    is_sole_voter = store.voters == {log.member_id} and not facts.is_pair
    awaits_refill_in_vain = log.awaits_refill and is_sole_voter
    if not log.damage and not awaits_refill_in_vain:
        return
    finding = log.damage or f"the log in {facts.path} was damaged, and its repair did not finish"
    if store.is_empty or store.is_imported or not _is_own(facts, store):
        refuse_damaged_log(finding)
    if is_sole_voter:
        refuse_damaged_log(f"{finding}; acknowledged writes may be lost")
    is_one_of_two_voters = log.member_id in store.voters and len(store.voters) == 2
    if is_one_of_two_voters and not facts.is_pair:
        raise DataLost(
            f"{finding}; this member cannot vote safely, and the other voter has no quorum without "
            f"it: {_UNDO}"
        )
    if log.format_version < SECTORS_VERSION:  # after a downgrade, 0.2.0 would vote
        refuse_damaged_log(finding)


# -- no log


def _check_without_log(facts: DataDirFacts) -> DataDirContents:
    """Classify a directory without a member's log. Raises `DataLost` if it once had one.

    A crash during bootstrap leaves a raft.db without an owner. Then the store holds at most the
    entry that represents the initial members.
    """
    applied_max = 1 if facts.log_exists else 0
    for generation, store in sorted(facts.stores.items()):
        if isinstance(store, str):
            raise DataLost(store)
        misplaced = generation != FIRST_GENERATION and not store.is_empty
        if store.applied_index > applied_max or misplaced:
            _refuse_lost_log(facts, generation)
    if (recorded := facts.member_file).member_id:
        _refuse_lost_data(facts, Owner(recorded.cluster_id, recorded.member_id))
    first = facts.stores.get(FIRST_GENERATION)
    if isinstance(first, StoreSummary) and first.revision > 1:
        return DataDirContents.IMPORTED
    # A joined member gets the CA's key once it votes; a founder creates it after the log.
    may_have_just_joined = facts.joined is not None and not facts.holds_ca_key
    if facts.certificate is not None and not may_have_just_joined:
        _refuse_lost_data(facts, facts.certificate)
    if facts.log_remains:
        _refuse_lost_data(facts, None)
    if facts.join_unfinished:
        raise StartupError(
            f"`kvshim join` was interrupted in {facts.path}: run it again to finish joining, or "
            "move the directory's files aside; if this node has joined before, mount its disk"
        )
    return DataDirContents.NOTHING if facts.joined is None else DataDirContents.JOINED


def _refuse_lost_log(facts: DataDirFacts, generation: int) -> NoReturn:
    name = f"kv-{generation}.db"
    missing = "is empty" if facts.log_exists else "is missing"
    raise DataLost(
        f"{facts.path} contains a store, {name}, but its log, {RAFT_NAME}, {missing}: restore "
        f"{RAFT_NAME} from the original directory"
    )


def _refuse_lost_data(facts: DataDirFacts, owner: Owner | None) -> NoReturn:
    whose = f"belonged to {owner}" if owner is not None else "contained a member's data"
    raise DataLost(
        f"{facts.path} {whose}, but its {RAFT_NAME} is missing: mount its disk, or put the "
        "database files back"
    )


# -- the log's owner


def _refuse_files_of_others(facts: DataDirFacts) -> None:
    """Raise `StartupError` if the directory holds files of several members."""
    recorded, own = facts.member_file, facts.owner
    named = Owner(recorded.cluster_id, recorded.member_id)
    if recorded.member_id and named != own and not _was_recovered(facts):
        raise StartupError(
            f"{facts.path} contains files of two members: {RAFT_NAME} belongs to {own}, but "
            f"{MEMBER_NAME} belongs to {named}. Restore a matching set of files, or remove "
            f"{MEMBER_NAME} if all the other files match"
        )
    for name, owner in (("pki/node.pem", facts.certificate), ("joined.json", facts.joined)):
        if owner is not None and owner != own:
            raise StartupError(
                f"{facts.path} contains files of two members: {RAFT_NAME} belongs to {own}, but "
                f"{name} belongs to {owner}. Restore a matching set of files"
            )


def _refuse_old_log(facts: DataDirFacts, log: LogSummary, store: StoreSummary) -> None:
    """Raise `StartupError` if the member's log is older than when the member last ran.

    A sole member may be rolled back to a backup. A member of a larger cluster may have acknowledged
    entries to the others that it lacks now.
    """
    names_older_store = log.generation < facts.member_file.generation
    lacks_entries = log.last_index < facts.member_file.commit_index
    may_lack_entries = len(store.members) == 1 or log.awaits_refill
    if names_older_store or (lacks_entries and not may_lack_entries):
        raise DataLost(
            f"{facts.path / RAFT_NAME} is older than it was when the member last ran: put the "
            f"newer file back"
        )


# -- log and store


def _check_without_store(facts: DataDirFacts, log: LogSummary) -> DataDirContents:
    """Raise `StartupError` unless the store that the log names can be rebuilt."""
    if log.last_index == 0:
        return DataDirContents.WAITING
    name = f"kv-{log.generation}.db"
    others = [
        f"kv-{generation}.db"
        for generation, store in sorted(facts.stores.items())
        if isinstance(store, StoreSummary) and not store.is_empty
    ]
    if others:
        reason = f"{RAFT_NAME} requires that store, not {', '.join(others)}"
    elif log.first_index > 2:
        reason = (
            f"{RAFT_NAME} starts at entry {log.first_index}, so the store cannot be rebuilt from it"
        )
    elif log.first_index == 2 and facts.member_file.began is not Began.FOUNDED:
        reason = f"imported data cannot be rebuilt from {RAFT_NAME}"
    else:
        return DataDirContents.LOG_ALONE
    raise DataLost(f"{facts.path / name} is missing or empty, and {reason}: put it back")


def _refuse_mismatch(facts: DataDirFacts, log: LogSummary, store: StoreSummary) -> None:
    """Raise `StartupError` if the log does not continue from the store's last entry."""
    path = facts.store_path(log.generation)
    applied = store.applied_index
    if store.is_imported or not _is_own(facts, store):
        raise store_of_another(path)
    if applied < log.compacted_index:
        reason = (
            f"has applied entry {applied} but {RAFT_NAME} starts at entry {log.first_index}: the "
            "store is older than the log"
        )
    elif applied > log.last_index:
        reason = (
            f"has applied entry {applied} but {RAFT_NAME} ends at entry {log.last_index}: the log "
            f"(that file or {RAFT_NAME}-entries) is older than the store"
        )
    elif facts.log_term is not None and facts.log_term != store.applied_term:
        reason = f"and {RAFT_NAME} disagree on entry {applied}: they belong to different members"
    else:
        return
    raise _mismatch(path, reason)


def store_of_another(path: Path) -> DataLost:
    return _mismatch(path, "does not belong to this member")


def _mismatch(path: Path, reason: str) -> DataLost:
    return DataLost(f"{path} {reason}; restore a matching set of files")


def _was_recovered(facts: DataDirFacts) -> bool:
    """Return whether an older version of `kvshim recover` made a new cluster of this data.

    Old versions change neither member.json nor the cluster id in the store. They leave the next
    generation of the store, which lists this member alone.
    """
    assert facts.log is not None
    log, recorded, store = facts.log, facts.member_file, facts.stores.get(facts.log.generation)
    if not isinstance(store, StoreSummary) or recorded.member_id != log.member_id:
        return False
    is_later_generation = 0 < recorded.generation < log.generation
    has_old_cluster_id = store.cluster_id in (0, recorded.cluster_id)
    has_removed_all_others = store.members == {log.member_id} and bool(store.removed)
    return is_later_generation and has_old_cluster_id and has_removed_all_others


def _is_own(facts: DataDirFacts, store: StoreSummary) -> bool:
    """Return whether the store can be this member's. Older stores do not name their cluster."""
    assert facts.log is not None
    if store.cluster_id not in (0, facts.log.cluster_id) and not _was_recovered(facts):
        return False
    listed = store.members | store.removed
    return not listed or facts.log.member_id in listed


def unmatched_store(facts: DataDirFacts) -> Path | None:
    """Return the store of a sole member, if its IDs are not those of the log.

    The IDs have no checksum, so this may be the member's only data, or a file from elsewhere.
    """
    if (log := facts.member_log) is None or facts.member_file.peers != {}:
        return None
    store = facts.stores.get(log.generation)
    if not isinstance(store, StoreSummary) or store.is_empty or _is_own(facts, store):
        return None
    return facts.store_path(log.generation)


def _refuse_other_data(facts: DataDirFacts, log: LogSummary) -> None:
    """Raise `StartupError` if a store that the log does not name holds more than the member has.

    A crash can leave harmless extra stores: between the arrival of a snapshot and its use, or
    between its use and the removal of the old store.
    """
    for generation in stores_to_keep(facts):
        if not _may_be_from_deposed_leader(log, facts.stores[generation]):
            raise StartupError(
                f"{facts.store_path(generation)} is not part of this member's data, which is "
                f"in kv-{log.generation}.db: move it out of the data directory"
            )


def stores_to_keep(facts: DataDirFacts) -> list[int]:
    """Return the generations that a member's log does not name, and that a start may not delete."""
    if (log := facts.member_log) is None:
        return []
    in_use = facts.stores.get(log.generation)
    if isinstance(in_use, StoreSummary):
        log = _without_damage(log, in_use)
    return [
        generation
        for generation, store in sorted(facts.stores.items())
        if generation != log.generation and not _is_superseded(facts, log, generation, store)
    ]


def _may_be_from_deposed_leader(log: LogSummary, store: StoreSummary | str) -> bool:
    """Return whether this store, which is ahead of the log, can be an ignored snapshot.

    A new leader's snapshot can arrive later and end earlier. Its log has the rest, unless the
    voters were rolled back. The files cannot rule that out, so the store is kept.
    """
    if isinstance(store, str) or store.is_imported or log.fork is not None:
        return False
    is_own = store.cluster_id == log.cluster_id and log.member_id in store.members
    has_sender = len(store.members) > 1
    had_later_election = store.applied_term < log.term
    return is_own and has_sender and had_later_election


def _is_superseded(
    facts: DataDirFacts, log: LogSummary, generation: int, store: StoreSummary | str
) -> bool:
    """Return whether a start may delete this store, which the log does not name."""
    if facts.plan is not None and facts.plan.generation == generation:
        return True  # from a recovery that was interrupted before its commit point
    if isinstance(store, str):
        return generation < log.generation  # a damaged store that was replaced
    if store.is_empty:
        return True
    if store.is_imported or not _is_own(facts, store):
        return False
    if store.applied_index <= log.last_index:
        return True
    # A snapshot that was not used yet: its sender has the data.
    return generation > log.generation and len(store.members) > 1
