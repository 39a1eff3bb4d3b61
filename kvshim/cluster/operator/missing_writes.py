"""Says why a store's file may lack acknowledged writes, and how to get them all. Blocks.

The store of a stopped member is complete if it has applied all of its log, and no quorum exists
without that member. A commit index proves nothing: after a crash, only a leader can raise it again.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kvshim.advice.detection import own_machine
from kvshim.advice.node_setup import NodeSetup
from kvshim.base.advice import Needs, Step, under
from kvshim.base.errors import StartupError
from kvshim.cluster.operator.newest_data import PARTNER_MAY_BE_AHEAD
from kvshim.store.apply.members import META_NAME, ReadsMeta, members_of, tie_breaker_of
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.lost_wal import WalState, wal_state
from kvshim.store.backend.member_file import Began, MemberNote, read_member
from raft.interface import LogError
from raft.paths import exists
from raft.storage.summary import LogSummary, summarize, term_in

_SNAPSHOT: Final = "take a snapshot with etcdctl snapshot save"


@dataclass(frozen=True, slots=True)
class MissingWrites:
    """Why a store is not known to be complete, and harmless steps towards a copy that is."""

    path: Path
    reason: str
    steps: Sequence[Step]

    @property
    def finding(self) -> str:
        """The warning without its steps."""
        return f"{self.path} may lack acknowledged writes: {self.reason}"


def missing_writes(path: Path, store: ReadsMeta, applied: int, term: int) -> MissingWrites | None:
    """Judge the store at `path`, which has applied this entry, by the files next to it.

    Returns None if it is complete.
    """
    note = MemberNote()
    with suppress(StartupError):
        note = read_member(path.parent) or note
    if note.began is Began.CACHE or note.log_move.id or (applied and is_cache(store)):
        step = Step(f"to get all writes, start a front end on that database, and {_SNAPSHOT}")
        return MissingWrites(path, "the cluster's log is in PostgreSQL", [step])
    if not applied and not exists(path.with_name(RAFT_NAME)):
        return None  # imported data, on which no node has run
    log = _intact_log(path, note, applied, term)
    if log is None:
        return _without_log(path)

    if log.fork is not None or note.overtaken or note.forked_members:
        reason = "another member, or a copy of this one, may have another history"
        return MissingWrites(path, reason, [_compare(path.parent)])

    voters, steps = _voters(store), way_to_all_writes(path.parent, store, log.member_id)
    is_in_every_quorum = log.member_id in voters and len(voters) <= 2
    if note.has_ballots or (len(voters) == 2 and tie_breaker_of(store).enabled):
        reason = PARTNER_MAY_BE_AHEAD
        steps.insert(0, Step("prefer the data of the node that served clients last"))
    elif applied < log.last_index:
        reason = f"it ends at entry {applied}, but its log at entry {log.last_index}"
    elif not is_in_every_quorum:
        reason = "the other members may have continued without this one"
    else:
        return None
    return MissingWrites(path, reason, steps)


def is_cache(store: ReadsMeta) -> bool:
    """A front end's store has an empty list of members, wherever it was copied to."""
    return store.meta(META_NAME) == b""


def way_to_all_writes(data_dir: Path, store: ReadsMeta, member_id: int) -> list[Step]:
    """The steps for a member whose log is intact."""
    if _voters(store) <= {member_id}:
        return [Step("to get all writes, start the node, stop it when it serves, and try again")]
    return [
        Step(f"to get all writes, start a majority of the voters, and {_SNAPSHOT}"),
        *under("if a majority is permanently lost", [_compare(data_dir)]),
    ]


def _compare(data_dir: Path) -> Step:
    here = own_machine(data_dir, NodeSetup.recorded(data_dir))
    text = (
        "with the node stopped, find the newest data, and follow that advice before you try again"
    )
    return Step(text, here.kvshim("recover"), here, needs=Needs.STOPPED_NODE)


def _voters(store: ReadsMeta) -> set[int]:
    return {member.id for member in members_of(store) if not (member.learner or member.spare)}


def _without_log(path: Path) -> MissingWrites:
    return MissingWrites(
        path,
        "the latest writes may be only in its log, and no intact log of this store is next to it",
        [
            Step(f"to get all writes, start the cluster on its own data, and {_SNAPSHOT}"),
            Step("check whether the backups are newer", condition="if the cluster cannot start"),
        ],
    )


def _intact_log(path: Path, note: MemberNote, applied: int, term: int) -> LogSummary | None:
    """The log that continues this store, unless it may have lost entries."""
    log_path = path.with_name(RAFT_NAME)
    if wal_state(wal_of(log_path), note) is not WalState.NOT_LOST or not exists(log_path):
        return None
    with suppress(LogError):
        log = summarize(log_path)
        if log is None or log.damage or log.awaits_refill or log.last_index < note.commit_index:
            return None
        if path.name == f"kv-{log.generation}.db" and term_in(log_path, applied) == term:
            return log
    return None
