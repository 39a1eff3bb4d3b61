"""The messages between members. Each has a sender, a receiver and a term (paper 5.1).

Values only. A message may be lost, delayed, repeated or out of order: the core tolerates all four.
"""

from dataclasses import dataclass
from enum import Enum

from raft.core.types import NO_INDEX, NO_TERM, Entry, MemberId, Proposal, SnapshotMeta
from raft.history import EntryMark
from raft.interface import Index, Term


@dataclass(slots=True)
class Envelope:
    """The fields of all messages. Treat as frozen: one object may be delivered twice."""

    sender: MemberId
    to: MemberId
    term: Term


class PreVoteQuestion(Enum):
    """What a `PreVoteRequest` asks."""

    VOTE = 0
    """Would the receiver vote for the sender in `term`, a future term? (thesis 9.6)"""
    TERM = 1
    """What are the receiver's term and voters? See `rollback`."""
    MARKS = 2
    """What are the receiver's marks at the entry `last_index`? See `forks`."""


@dataclass(slots=True)
class PreVoteRequest(Envelope):
    """Asks a `PreVoteQuestion`.

    `term_question` and `marks_question` use this message too, with term 0.
    """

    last_index: Index
    last_term: Term
    nonce: int = 0
    conceded: bool = False
    """The sender has `Fork.conceded` on its disk."""

    @property
    def question(self) -> PreVoteQuestion:
        """The wire format has no field for it."""
        if not self.nonce:
            return PreVoteQuestion.VOTE
        return PreVoteQuestion.MARKS if self.last_index else PreVoteQuestion.TERM


def term_question(sender: MemberId, to: MemberId, nonce: int) -> PreVoteRequest:
    """Return a request with `PreVoteQuestion.TERM`."""
    return PreVoteRequest(sender, to, NO_TERM, NO_INDEX, NO_TERM, nonce)


def marks_question(sender: MemberId, to: MemberId, nonce: int, index: Index) -> PreVoteRequest:
    """Return a request with `PreVoteQuestion.MARKS`."""
    return PreVoteRequest(sender, to, NO_TERM, index, NO_TERM, nonce)


@dataclass(slots=True)
class PreVoteResponse(Envelope):
    """The answer. `term` is the one asked about if granted, else the sender's own."""

    granted: bool
    nonce: int = 0
    """That of the request."""
    voters: tuple[MemberId, ...] = ()
    """For `TERM`: the voters as of the entry `commit`."""
    commit: Index = NO_INDEX
    marks: tuple[EntryMark, ...] = ()
    """For `MARKS`: the marks, the end of the sender's log, and whether it leads."""
    last_index: Index = NO_INDEX
    leads: bool = False


@dataclass(slots=True)
class VoteRequest(Envelope):
    """RequestVote (paper 5.2). `transfer` is set when the leader asked for it (thesis 3.10)."""

    last_index: Index
    last_term: Term
    transfer: bool = False


@dataclass(slots=True)
class VoteResponse(Envelope):
    """The answer. A granted vote is durable before it is sent."""

    granted: bool


@dataclass(slots=True, init=False)
class AppendRequest(Envelope):
    """AppendEntries (paper 5.3).

    While a leader probes, `last_index` is the end of its log, and `marks` go back from its entry
    at `prev_index` (`Log.marks`).
    """

    prev_index: Index
    prev_term: Term
    entries: tuple[Entry, ...]
    commit: Index
    last_index: Index
    marks: tuple[EntryMark, ...]

    def __init__(  # noqa: PLR0917
        self,
        sender: MemberId,
        to: MemberId,
        term: Term,
        prev_index: Index,
        prev_term: Term,
        entries: tuple[Entry, ...],
        commit: Index,
        last_index: Index = NO_INDEX,
        marks: tuple[EntryMark, ...] = (),
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.prev_index = prev_index
        self.prev_term = prev_term
        self.entries = entries
        self.commit = commit
        self.last_index = last_index
        self.marks = marks


@dataclass(slots=True, init=False)
class AppendResponse(Envelope):
    """The sender's log equals the leader's up to `index`, durably."""

    index: Index

    def __init__(self, sender: MemberId, to: MemberId, term: Term, index: Index) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.index = index


@dataclass(slots=True)
class AppendRejected(Envelope):
    """No match at `index`. The last possible match is `hint_index`, of term `hint_term`."""

    index: Index
    hint_index: Index
    hint_term: Term


@dataclass(slots=True, init=False)
class Heartbeat(Envelope):
    """The sender leads `term`. `round` is the newest round of reads that wait for confirmation.

    A `quiet` heartbeat needs no answer.
    """

    commit: Index
    round: int
    quiet: bool

    def __init__(  # noqa: PLR0917
        self,
        sender: MemberId,
        to: MemberId,
        term: Term,
        commit: Index,
        round: int,
        quiet: bool = False,  # noqa: FBT001, FBT002
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.commit = commit
        self.round = round
        self.quiet = quiet


@dataclass(slots=True, init=False)
class HeartbeatResponse(Envelope):
    """The sender knew of no newer leader after `round` had begun.

    A `stalled` sender waits for its disk and says only that it is alive; its `round` is 0.
    """

    round: int
    stalled: bool

    def __init__(
        self,
        sender: MemberId,
        to: MemberId,
        term: Term,
        round: int,
        stalled: bool = False,  # noqa: FBT001, FBT002
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.round = round
        self.stalled = stalled


@dataclass(slots=True)
class InstallSnapshot(Envelope):
    """The snapshot's file has arrived with this message, complete and verified (paper 7)."""

    snapshot: SnapshotMeta


@dataclass(slots=True)
class NewerTerm(Envelope):
    """The answer to a former leader: its term is over."""


@dataclass(slots=True)
class TimeoutNow(Envelope):
    """The leader transfers leadership: the receiver must campaign at once (thesis 3.10)."""


@dataclass(slots=True, init=False)
class Forward(Envelope):
    """Proposals made at a follower. Each (sender, session, sequence) is sent once."""

    session: int
    sequence: int
    proposals: tuple[Proposal, ...]

    def __init__(  # noqa: PLR0917
        self,
        sender: MemberId,
        to: MemberId,
        term: Term,
        session: int,
        sequence: int,
        proposals: tuple[Proposal, ...],
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.session = session
        self.sequence = sequence
        self.proposals = proposals


@dataclass(slots=True)
class ForwardRefused(Envelope):
    """The leader did not accept the forward `sequence` and never will."""

    session: int
    sequence: int


@dataclass(slots=True, init=False)
class ReadIndexRequest(Envelope):
    """Asks the leader to confirm all reads of this session up to `sequence` (thesis 6.4)."""

    session: int
    sequence: int

    def __init__(
        self, sender: MemberId, to: MemberId, term: Term, session: int, sequence: int
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.session = session
        self.sequence = sequence


@dataclass(slots=True, init=False)
class ReadIndexResponse(Envelope):
    """All reads of this session up to `sequence` may be served once `index` is applied."""

    session: int
    sequence: int
    index: Index
    unmatched: bool
    """The leader has not found yet that the receiver's log matches its own."""

    def __init__(  # noqa: PLR0917
        self,
        sender: MemberId,
        to: MemberId,
        term: Term,
        session: int,
        sequence: int,
        index: Index,
        unmatched: bool = False,  # noqa: FBT001, FBT002
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.session = session
        self.sequence = sequence
        self.index = index
        self.unmatched = unmatched


Message = (
    AppendRequest
    | AppendResponse
    | Heartbeat
    | HeartbeatResponse
    | Forward
    | ReadIndexRequest
    | ReadIndexResponse
    | AppendRejected
    | ForwardRefused
    | PreVoteRequest
    | PreVoteResponse
    | VoteRequest
    | VoteResponse
    | InstallSnapshot
    | NewerTerm
    | TimeoutNow
)
