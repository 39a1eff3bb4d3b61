"""Linearizable reads without a log entry (paper 8, thesis 6.4), in batches.

A read may be served from a store that has applied index i, if i was the commit index of a leader
that still led after the read arrived:

1. A leader waits until an entry of its own term is committed. Until then its commit index may be
   too low.
2. All reads since the last Ready share one numbered round of heartbeats and the current commit
   index.
3. When a majority of voters, including the leader, has answered this round or a later one, all
   reads of this round and of earlier ones may be served.

A round goes only to as many voters as make that majority, if enough of them are idle: a follower
that is writing answers late. Otherwise it goes to all, and so does the next periodic heartbeat if
the round is still unconfirmed. The first round in each election timeout goes to all too, to find
the quickest voters. This choice affects only how long a read waits, not rule 3.

In a cluster where the leader and one more voter are a majority, a voter's request confirms the
leader by itself: the voter had given no vote in a later term when its reads arrived, and the leader
had given none when the request arrived. So a follower's reads cost one message each way and no
round.

A follower also sends its reads in batches, named by (session, sequence). An answer confirms all
reads up to its sequence, since a later index also serves an earlier read. So a request may be
repeated, and a leader stores one number for each member.
"""

from raft.core.messages import (
    HeartbeatResponse,
    ReadIndexRequest,
    ReadIndexResponse,
)
from raft.core.replica import Replica, Round
from raft.core.replication import is_idle, send_heartbeat, send_heartbeats
from raft.core.types import NOBODY, MemberId, ReadState, Role, TooManyReads
from raft.interface import Index, NoLeader


def add_read(r: Replica, context: int) -> None:
    """Add a read. `Ready.reads` or `Ready.reads_lost` returns its context."""
    if r.leader == NOBODY:
        raise NoLeader("no leader is known")
    if r.reads.count >= r.options.reads_max:
        raise TooManyReads("too many reads are waiting for a read index")
    r.reads.incoming.append(context)
    r.reads.count += 1


def flush(r: Replica) -> None:
    """Begin a round for all new reads, or request their index from the leader."""
    reads = r.reads
    if r.role is Role.LEADER:
        if (reads.incoming or reads.remote) and has_committed_in_term(r):
            _begin_round(r)
    elif reads.incoming:
        contexts, reads.incoming = reads.incoming, []
        if r.leader == NOBODY:
            r.out.reads_lost.extend(contexts)
            reads.count -= len(contexts)
            return
        reads.sequence += 1
        reads.asked.append((reads.sequence, contexts))
        _request(r)


def wants_flush(r: Replica) -> bool:
    """Does `flush` have anything to do?"""
    reads = r.reads
    if r.role is Role.LEADER:
        return bool(reads.incoming or reads.remote) and has_committed_in_term(r)
    return bool(reads.incoming)


def has_committed_in_term(r: Replica) -> bool:
    """Has the leader committed an entry of its own term? (paper 8)"""
    return r.log.commit >= r.term_start


def on_tick(r: Replica) -> None:
    """Repeat a request that may have been lost."""
    if ticks_until_retry(r) is None:
        return
    r.reads.retry_ticks += 1
    if r.reads.retry_ticks >= r.options.heartbeat_ticks:
        _request(r)


def ticks_until_retry(r: Replica) -> int | None:
    """Return the ticks until `on_tick` repeats a request; None when there is none."""
    reads = r.reads
    if r.role is Role.LEADER or not reads.asked or r.leader == NOBODY:
        return None
    return r.options.heartbeat_ticks - reads.retry_ticks


def on_request(r: Replica, m: ReadIndexRequest) -> None:
    """Answer a follower's request at once, or add it to the next round."""
    if r.role is not Role.LEADER:
        return
    if _confirms_by_asking(r, m.sender) and has_committed_in_term(r):
        _answer(r, m.sender, m.session, m.sequence, r.log.commit)
    else:
        source = (m.sender, m.session)
        if source in r.reads.remote or len(r.reads.remote) < r.options.sessions_max:
            r.reads.remote[source] = max(m.sequence, r.reads.remote.get(source, 0))


def _answer(r: Replica, to: MemberId, session: int, sequence: int, index: Index) -> None:
    progress = r.progress.get(to)
    unmatched = progress is not None and progress.match == 0
    r.send(ReadIndexResponse(r.id, to, r.term, session, sequence, index, unmatched))


def _confirms_by_asking(r: Replica, sender: MemberId) -> bool:
    """Are the leader and the sender of this request a majority?

    A voter that sends a request in this term had given no vote in a later one when its reads
    arrived.
    """
    voters = r.membership.voters
    return r.membership.majority <= 2 and sender in voters and r.id in voters


def on_response(r: Replica, m: ReadIndexResponse) -> None:
    """Serve the reads that the leader confirmed; ignore an answer to an earlier run."""
    reads = r.reads
    if m.session != r.session:
        return
    if m.unmatched and m.index <= r.log.commit:
        return  # this member's entries may be of another history; the request is repeated
    while reads.asked and reads.asked[0][0] <= m.sequence:
        _, contexts = reads.asked.popleft()
        _serve(r, contexts, m.index)
    reads.retry_ticks = 0


def on_heartbeat_response(r: Replica, m: HeartbeatResponse) -> None:
    """Note that one more member has confirmed the leader."""
    if r.role is Role.LEADER and m.sender in r.progress:
        r.reads.acks[m.sender] = max(m.round, r.reads.acks.get(m.sender, 0))
        if m.round >= r.reads.ranking_round and m.sender not in r.reads.quickest:
            r.reads.quickest.append(m.sender)
        serve_confirmed(r)


def serve_confirmed(r: Replica) -> None:
    """Serve the rounds that a majority has confirmed."""
    reads = r.reads
    if not reads.rounds:
        return
    confirmed = confirmed_round(r)
    while reads.rounds and reads.rounds[0].number <= confirmed:
        done = reads.rounds.popleft()
        _serve(r, done.local, done.index)
        for (member, session), sequence in done.remote.items():
            _answer(r, member, session, sequence, done.index)


def confirmed_round(r: Replica) -> int:
    """Return the newest round that a majority of voters has answered, including the leader."""
    acks = r.reads.acks | {r.id: r.reads.round}
    numbers = sorted((acks.get(member, 0) for member in r.deciders.voters), reverse=True)
    return numbers[r.deciders.majority - 1]


def _begin_round(r: Replica) -> None:
    reads = r.reads
    reads.round += 1
    remote: dict[tuple[MemberId, int], int] = reads.remote
    reads.rounds.append(Round(reads.round, r.log.commit, reads.incoming, remote))
    reads.incoming, reads.remote = [], {}
    needed = r.deciders.majority - 1
    idle = _idle_voters(r)
    if len(idle) < needed:
        send_heartbeats(r)
    else:
        for member in idle[:needed]:
            send_heartbeat(r, member, r.progress[member], quiet=False)
    serve_confirmed(r)


def _idle_voters(r: Replica) -> list[MemberId]:
    """Return the followers that can confirm a round at once, the quickest first."""
    voters = r.membership.voters
    return [m for m in r.reads.quickest if m in voters and is_idle(r, m, r.progress[m])]


def _request(r: Replica) -> None:
    newest, _ = r.reads.asked[-1]
    r.reads.retry_ticks = 0
    r.send(ReadIndexRequest(r.id, r.leader, r.term, r.session, newest))


def _serve(r: Replica, contexts: list[int], index: Index) -> None:
    r.reads.count -= len(contexts)
    r.out.reads.extend(ReadState(context, index) for context in contexts)
