"""The state of one member, and the transitions between its roles.

The rules are functions on a `Replica` in `election`, `replication`, `read_index`, `membership` and
`forwarding`. `node` calls them, and makes a Ready of what they add to `Replica.out`.

    from \\ to        FOLLOWER  PRE_CANDIDATE  CANDIDATE  LEADER
    FOLLOWER            x          x             x (1)
    PRE_CANDIDATE       x          x             x
    CANDIDATE           x          x             x (1)      x
    LEADER              x
    (1) without a pre-vote only after the leader's TimeoutNow

Two things limit a member: entries that it has lost (`rollback`), and a conflict with a leader
(`forks`). Each word below is a predicate of `Replica`; if two in a column hold, the lower one
counts. In every row the member may be a follower without a leader. No other state is legal: the
simulation reads this table, and checks it after each step.

    lost entries    conflict        may also
    -               -               follow pre-vote campaign lead
    -               refuses_term    pre-vote
    -               is_forked       pre-vote campaign
    -               has_conceded    -
    awaits_refill   -               follow
    awaits_refill   refuses_term    -
    awaits_refill   is_forked       -
    awaits_refill   has_conceded    -
    seeks_term      -               -
    seeks_term      is_forked       -
    seeks_term      has_conceded    -

A member with lost entries does not vote. One with a fork votes only for members of its history.
"""

from collections import deque
from dataclasses import dataclass, field
from random import Random
from typing import Final

from raft.core.links import LinkView
from raft.core.log import Log
from raft.core.messages import Message
from raft.core.progress import Inflights, Progress
from raft.core.ready import SnapshotOrder
from raft.core.types import (
    NO_INDEX,
    NO_TERM,
    NOBODY,
    ConfChange,
    CoreOptions,
    EntryKind,
    HardState,
    InvariantBroken,
    MemberId,
    Membership,
    ReadState,
    Role,
)
from raft.history import Fork
from raft.interface import Index, Term

_STEPS: Final = {
    Role.FOLLOWER: {Role.FOLLOWER, Role.PRE_CANDIDATE, Role.CANDIDATE},
    Role.PRE_CANDIDATE: {Role.FOLLOWER, Role.PRE_CANDIDATE, Role.CANDIDATE},
    Role.CANDIDATE: {Role.FOLLOWER, Role.PRE_CANDIDATE, Role.CANDIDATE, Role.LEADER},
    Role.LEADER: {Role.FOLLOWER},
}

_new: Final = tuple.__new__


@dataclass(slots=True)
class Reads:
    """Reads that wait for a confirmed index; see `read_index`."""

    incoming: list[int] = field(default_factory=list)
    """Contexts of this member's reads since the last Ready."""
    asked: deque[tuple[int, list[int]]] = field(default_factory=deque)
    """Requests to the leader: (sequence, contexts)."""
    sequence: int = 0
    retry_ticks: int = 0
    remote: dict[tuple[MemberId, int], int] = field(default_factory=dict)
    """Followers' requests since the last Ready: (member, session) -> highest sequence."""
    round: int = 0
    rounds: deque[Round] = field(default_factory=deque)
    acks: dict[MemberId, int] = field(default_factory=dict)
    quickest: list[MemberId] = field(default_factory=list)
    """The followers that have answered `ranking_round` or a later one, the first one first."""
    ranking_round: int = 1
    """The first round since `check_quorum`. It goes to all followers at once, so it is a fair race.
    """
    count: int = 0
    """Contexts in `incoming`, `asked` and `rounds` together."""


class Round:
    """Reads that one round of heartbeats confirms, all at `index`."""

    def __init__(
        self, number: int, index: Index, local: list[int], remote: dict[tuple[MemberId, int], int]
    ) -> None:
        self.number = number
        self.index = index
        self.local = local
        self.remote = remote


class TermSurvey:
    """What a rolled-back member has learned from the others; see `rollback`."""

    def __init__(self, nonce: int, voters: frozenset[MemberId], voters_index: Index) -> None:
        self.nonce = nonce
        self.voters = voters
        """The newest known voters, as of the entry `voters_index`."""
        self.voters_index = voters_index
        self.asked: set[MemberId] = set()
        self.answered: set[MemberId] = set()
        self.term = NO_TERM
        """The highest term in an answer."""


class Inquiry:
    """The question whether other members have the entry `index`; see `forks`."""

    def __init__(self, nonce: int, index: Index) -> None:
        self.nonce = nonce
        self.index = index
        self.heard: set[MemberId] = set()
        """The senders of messages, which this member's membership may lack."""
        self.same: set[MemberId] = set()
        """The members that have the entry, or only earlier ones of this log."""


class ReadyBuilder:
    """Collects the content of the next Ready."""

    def __init__(self) -> None:
        self.messages: list[Message] = []
        self.after_persist: list[Message] = []
        self.snapshot_orders: list[SnapshotOrder] = []
        self.reads: list[ReadState] = []
        self.reads_lost: list[int] = []
        self.refused: list[int] = []
        self.conflicts: list[str] = []
        self.rollback = ""

    @property
    def has_content(self) -> bool:
        """Has anything been collected?"""
        return bool(
            self.messages
            or self.after_persist
            or self.snapshot_orders
            or self.reads
            or self.reads_lost
            or self.refused
            or self.conflicts
            or self.rollback
        )


@dataclass(slots=True)
class Replica:
    """One member's state. Only this package changes it."""

    options: CoreOptions
    random: Random
    log: Log
    membership: Membership
    term: Term
    vote: MemberId
    session: int
    refill_term: Term = NO_TERM
    links: LinkView = field(default_factory=LinkView)
    id: MemberId = field(init=False)
    role: Role = Role.FOLLOWER
    leader: MemberId = NOBODY
    votes: dict[MemberId, bool] = field(default_factory=dict)
    progress: dict[MemberId, Progress] = field(default_factory=dict)
    """On a leader: all members, in order. Only `track` changes it."""
    followers: list[tuple[MemberId, Progress]] = field(default_factory=list)
    """The same without this member."""
    reads: Reads = field(default_factory=Reads)
    out: ReadyBuilder = field(default_factory=ReadyBuilder)
    election_elapsed: int = 0
    heartbeat_elapsed: int = 0
    election_timeout: int = 0
    elections: int = 0
    """The terms that this member has entered since it last knew a leader."""
    unanswered_ticks: int = 0
    """On a leader: how long it has waited for a majority's answers."""
    gave_way: bool = False
    """Has it stepped down because it could not commit, and known no leader since?"""
    write_ticks: int = 0
    """How long the newest write to the log took."""
    transferee: MemberId = NOBODY
    transfer_asked: bool = False
    transfer_timeouts: int = 0
    """The election timeouts that the transfer has taken so far."""
    campaign_ticks: int = 0
    """For this long, campaign once a change of members is applied, since the leader has asked for
    it. The leader gives the transfer up after the same time.
    """
    flush_due: bool = False
    term_start: Index = NO_INDEX
    """On a leader: the first entry of its term. Reads and changes of members wait for it."""
    pending_change: Index = NO_INDEX
    """On a leader: the newest change of members. The next one waits until this one is applied."""
    leaving: MemberId = NOBODY
    """The member that this change removes or demotes, until it is applied."""
    refused_term: Term = NO_TERM
    """A term with two leaders, neither of which this member follows."""
    refusal: str = ""
    """The message about that; see `LogStatus.refusal`."""
    fork: Fork | None = None
    rivals: set[MemberId] = field(default_factory=set)
    """With a fork or a refusal: the leaders that this run has refused, until they concede."""
    inquiry: Inquiry | None = None
    inquiries: int = 0
    acknowledged: Index = NO_INDEX
    """An index that this member has acknowledged, according to its leader's heartbeats."""
    received: Index = NO_INDEX
    """The last entry that this member has got from its leader, in the last probe or since."""
    survey: TermSurvey | None = None
    """Set while `refill_term` is `UNKNOWN_TERM`."""
    won: frozenset[int] = frozenset()
    """The ballots that this run of the member has won."""
    handed_changes: deque[tuple[Index, bytes]] = field(default_factory=deque)
    uncommitted_bytes: int = 0
    forward_sequence: int = 0
    forwards_seen: dict[tuple[MemberId, int], int] = field(default_factory=dict)
    forwards_term: Term = NO_TERM
    """The newest term that this member may have led; `forwards_seen` covers no earlier one."""
    has_led: bool = False
    """Has this run of the member led? Then it led `forwards_term`, and `forwards_seen` is complete.
    """

    def __post_init__(self) -> None:
        self.id = self.options.member_id
        self.forwards_term = self.term  # an earlier run may have led this term
        self.restart_election_timer()

    @property
    def hard_state(self) -> HardState:
        """The hard state that should be on disk."""
        # Each commit makes one, and mypyc does not compile a named tuple's own constructor.
        return _new(HardState, (self.term, self.vote, self.log.commit))

    def differs_from(self, on_disk: HardState) -> bool:
        """Does the hard state on disk differ from the current one?"""
        return (
            self.term != on_disk.term
            or self.vote != on_disk.vote
            or self.log.commit != on_disk.commit
        )

    @property
    def deciders(self) -> Membership:
        """The members of whom a majority is a quorum: the voters, or the winner of all ballots."""
        ballots = self.membership.ballots
        if ballots and self.won.issuperset(ballots):
            return Membership(frozenset((self.id,)))
        return self.membership

    @property
    def promotable(self) -> bool:
        """Is this member a voter with a complete log? Only then may it campaign."""
        is_complete = not self.log.installing and not self.awaits_refill
        return self.id in self.membership.voters and is_complete

    @property
    def awaits_refill(self) -> bool:
        """May the log lack entries that this member has acknowledged? It must not vote then.

        A leader of `refill_term` or later was elected without this member, so it has all entries
        that were committed before, and a log with one of its entries has them too (paper 5.4.3).
        """
        return self.refill_term > 0 and self.log.last_term < self.refill_term

    @property
    def seeks_term(self) -> bool:
        """Has it lost terms and votes too? It then only asks for the others' terms."""
        return self.survey is not None

    @property
    def refuses_term(self) -> bool:
        """Has the current term had two leaders? A later term or a restart ends the refusal."""
        return self.refused_term != NO_TERM and self.refused_term == self.term

    @property
    def is_forked(self) -> bool:
        """Has it recorded a `Fork`? That ends when it leads, or finds a leader of its history."""
        return self.fork is not None

    @property
    def has_conceded(self) -> bool:
        """See `Fork.conceded`."""
        return self.fork is not None and self.fork.conceded

    @property
    def has_rival(self) -> bool:
        """Does it still refuse a leader that this run has met, and that has not conceded?"""
        return bool(self.rivals) and (self.is_forked or bool(self.refusal))

    @property
    def may_lead_alone(self) -> bool:
        """False if it would be a second writer beside the other history of its fork."""
        return not (self.has_conceded or (self.is_forked and self.has_rival))

    @property
    def shrinks_pair(self) -> bool:
        """On a leader: is one of two voters about to lose its vote? See `membership`."""
        if self.leaving == NOBODY:
            return False
        return len(self.membership.voters) == 2 and self.leaving in self.membership.voters

    def track(self, progress: dict[MemberId, Progress]) -> None:
        """Set the members whose progress this one tracks: all of them on a leader, else none."""
        self.progress = progress
        self.followers = [pair for pair in progress.items() if pair[0] != self.id]

    def send(self, message: Message) -> None:
        """Send a message with the next Ready, before the write."""
        self.out.messages.append(message)

    def send_after_persist(self, message: Message) -> None:
        """Send a message when all earlier decisions are durable (thesis 3.8)."""
        self.out.after_persist.append(message)

    def restart_election_timer(self) -> None:
        """Restart the timer with a random length of one to two timeouts (paper 5.2)."""
        self.election_elapsed = 0
        span = self.options.election_ticks
        self.election_timeout = span + self.random.randrange(span)

    def become_follower(self, term: Term, leader: MemberId) -> None:
        """Follow `leader`, which may be `NOBODY`, in `term`."""
        self._become(Role.FOLLOWER)
        if term < self.term:
            raise InvariantBroken(f"term {term} is lower than the current term {self.term}")
        if term > self.term:
            self.term, self.vote = term, NOBODY
            self.elections += 1
        self._reset_term_state(leader)

    def become_pre_candidate(self) -> None:
        """Begin a pre-vote, which changes neither term nor vote (thesis 9.6)."""
        self._become(Role.PRE_CANDIDATE)
        self._reset_term_state(NOBODY)

    def become_candidate(self) -> None:
        """Begin the next term and vote for this member (paper 5.2)."""
        self._become(Role.CANDIDATE)
        self.term = Term(self.term + 1)
        self.vote = self.id
        self.elections += 1
        self._reset_term_state(NOBODY)

    def become_leader(self) -> None:
        """Lead this term, and probe every follower at the log's end (paper 5.3)."""
        self._become(Role.LEADER)
        self._reset_term_state(self.id)
        self.refusal, self.fork, self.inquiry = "", None, None
        self.track({member: self.new_progress() for member in self.membership.members})
        self.forwards_seen, self.forwards_term, self.has_led = {}, self.term, True
        own = self.progress[self.id]
        own.become_replicate()
        own.match, own.recent_active = self.log.stable, True

    def new_progress(self) -> Progress:
        """Return the progress of an unknown follower: the first probe is at the log's end."""
        limits = Inflights(self.options.inflight_messages_max, self.options.inflight_bytes_max)
        return Progress(limits, next=Index(self.log.last_index + 1))

    def has_unapplied_change(self) -> bool:
        """Is there a committed change of members that is not applied yet?"""
        return bool(self.handed_changes) or self.next_change(self.log.commit) is not None

    def next_change(self, last: Index) -> ConfChange | None:
        """Return the first change of members up to `last` that was not handed over to apply."""
        index = Index(self.log.applying + 1)
        while index <= last:
            entries = self.log.entries(index, last, self.options.apply_bytes_max)
            for entry in entries:
                if entry.kind is EntryKind.CONF_CHANGE:
                    return ConfChange.decode(entry.data)
            index = Index(entries[-1].index + 1)
        return None

    def _become(self, role: Role) -> None:
        if role not in _STEPS[self.role]:
            raise InvariantBroken(f"a {self.role.name} cannot become {role.name}")
        self.role = role

    def _reset_term_state(self, leader: MemberId) -> None:
        """Reset the state that belongs to the previous term, leader or role."""
        if leader == NOBODY or leader != self.leader:
            self._lose_reads()
        self.leader = leader
        if leader != NOBODY:
            self.elections = 0
            self.gave_way = False
        self.votes = {}
        self.track({})
        self.transferee = NOBODY
        self.transfer_asked = False
        self.campaign_ticks = 0
        self.flush_due = False
        self.uncommitted_bytes = 0
        self.term_start = self.pending_change = self.acknowledged = NO_INDEX
        self.leaving = NOBODY
        self.heartbeat_elapsed = self.unanswered_ticks = 0
        self.restart_election_timer()

    def _lose_reads(self) -> None:
        """Report the reads that the former leader will not confirm."""
        reads, lost = self.reads, self.out.reads_lost
        for _, contexts in reads.asked:
            lost.extend(contexts)
        for waiting in reads.rounds:
            lost.extend(waiting.local)
        self.reads = Reads(reads.incoming, sequence=reads.sequence, count=len(reads.incoming))
