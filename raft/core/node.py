"""One member of a cluster: inputs in, `Ready` out. No clock, no I/O, no threads.

Only one thread at a time may call a `Node`. An input changes the member at once and collects what
the caller must do, which `ready` returns. Every decision depends only on the inputs, their order,
the answers of `links` and the seed of `random`, so that a run can be repeated exactly.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from random import Random
from typing import Final, assert_never

from raft.core import election, forks, forwarding, membership, read_index, replication, rollback
from raft.core import messages as msg
from raft.core.links import LinkView
from raft.core.log import Log, LogView
from raft.core.progress import Flow
from raft.core.ready import Ready
from raft.core.replica import ReadyBuilder, Replica
from raft.core.types import (
    NOBODY,
    UNKNOWN_TERM,
    ConfChange,
    ConfChangeRefused,
    CoreOptions,
    EntryKind,
    InvariantBroken,
    MemberId,
    Membership,
    NotLeader,
    Proposal,
    Role,
    StartState,
)
from raft.interface import Index, LogStatus, Term

TICKS_ALONE: Final = 100
"""A leader without followers needs no ticks, and counts them rarely."""


@dataclass(frozen=True, slots=True)
class FollowerStatus:
    """A leader's view of one member."""

    flow: Flow
    match: Index
    next: Index
    recent_active: bool


@dataclass(frozen=True, slots=True)
class CoreStatus:
    """A member's view; `followers` is empty unless it leads."""

    member_id: MemberId
    role: Role
    leader: MemberId
    term: Term
    vote: MemberId
    first_index: Index
    last_index: Index
    commit: Index
    applied: Index
    membership: Membership
    transferee: MemberId
    confirmed: bool
    """Does it lead, and is an entry of its own term committed?"""
    followers: dict[MemberId, FollowerStatus]


@dataclass(slots=True)
class _OwnVote:
    number: int
    term: Term


class Node:
    """A member's consensus state machine, without I/O."""

    def __init__(
        self,
        options: CoreOptions,
        storage: LogView,
        start: StartState,
        random: Random,
        links: LinkView | None = None,
    ) -> None:
        """Start as a follower. Raises `LogError` when `start` and the log do not fit."""
        hard = start.hard_state
        log = Log(
            storage,
            commit=hard.commit,
            applied=start.applied,
            cache_bytes_max=options.cache_bytes_max,
        )
        if hard.term < log.last_term:
            raise InvariantBroken(
                f"the log ends in term {log.last_term}, but the saved term is {hard.term}"
            )
        session = random.getrandbits(63)
        self._replica = Replica(
            options,
            random,
            log,
            start.membership,
            hard.term,
            hard.vote,
            session,
            start.refill_term,
            links or LinkView(),
        )
        self._last_fork = start.fork
        if start.fork is not None:
            self._replica.fork = start.fork
            self._replica.out.conflicts.append(start.fork.reason)
        if start.refill_term == UNKNOWN_TERM:
            rollback.begin_survey(self._replica)
        self._last_hard_state, self._last_refill_term = hard, start.refill_term
        self._last_role, self._last_leader = self._replica.role, self._replica.leader
        self._number = self._persisted = 0
        self._own_votes: deque[_OwnVote] = deque()
        self._handed_bytes: deque[tuple[Index, int]] = deque()

    # -- inputs

    def tick(self) -> None:
        """One tick of time has passed."""
        r = self._replica
        read_index.on_tick(r)
        if r.role is Role.LEADER:
            self._tick_leader()
        elif r.survey is not None:
            rollback.on_tick(r, r.survey)
        else:
            if r.is_forked:
                forks.on_tick(r)
            election.on_tick(r)

    def ticks_until_due(self) -> int:
        """Return the number of ticks until one does more than count, if no other input comes.

        The number may be too low, but never too high.
        """
        r = self._replica
        if r.role is Role.LEADER:
            if len(r.progress) == 1:
                return TICKS_ALONE
            until = r.options.heartbeat_ticks - r.heartbeat_elapsed
            return max(1, min(until, r.options.election_ticks - r.election_elapsed))
        if r.seeks_term or r.is_forked:
            return 1
        until = election.timeout_ticks(r) - r.election_elapsed
        if until < 1 and not r.promotable and r.leader == NOBODY:
            until = r.options.election_ticks  # it cannot campaign, and knows no leader to forget
        if (retry := read_index.ticks_until_retry(r)) is not None:
            until = min(until, retry)
        return max(1, until)

    def step(self, message: msg.Message) -> None:
        """A message has arrived. Raises `InvariantBroken` when the member must stop."""
        r = self._replica
        if message.to != r.id:
            raise ValueError(
                f"a message for member {message.to:x} was delivered to member {r.id:x}"
            )
        if r.survey is not None:
            rollback.on_message(r, r.survey, message)
            return
        if isinstance(message, msg.PreVoteResponse):
            forks.on_answer(r, message)
        if (r.fork is None or forks.admits(r, message)) and election.check_term(r, message):
            _dispatch(r, message)

    def propose(self, proposals: Sequence[Proposal]) -> int:
        """Propose commands, all or none: a leader appends them, a follower forwards them.

        Returns 0 on a leader, else the forward's sequence. If the leader refuses the forward,
        `Ready.refused` names this sequence. Otherwise only the applied entries show whether the
        leader appended it, and it is never sent again. Raises `ProposalDropped`.
        """
        return forwarding.propose(self._replica, proposals)

    def propose_change(self, change: ConfChange) -> int:
        """Propose a change of membership, like `propose`. Raises `ConfChangeRefused` too.

        A leader answers its own removal or demotion with a transfer, and a change that ballots
        forbid by closing one: propose it again after that.
        """
        return self.propose([Proposal(change.encode(), EntryKind.CONF_CHANGE)])

    def read_index(self, context: int) -> None:
        """Request a read index; `context` is returned in `Ready.reads` or `Ready.reads_lost`.

        Raises `NoLeader` and `TooManyReads`.
        """
        read_index.add_read(self._replica, context)

    def transfer_leadership(self, to: MemberId) -> None:
        """Transfer leadership to a voter (3.10); `election.check_transfer` gives it up."""
        r = self._replica
        if r.role is not Role.LEADER:
            raise NotLeader("this member is not the leader")
        if to in (r.id, r.transferee):
            return
        if to not in r.membership.voters:
            raise ConfChangeRefused(f"member {to:x} is not a voter")
        replication.begin_transfer(r, to)

    def call_roll(self) -> int:
        """As leader, ask all followers for an answer. Returns the round for `answered`."""
        r = self._replica
        if r.role is not Role.LEADER:
            raise NotLeader("this member is not the leader")
        r.reads.round += 1
        for member, progress in r.followers:
            replication.send_heartbeat(r, member, progress, quiet=False)
        return r.reads.round

    def answered(self, since_round: int) -> set[MemberId]:
        """Return the followers that have answered this round of heartbeats, or a later one."""
        return {member for member, last in self._replica.reads.acks.items() if last >= since_round}

    def campaign(self) -> None:
        """Campaign without waiting for the election timeout."""
        election.campaign(self._replica)

    def report_won(self, ballots: frozenset[int]) -> None:
        """This member has won these ballots, and no other ever will. Replaces earlier reports."""
        r = self._replica
        r.won = ballots
        if r.role is Role.LEADER:
            replication.advance_commit(r)
            read_index.serve_confirmed(r)
        elif r.deciders is not r.membership:
            election.on_won(r)

    def concede(self, to: MemberId, reason: str) -> None:
        """The member `to` has proved that this sole voter runs on outdated data; see `forks`."""
        forks.concede(self._replica, to, reason)

    def report_unreachable(self, member: MemberId) -> None:
        """The connection to `member` broke, and messages were lost."""
        replication.report_unreachable(self._replica, member)

    def report_snapshot(self, member: MemberId, *, arrived: bool) -> None:
        """The transfer of a snapshot from `Ready.snapshot_orders` has ended."""
        replication.report_snapshot(self._replica, member, arrived=arrived)

    def report_write(self, ticks: int) -> None:
        """A write to the log has taken this many ticks; elections wait longer on a slow disk."""
        self._replica.write_ticks = ticks

    # -- output

    def has_ready(self) -> bool:
        """Does `ready` have anything for the caller to do?"""
        r = self._replica
        return (
            r.out.has_content
            or r.flush_due
            or r.fork is not self._last_fork
            or r.differs_from(self._last_hard_state)
            or r.role is not self._last_role
            or r.leader != self._last_leader
            or r.log.has_unwritten()
            or r.log.has_applicable()
            or read_index.wants_flush(r)
        )

    def ready(self) -> Ready:
        """Return what the caller must do; see `raft.core.ready` for the order."""
        r = self._replica
        self._flush()
        self._number += 1
        votes = self._votes()
        hard_state = r.hard_state if votes or r.differs_from(self._last_hard_state) else None
        refill_term = r.refill_term if r.refill_term != self._last_refill_term else None
        if votes and r.role is Role.CANDIDATE:
            self._own_votes.append(_OwnVote(self._number, r.term))
        if hard_state is not None:
            self._last_hard_state, self._last_refill_term = hard_state, r.refill_term
            self._last_fork = r.fork
        snapshot, entries = r.log.take_unwritten(self._number)
        committed = r.log.next_committed(r.options.apply_bytes_max)
        if committed:
            size = 0
            for entry in committed:
                size += len(entry.data)
                if entry.kind is EntryKind.CONF_CHANGE:
                    r.handed_changes.append((entry.index, entry.data))
            self._handed_bytes.append((committed[-1].index, size))
        out = r.out
        if out.has_content:
            r.out = ReadyBuilder()
        if saves_commit := self._saves_commit():
            out.messages, out.after_persist = [], out.messages + out.after_persist
        self._last_role, self._last_leader = r.role, r.leader
        return Ready(
            number=self._number,
            role=r.role,
            leader=r.leader,
            messages=tuple(out.messages),
            hard_state=hard_state,
            must_sync=votes or saves_commit or bool(entries) or snapshot is not None,
            entries=entries,
            snapshot=snapshot,
            after_persist=tuple(out.after_persist),
            committed=committed,
            snapshot_orders=tuple(out.snapshot_orders),
            reads=tuple(out.reads),
            reads_lost=tuple(out.reads_lost),
            refused=tuple(out.refused),
            conflicts=tuple(out.conflicts),
            saves_commit=saves_commit,
            refill_term=refill_term,
            rollback=out.rollback,
            fork=r.fork,
        )

    def needs_storage(self, applied_max: int) -> bool:
        """May the next Ready wait for the storage, or hold more than `applied_max` to apply?

        A change of members to apply counts as a write, since the commit index is saved before it.
        """
        r = self._replica
        if r.log.has_unwritten() or self._votes() or r.out.snapshot_orders or self._saves_commit():
            return True
        if r.log.has_applicable() and not r.log.applies_few_commands(applied_max):
            return True
        return replication.flush_reads_storage(r)

    def step_reads_storage(self, message: msg.Message) -> bool:
        """Is this the answer of a follower that `step` may send entries from the storage?"""
        if not isinstance(message, msg.HeartbeatResponse):
            return False
        return replication.response_reads_storage(self._replica, message)

    def early_messages(self) -> list[msg.Message]:
        """Take `messages` out of the next Ready, as far as they can be made without the storage.

        So they are on their way while the thread that writes is still waking up.
        """
        r = self._replica
        if self._saves_commit():
            return []
        if not replication.flush_reads_storage(r):
            self._flush()
        messages, r.out.messages = r.out.messages, []
        return messages

    def persisted(self, number: int) -> None:
        """The writes of all Readies up to `number` are durable."""
        if not self._persisted <= number <= self._number:
            raise ValueError(f"Ready {number} was never issued, or is already persisted")
        self._persisted = number
        r = self._replica
        r.log.written(number)
        replication.on_stable(r)
        while self._own_votes and self._own_votes[0].number <= number:
            election.on_own_vote_durable(r, self._own_votes.popleft().term)

    def applied(self, index: Index) -> None:
        """The state machine has applied entries up to `index`; changes of members take effect."""
        r = self._replica
        r.log.applied_to(index)
        replicated = index
        for progress in r.progress.values():
            replicated = min(replicated, progress.match)
        r.log.trim(replicated)
        while self._handed_bytes and self._handed_bytes[0][0] <= index:
            _, size = self._handed_bytes.popleft()
            r.uncommitted_bytes = max(0, r.uncommitted_bytes - size)
        membership.on_applied(r, index)
        election.on_applied(r)

    @property
    def applied_index(self) -> Index:
        """The last index that the caller has reported as applied."""
        return self._replica.log.applied

    @property
    def leads(self) -> bool:
        """Does this member lead its term?"""
        return self._replica.role is Role.LEADER

    @property
    def gave_way(self) -> bool:
        """Has this member stepped down because it could not commit, and known no leader since?"""
        return self._replica.gave_way

    @property
    def leadership(self) -> tuple[Term, Membership] | None:
        """The term that this member leads, and the members; None if it does not lead."""
        r = self._replica
        return (r.term, r.membership) if r.role is Role.LEADER else None

    @property
    def following(self) -> tuple[MemberId, Term]:
        """The known leader, or `NOBODY`, and the term; they may not be on disk yet."""
        return self._replica.leader, self._replica.term

    @property
    def confirmed(self) -> bool:
        """Does this member lead, and is an entry of its own term committed?"""
        return self._replica.role is Role.LEADER and read_index.has_committed_in_term(self._replica)

    def log_status(self, leader: MemberId) -> LogStatus:
        """Return the view for the log's users; `leader` is that of the last Ready."""
        r = self._replica
        matches = [(member, progress.match) for member, progress in r.followers]
        return LogStatus(
            r.id,
            leader,
            r.term,
            r.log.first_index,
            r.log.last_index,
            r.log.commit,
            r.membership,
            tuple(matches),
            r.refusal if r.fork is None else r.fork.reason,
            r.awaits_refill,
            r.fork,
            r.has_rival,
        )

    def status(self) -> CoreStatus:
        """Return the complete current view."""
        r = self._replica
        return CoreStatus(
            member_id=r.id,
            role=r.role,
            leader=r.leader,
            term=r.term,
            vote=r.vote,
            first_index=r.log.first_index,
            last_index=r.log.last_index,
            commit=r.log.commit,
            applied=r.log.applied,
            membership=r.membership,
            transferee=r.transferee,
            confirmed=self.confirmed,
            followers={
                member: FollowerStatus(p.flow, p.match, p.next, p.recent_active)
                for member, p in r.progress.items()
            },
        )

    def _flush(self) -> None:
        r = self._replica
        read_index.flush(r)
        if r.role is Role.LEADER and r.flush_due:
            replication.flush(r)

    def _votes(self) -> bool:
        """Has the term, the vote, the refill term or the fork changed since the last Ready?"""
        r, last = self._replica, self._last_hard_state
        if r.fork is not self._last_fork:
            return True
        return r.term != last.term or r.vote != last.vote or r.refill_term != self._last_refill_term

    def _saves_commit(self) -> bool:
        """Has this leader committed the change that leaves it as the only voter?"""
        r = self._replica
        return r.shrinks_pair and r.pending_change <= r.log.commit

    def _tick_leader(self) -> None:
        r = self._replica
        if r.leaving == r.id:
            replication.hand_over(r)
        r.election_elapsed += 1
        r.heartbeat_elapsed += 1
        if r.election_elapsed >= r.options.election_ticks:
            r.election_elapsed = 0
            election.check_transfer(r)
            election.check_progress(r)
            if r.role is Role.LEADER:
                election.check_quorum(r)
        if r.role is Role.LEADER and r.heartbeat_elapsed >= r.options.heartbeat_ticks:
            r.heartbeat_elapsed = 0
            replication.send_heartbeats(r)


def _dispatch(r: Replica, m: msg.Message) -> None:
    match m:
        case msg.AppendRequest():
            replication.on_append_request(r, m)
        case msg.AppendResponse():
            replication.on_append_response(r, m)
        case msg.Heartbeat():
            replication.on_heartbeat(r, m)
        case msg.HeartbeatResponse():
            replication.on_heartbeat_response(r, m)
            read_index.on_heartbeat_response(r, m)
        case msg.Forward():
            forwarding.on_forward(r, m)
        case msg.ReadIndexRequest():
            read_index.on_request(r, m)
        case msg.ReadIndexResponse():
            read_index.on_response(r, m)
        case msg.AppendRejected():
            replication.on_append_rejected(r, m)
        case msg.ForwardRefused():
            forwarding.on_forward_refused(r, m)
        case msg.PreVoteRequest():
            election.on_pre_vote_request(r, m)
        case msg.PreVoteResponse():
            election.on_pre_vote_response(r, m)
        case msg.VoteRequest():
            election.on_vote_request(r, m)
        case msg.VoteResponse():
            election.on_vote_response(r, m)
        case msg.InstallSnapshot():
            replication.on_install_snapshot(r, m)
        case msg.NewerTerm():
            pass  # the message carries nothing but its term
        case msg.TimeoutNow():
            election.on_timeout_now(r, m)
        case _:
            assert_never(m)
