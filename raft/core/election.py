"""Leader election: votes, pre-votes, the leader's lease, and the effect of a message's term.

message's term   message                                 effect
newer            vote or pre-vote request in the lease   ignored (thesis 4.2.3, 6.4.1)
                 pre-vote request, granted pre-vote      the term stays (thesis 9.6)
                 append, heartbeat, snapshot             follow the sender in the new term
                 any other                               follow nobody in the new term
older            append, heartbeat, snapshot             answered with NewerTerm
                 vote request, pre-vote request          refused with the newer term (5.1)
                 question for the term or for marks      answered by `rollback` or `forks`
                 forward                                 refused if it was certainly not accepted
                 refusal of a forward                    accepted: a refusal never expires
                 any other                               ignored
"""

from typing import Final

from raft.core import forks, rollback
from raft.core.forwarding import on_forward_refused, refuse_late
from raft.core.messages import (
    AppendRequest,
    Forward,
    ForwardRefused,
    Heartbeat,
    InstallSnapshot,
    Message,
    NewerTerm,
    PreVoteQuestion,
    PreVoteRequest,
    PreVoteResponse,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from raft.core.progress import Flow
from raft.core.replica import Replica
from raft.core.replication import advance_commit
from raft.core.types import NOBODY, Entry, MemberId, Role
from raft.interface import Index, Term

GIVE_WAY_TIMEOUTS: Final = 5
"""A leader that gave way leaves the others this many election timeouts to elect one of them."""


def check_term(r: Replica, m: Message) -> bool:
    """Update the own term from a message (paper 5.1); False when the message must be ignored."""
    if m.term == r.term:
        return True
    return _check_newer_term(r, m) if m.term > r.term else _answer_older_term(r, m)


def _check_newer_term(r: Replica, m: Message) -> bool:
    match m:
        case VoteRequest(transfer=False) | PreVoteRequest() if m.sender != r.leader and has_lease(
            r
        ):
            return False
        case PreVoteRequest() | PreVoteResponse(granted=True):
            return True
        case AppendRequest() | Heartbeat() | InstallSnapshot():
            r.become_follower(m.term, m.sender)
        case _:
            r.become_follower(m.term, NOBODY)
    return True


def _answer_older_term(r: Replica, m: Message) -> bool:
    """Tell the sender that its term is over.

    Without the answer, a leader that returns from a partition might never learn of the newer term:
    members that hear a leader ignore vote requests.
    """
    if isinstance(m, PreVoteRequest) and m.conceded:
        r.rivals.discard(m.sender)
    match m:
        case AppendRequest() | Heartbeat() | InstallSnapshot():
            r.send(NewerTerm(r.id, m.sender, r.term))
        case PreVoteRequest() if m.question is PreVoteQuestion.MARKS:
            forks.on_question(r, m)
        case PreVoteRequest() if m.question is PreVoteQuestion.TERM:
            rollback.on_question(r, m)
        case PreVoteRequest():
            r.send(PreVoteResponse(r.id, m.sender, r.term, granted=False))
        case VoteRequest():
            r.send_after_persist(VoteResponse(r.id, m.sender, r.term, granted=False))
        case Forward():
            refuse_late(r, m)
        case ForwardRefused():
            # It may arrive after the next leader's messages, over another connection.
            on_forward_refused(r, m)
        case _:
            pass
    return False


def has_lease(r: Replica) -> bool:
    """Has this member heard from a leader within the shortest election timeout, or its link's?

    An election would only disturb the leader then (thesis 4.2.3). A leader keeps its own lease by
    `check_quorum`, and ends it by campaigning.
    """
    if r.leader == NOBODY:
        return False
    return r.election_elapsed < max(
        float(r.options.election_ticks), r.links.patience_with(r.leader)
    )


def timeout_ticks(r: Replica) -> int:
    """Return the ticks after which this member campaigns.

    The result of an election waits for the voters' disks. So during one a member waits longer
    if its own disk is slow, and twice as long after each election that failed. The wait
    for a silent leader does not grow by that, nor does that between pre-votes, which write nothing.
    """
    if r.gave_way and r.elections == 0 and r.role is Role.FOLLOWER:
        return r.election_timeout * GIVE_WAY_TIMEOUTS
    if r.elections == 0 or r.role is Role.PRE_CANDIDATE:
        return r.election_timeout
    limit = r.options.election_stretch_max
    for_disk = 1 + 2 * r.write_ticks // r.options.election_ticks
    failed = min(r.elections - 1, limit.bit_length())
    return r.election_timeout * min(for_disk << failed, limit)


def on_tick(r: Replica) -> None:
    """Count a tick without a leader's message: campaign at the timeout, or forget the leader."""
    r.campaign_ticks = max(0, r.campaign_ticks - 1)
    r.election_elapsed += 1
    if r.election_elapsed < timeout_ticks(r):
        return
    jitter = r.election_timeout - r.options.election_ticks
    if r.leader != NOBODY and r.election_elapsed < r.links.patience_with(r.leader) + jitter:
        return
    if r.promotable:
        campaign(r)
    elif r.leader != NOBODY:
        r.become_follower(r.term, NOBODY)


def campaign(r: Replica) -> None:
    """Start a pre-vote: ask whether this member could win an election (thesis 9.6)."""
    if r.role is Role.LEADER or not _may_campaign(r):
        return
    r.become_pre_candidate()
    r.votes[r.id] = True
    last_index, last_term = r.log.last_index, r.log.last_term
    for member in _other_voters(r):
        r.send(PreVoteRequest(r.id, member, Term(r.term + 1), last_index, last_term))
    _count_pre_votes(r)


def start_election(r: Replica, *, transfer: bool) -> None:
    """Begin a new term as its candidate (paper 5.2).

    The requests wait for the disk, as the member's own vote does. They state where its log ends. If
    a crash then lost the log's last entries, votes for the longer log could elect this member in
    the same term with a shorter one.
    """
    r.become_candidate()
    last_index, last_term = r.log.last_index, r.log.last_term
    for member in _other_voters(r):
        r.send_after_persist(
            VoteRequest(r.id, member, r.term, last_index, last_term, transfer=transfer)
        )


def on_own_vote_durable(r: Replica, term: Term) -> None:
    """Count the member's own vote in `term`, which is durable (thesis 3.8)."""
    if r.role is Role.CANDIDATE and r.term == term:
        r.votes[r.id] = True
        _count_votes(r)


def on_won(r: Replica) -> None:
    """This member has become a quorum by itself, so it need not wait for a timeout."""
    if r.role is Role.CANDIDATE:
        _count_votes(r)
    elif r.leader == NOBODY:
        campaign(r)


def on_timeout_now(r: Replica, m: TimeoutNow) -> None:
    """Campaign at once on the leader's request; pre-vote and lease do not apply (thesis 3.10)."""
    if r.role is Role.FOLLOWER and r.promotable:
        if r.has_unapplied_change():
            r.campaign_ticks = r.options.election_ticks
        else:
            start_election(r, transfer=True)


def on_applied(r: Replica) -> None:
    """Continue a leadership transfer that waited for a change of members to be applied."""
    if r.campaign_ticks and r.role is Role.FOLLOWER and _may_campaign(r):
        start_election(r, transfer=True)


def on_pre_vote_request(r: Replica, m: PreVoteRequest) -> None:
    """Answer whether this member would vote for the sender. It promises and stores nothing."""
    would = m.term > r.term or may_vote(r, m.sender)
    granted = would and _has_all_entries(r, m.last_index, m.last_term)
    term = m.term if granted else r.term
    r.send(PreVoteResponse(r.id, m.sender, term, granted=granted))


def on_vote_request(r: Replica, m: VoteRequest) -> None:
    """Grant one vote a term, to the first candidate whose log is as complete (5.2, 5.4.1).

    A learner votes too when asked: the candidate may know of its promotion before the learner does.
    """
    granted = may_vote(r, m.sender) and _has_all_entries(r, m.last_index, m.last_term)
    if granted:
        r.vote = m.sender
        r.restart_election_timer()
    r.send_after_persist(VoteResponse(r.id, m.sender, r.term, granted=granted))


def _has_all_entries(r: Replica, last_index: Index, last_term: Term) -> bool:
    """Does a log with this end have all that this member has acknowledged? (paper 5.4.1)"""
    return not r.awaits_refill and r.log.is_up_to_date(last_index, last_term)


def may_vote(r: Replica, candidate: MemberId) -> bool:
    """Is this term's vote free, or already given to the candidate?"""
    return r.vote == candidate or (r.vote == NOBODY and r.leader == NOBODY)


def on_pre_vote_response(r: Replica, m: PreVoteResponse) -> None:
    """Count the answer if it belongs to the current pre-vote."""
    asked = m.term == r.term + 1 if m.granted else m.term == r.term
    if r.role is Role.PRE_CANDIDATE and asked and not m.nonce:
        r.votes.setdefault(m.sender, m.granted)
        _count_pre_votes(r)


def on_vote_response(r: Replica, m: VoteResponse) -> None:
    """Count the vote."""
    if r.role is Role.CANDIDATE:
        r.votes.setdefault(m.sender, m.granted)
        _count_votes(r)


def check_quorum(r: Replica) -> None:
    """Step down if no majority has answered for an election timeout (thesis 6.2).

    On slow links the answers get as long as they may take there.
    """
    active = sum(r.progress[member].recent_active for member in r.deciders.voters)
    if active < r.deciders.majority:
        r.unanswered_ticks += r.options.election_ticks
        if r.unanswered_ticks >= r.links.patience():
            r.become_follower(r.term, NOBODY)
        return
    r.unanswered_ticks = 0
    for _, progress in r.followers:
        progress.snapshot_failed = progress.snapshot_failed and progress.recent_active
        progress.recent_active = progress.recent_stall = False
    r.reads.quickest.clear()
    r.reads.ranking_round = r.reads.round + 1


def check_progress(r: Replica) -> None:
    """Give way if heartbeats reach a majority, but uncommitted entries do not.

    There is no transfer, which would need those entries. Of two voters without a ballot, the other
    could not commit either. A snapshot is copied before its first byte moves, so it counts until
    one has failed.
    """
    voters, limit = r.deciders.voters, r.options.stuck_ticks
    stuck = 0
    for member, progress in r.followers:
        is_awaited = member in voters and max(progress.match, r.log.commit) < r.log.last_index
        gets_snapshot = progress.flow is Flow.SNAPSHOT and not progress.snapshot_failed
        if not is_awaited or gets_snapshot:
            progress.stuck_ticks = 0
        elif not progress.recent_stall:
            if progress.stuck_ticks >= limit and r.links.since_progress(member) >= limit:
                stuck += 1
            progress.stuck_ticks += r.options.election_ticks
    if (len(voters) > 2 or r.membership.ballots) and len(voters) - stuck < r.deciders.majority:
        r.become_follower(r.term, NOBODY)
        r.gave_way = True


def check_transfer(r: Replica) -> None:
    """Give up a transfer after an election timeout, unless the transferee waits for its disk."""
    progress = r.progress.get(r.transferee)
    r.transfer_timeouts += 1
    is_overdue = r.transfer_timeouts >= r.options.election_stretch_max
    if progress is None or not progress.recent_stall or is_overdue:
        r.transferee, r.transfer_asked, r.transfer_timeouts = NOBODY, False, 0


def _may_campaign(r: Replica) -> bool:
    """A committed change of members must be applied before a campaign; see `membership`."""
    if not r.may_lead_alone and not _other_voters(r):
        return False
    return r.promotable and not r.has_unapplied_change()


def _other_voters(r: Replica) -> list[MemberId]:
    return [each for each in sorted(r.membership.voters - {r.id}) if forks.shares_history(r, each)]


def _outcome(r: Replica) -> bool | None:
    """True when the election is won, False when it is lost, None while it is open."""
    voters, majority = r.deciders.voters, r.deciders.majority
    granted = sum(r.votes.get(member, False) for member in voters)
    refused = sum(not r.votes.get(member, True) for member in voters)
    if granted >= majority:
        return True
    return False if refused > len(voters) - majority else None


def _count_pre_votes(r: Replica) -> None:
    match _outcome(r):
        case True:
            start_election(r, transfer=False)
        case False:
            r.become_follower(r.term, NOBODY)
        case None:
            pass


def _count_votes(r: Replica) -> None:
    match _outcome(r):
        case True:
            begin_term(r)
        case False:
            r.become_follower(r.term, NOBODY)
        case None:
            pass


def begin_term(r: Replica) -> None:
    """Become leader and append an entry of the new term, which commits older ones (5.4.2, 8)."""
    r.become_leader()
    if len(r.membership.voters) == 2 and (change := r.next_change(r.log.last_index)) is not None:
        r.leaving = change.leaving
    first = Entry(Index(r.log.last_index + 1), r.term, b"")
    r.log.append([first])
    r.term_start = r.pending_change = first.index
    r.flush_due = True
    advance_commit(r)
