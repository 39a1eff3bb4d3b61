"""The interface of the replicated log: proposed commands go in, committed entries come out.

`raft` never imports `kvshim`; the log's user provides a `StateMachine`. The methods of
`ReplicatedLog` belong to the event loop unless they say otherwise. The log calls those of
`StateMachine` on one thread at a time: `apply` strictly in index order, with entries that are
durable in the local log.
"""

from collections.abc import Awaitable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from raft.history import Fork
from raft.types import (
    ENTRY_BYTES_MAX,
    ConfChange,
    ConfChangeRefused,
    Entry,
    EntryKind,
    Index,
    LogDamaged,
    LogError,
    MemberId,
    Membership,
    NoLeader,
    NotLeader,
    ProposalDropped,
    SnapshotMeta,
    Term,
    TooManyProposals,
    TransferInProgress,
    UnexpectedLogError,
)

__all__ = [
    "ENTRY_BYTES_MAX",
    "ConfChange",
    "ConfChangeRefused",
    "Entry",
    "EntryKind",
    "Index",
    "LogDamaged",
    "LogError",
    "LogStatus",
    "MemberId",
    "Membership",
    "NoLeader",
    "NotLeader",
    "ProposalDropped",
    "ReplicatedLog",
    "SnapshotMeta",
    "StateMachine",
    "Term",
    "TooManyProposals",
    "TransferInProgress",
    "UnexpectedLogError",
]


@dataclass(slots=True, init=False)
class LogStatus:
    """A member's view of the log at one moment; ids are 0 when unknown.

    On a leader `matches` holds the last entry known to be durable on each follower; elsewhere it is
    empty. Treat as frozen: all threads read it.
    """

    member_id: int
    leader_id: int
    term: Term
    first_index: Index
    last_index: Index
    commit_index: Index
    membership: Membership
    matches: tuple[tuple[MemberId, Index], ...]
    refusal: str
    """Why this member refuses a leader that has lost committed entries; empty once it accepts a
    leader's log again, or leads."""
    awaits_refill: bool
    """Has the log lost entries, so that this member does not vote until a leader refills it?"""
    fork: Fork | None
    """The record behind a refusal that outlasts restarts."""
    has_rival: bool
    """Has this run refused a leader that has not conceded? It must not continue alone then."""

    def __init__(  # noqa: PLR0917
        self,
        member_id: int,
        leader_id: int,
        term: Term,
        first_index: Index,
        last_index: Index,
        commit_index: Index,
        membership: Membership,
        matches: tuple[tuple[MemberId, Index], ...] = (),
        refusal: str = "",
        awaits_refill: bool = False,  # noqa: FBT001, FBT002
        fork: Fork | None = None,
        has_rival: bool = False,  # noqa: FBT001, FBT002
    ) -> None:
        self.member_id = member_id
        self.leader_id = leader_id
        self.term = term
        self.first_index = first_index
        self.last_index = last_index
        self.commit_index = commit_index
        self.membership = membership
        self.matches = matches
        self.refusal = refusal
        self.awaits_refill = awaits_refill
        self.fork = fork
        self.has_rival = has_rival

    @property
    def leads(self) -> bool:
        """Is this member the leader?"""
        return self.leader_id == self.member_id != 0


class StateMachine(Protocol):
    """The log's user, to which it hands committed entries."""

    def apply(self, entries: Sequence[Entry]) -> None:
        """Accept committed entries, in order, each exactly once; must not wait.

        The state machine may apply a short batch at once, but heartbeats wait for it. It calls
        `ReplicatedLog.applied` when the effects are committed. An entry of kind CONF_CHANGE holds a
        `ConfChange`, for the state machine's own list of members.
        """

    def is_quick(self) -> bool:
        """Would `apply` return without a sync? Then the log may call it on the event loop.

        A state machine may omit this method, which means no.
        """
        return False

    def applied_index(self) -> Index:
        """Return the last index whose effects are committed in the state machine's store."""

    def durable_index(self) -> Index:
        """Return the last index whose effects survive a power cut. Compaction stops there."""

    def pending_bytes(self) -> int:
        """Return the bytes of entries that were handed over and are not yet applied. Any thread."""

    def membership(self) -> Membership:
        """Return the members as of `applied_index`; called once, at the start."""

    def copy(self, path: Path) -> SnapshotMeta:
        """Write a consistent copy of the store to a new file. Any thread; raises `LogError`."""

    def accept(self, path: Path, snapshot: SnapshotMeta) -> int:
        """Check a snapshot's file and make it the next generation of the store, not yet in use.

        Returns the generation, which is durable then. The call may be repeated. Raises `LogError`
        when the file does not hold `snapshot`.
        """

    def install(self, generation: int, snapshot: SnapshotMeta) -> None:
        """Switch to this generation: the log begins after `snapshot`; must not wait.

        The state machine drops unapplied entries up to the snapshot's index, and calls
        `ReplicatedLog.applied` with that index once the generation is in use.
        """


class ReplicatedLog(Protocol):
    """One member's handle on the log."""

    async def start(self, machine: StateMachine) -> None:
        """Check the log against `machine.applied_index()`, replay missing entries, then serve.

        Raises `LogError` when log and state machine do not fit together.
        """

    async def stop(self) -> None:
        """Hand leadership over, make all proposed commands durable and end."""

    def propose(self, command: bytes) -> None:
        """Queue a command; a follower forwards it to the leader.

        A command is appended at most once; `StateMachine.apply` shows whether it was. Raises
        `ProposalDropped` when the log did not accept it.
        """

    async def propose_change(self, change: ConfChange) -> None:
        """Propose a change of members; `StateMachine.apply` shows whether it was committed.

        Returns when it was appended or forwarded. Raises `ProposalDropped`, among them
        `ConfChangeRefused` with the rule that the change breaks. A Raft leader that is removed or
        demoted transfers leadership first.
        """

    async def transfer_leadership(self, to: MemberId) -> None:
        """Transfer leadership to a voter and wait until it leads.

        Raises `ProposalDropped`, TimeoutError.
        """

    def read_index(self) -> Awaitable[Index]:
        """Request the index that the state machine must have applied for a linearizable read.

        Awaiting it raises `NoLeader` when no leader confirms it in time.
        """

    def read_index_now(self) -> Index | None:
        """Return the read index if this member knows it without asking others, else None."""

    def applied(self, index: Index) -> None:
        """The state machine's store holds the effects up to `index`. Any thread."""

    def status(self) -> LogStatus:
        """Return the member's current view. Any thread."""
