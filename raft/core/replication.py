"""Replication: AppendEntries, heartbeats, commit, snapshots and leadership transfer.

A leader makes its requests when it makes a Ready, so that everything proposed, committed or
answered since the last Ready shares them (`flush`). Each rule names its section of the paper.
"""

from typing import Final

from raft.core import forks, rollback
from raft.core.messages import (
    AppendRejected,
    AppendRequest,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    TimeoutNow,
)
from raft.core.progress import Flow, Progress, quorum_index
from raft.core.ready import SnapshotOrder
from raft.core.replica import Replica
from raft.core.types import NO_INDEX, NOBODY, Compacted, MemberId, Role
from raft.interface import Index, Term

PROBE_BYTES_MAX: Final = 1_024
"""A probe is repeated with each heartbeat and may be rejected, so it carries no more than this."""

# -- the leader's side


def flush(r: Replica) -> None:
    """Send every follower the entries that it lacks, within its limits.

    New entries replace the next heartbeat if all followers get them and owe no answer: nothing was
    lost then that a heartbeat would have to repair.
    """
    r.flush_due = False
    replaces_heartbeat = not r.reads.rounds
    for member, progress in r.followers:
        owes_answer = progress.flow is not Flow.REPLICATE or progress.match + 1 < progress.next
        sent = False
        while progress.next <= r.log.last_index and send_append(r, member, progress, empty=False):
            sent = True
        if not sent and progress.lacks_commit(r.log.commit):
            _send_commit(r, member, progress)
        replaces_heartbeat = replaces_heartbeat and sent and not owes_answer
    if replaces_heartbeat:
        r.heartbeat_elapsed = 0


def flush_reads_storage(r: Replica) -> bool:
    """May `flush` have to read entries from the storage, or to order a snapshot?"""
    if not r.flush_due:
        return False
    for _, progress in r.followers:
        if progress.flow is Flow.PROBE:
            if not progress.paused and _may_get_entries(r, progress):
                return True  # a probe has the checksum of the entry before it
        elif progress.flow is Flow.REPLICATE and not r.log.is_in_memory(progress.next):
            return True
    return False


def response_reads_storage(r: Replica, m: HeartbeatResponse) -> bool:
    """May `on_heartbeat_response` have to read entries from the storage?"""
    progress = r.progress.get(m.sender)
    if progress is None or m.stalled:
        return False
    return progress.flow is not Flow.REPLICATE or not r.log.is_in_memory(progress.next)


def _may_get_entries(r: Replica, progress: Progress) -> bool:
    """False for a silent follower whose entries are compacted, which gets nothing."""
    return progress.recent_active or progress.next >= r.log.first_index


def _send_commit(r: Replica, to: MemberId, progress: Progress) -> None:
    """Let a follower apply the entries that it has confirmed.

    A quiet heartbeat is enough: an answer would carry nothing new and would wake the leader.
    Entries that the follower has not confirmed yet follow when it has. A member that is being
    removed gets the whole commit index at once, since it gets no messages once the removal is
    applied here.
    """
    if progress.flow is not Flow.REPLICATE or to == r.leaving:
        send_append(r, to, progress, empty=True)
        return
    if min(progress.match, r.log.commit) > progress.sent_commit:
        send_heartbeat(r, to, progress, quiet=True)


def send_append(r: Replica, to: MemberId, progress: Progress, *, empty: bool) -> bool:
    """Send one request, without entries only if `empty`. False when no entries were sent.

    An empty request is sent even when the pipeline is full. Otherwise replication would stop if all
    requests in the pipeline were lost.
    """
    if not progress.can_send:
        return False
    blocked = progress.flow is Flow.REPLICATE and progress.inflights.full
    if blocked and not empty:
        return False
    prev = Index(progress.next - 1)
    bytes_max = r.options.append_bytes_max
    if progress.flow is Flow.PROBE:
        bytes_max = min(bytes_max, PROBE_BYTES_MAX)
    try:
        prev_term = r.log.term_at(prev)
        entries = () if blocked else r.log.entries(progress.next, r.log.last_index, bytes_max)
    except Compacted:
        return _order_snapshot(r, to, progress)
    if not entries and not empty:
        return False
    request = AppendRequest(r.id, to, r.term, prev, prev_term, entries, r.log.commit)
    if progress.flow is Flow.PROBE:
        request.last_index = r.log.last_index
        request.marks = r.log.marks(prev)
        if entries and entries[0].size > PROBE_BYTES_MAX:
            entries, progress.paused = (), True
            request.entries = entries
    r.send(request)
    progress.sent(len(entries), sum(entry.size for entry in entries))
    progress.sent_commit = r.log.commit
    return bool(entries)


def _order_snapshot(r: Replica, to: MemberId, progress: Progress) -> bool:
    """Order a snapshot for compacted entries (paper 7); none for an inactive follower."""
    if progress.recent_active:
        progress.become_snapshot(r.log.applied)
        r.out.snapshot_orders.append(SnapshotOrder(to, r.term, r.log.applied))
    return False


def send_heartbeats(r: Replica) -> None:
    """Send every follower a heartbeat."""
    for member, progress in r.followers:
        send_heartbeat(r, member, progress, quiet=_needs_no_answer(r, member, progress))


def send_heartbeat(r: Replica, to: MemberId, progress: Progress, *, quiet: bool) -> None:
    """Send a heartbeat, with no commit index beyond the follower's known match."""
    commit = min(progress.match, r.log.commit)
    r.send(Heartbeat(r.id, to, r.term, commit, r.reads.round, quiet))
    progress.sent_commit = max(progress.sent_commit, commit)
    if not quiet:
        progress.asked_round = r.reads.round


def _needs_no_answer(r: Replica, member: MemberId, progress: Progress) -> bool:
    """Would an answer carry nothing new? Each answer wakes the leader.

    That is so when the member has answered since the last `check_quorum` and is idle, and no read
    waits for its confirmation.
    """
    is_awaited = bool(r.reads.rounds) and r.reads.acks.get(member, 0) < r.reads.round
    return progress.recent_active and is_idle(r, member, progress) and not is_awaited


def is_idle(r: Replica, member: MemberId, progress: Progress) -> bool:
    """Does this follower have the whole log, and has it answered all rounds that it was sent?"""
    return (
        progress.flow is Flow.REPLICATE
        and progress.match == r.log.last_index
        and r.reads.acks.get(member, 0) >= progress.asked_round
    )


def advance_commit(r: Replica) -> bool:
    """Commit the entries that a majority of voters holds durably; True when the index moved.

    Only entries of the leader's own term are committed by counting. Older entries are committed
    with them (paper 5.4.2, figure 8).
    """
    index = quorum_index([r.progress[member].match for member in r.deciders.voters])
    if index <= r.log.commit or r.log.term_at(index) != r.term:
        return False
    if r.leaving == r.id:
        return False  # the other voter has to commit that; see `membership`
    r.log.commit_to(index)
    r.flush_due = True
    return True


def on_stable(r: Replica) -> None:
    """Count the leader's own entries, which are durable (thesis 10.2.1)."""
    own = r.progress.get(r.id)
    if r.role is Role.LEADER and own is not None and own.matched(r.log.stable):
        advance_commit(r)


def on_append_response(r: Replica, m: AppendResponse) -> None:
    """A follower has written the entries up to `m.index` (paper 5.3)."""
    progress = r.progress.get(m.sender)
    if r.role is not Role.LEADER or progress is None:
        return
    progress.recent_active = True
    if m.index > r.log.last_index:
        if not progress.contradicts:
            progress.contradicts = True
            r.out.conflicts.append(
                f"member {m.sender:x} has entries up to {m.index}, but this member is the leader"
                f" and its log ends at {r.log.last_index}: the leader has lost data"
            )
        return
    probing = progress.flow is Flow.PROBE and progress.match == m.index
    if not progress.matched(m.index) and not probing:
        return
    match progress.flow:
        case Flow.PROBE:
            progress.become_replicate()
        case Flow.SNAPSHOT:
            if progress.match + 1 >= r.log.first_index:
                progress.become_replicate()
        case Flow.REPLICATE:
            progress.inflights.free_through(m.index)
    advance_commit(r)
    r.flush_due = True
    send_timeout_now(r)


def on_append_rejected(r: Replica, m: AppendRejected) -> None:
    """A follower has no match: go back by whole terms (paper 5.3, end)."""
    progress = r.progress.get(m.sender)
    if r.role is not Role.LEADER or progress is None:
        return
    progress.recent_active = True
    hint = m.hint_index
    if m.hint_term > 0:
        hint, _ = r.log.conflict_hint(Index(min(hint, r.log.last_index)), m.hint_term)
    if progress.rejected(m.index, hint):
        if progress.flow is Flow.REPLICATE:
            progress.become_probe()
        send_append(r, m.sender, progress, empty=True)


def on_heartbeat_response(r: Replica, m: HeartbeatResponse) -> None:
    """The follower is alive: send again what may have been lost."""
    progress = r.progress.get(m.sender)
    if r.role is not Role.LEADER or progress is None:
        return
    progress.recent_active = True
    if m.stalled:
        progress.recent_stall = True
        return  # more requests would only queue up behind its write
    progress.paused = False
    behind = progress.match < r.log.last_index
    if behind or progress.flow is Flow.PROBE:
        send_append(r, m.sender, progress, empty=True)


def report_snapshot(r: Replica, member: MemberId, *, arrived: bool) -> None:
    """A snapshot's transfer has ended: continue after it, or retry after the next heartbeat."""
    progress = r.progress.get(member)
    if r.role is not Role.LEADER or progress is None or progress.flow is not Flow.SNAPSHOT:
        return
    progress.snapshot_failed = not arrived
    if not arrived:
        progress.pending_snapshot = Index(0)
    progress.become_probe()
    progress.paused = True


def report_unreachable(r: Replica, member: MemberId) -> None:
    """Messages were certainly lost: probe again instead of waiting for the pipeline's answers."""
    progress = r.progress.get(member)
    if r.role is Role.LEADER and progress is not None and progress.flow is Flow.REPLICATE:
        progress.become_probe()


def begin_transfer(r: Replica, to: MemberId) -> None:
    """Transfer leadership to another voter (thesis 3.10); `election.check_transfer` gives it up."""
    r.election_elapsed = 0
    r.transferee, r.transfer_asked, r.transfer_timeouts = to, False, 0
    r.flush_due = True
    send_timeout_now(r)


def successor(r: Replica) -> MemberId:
    """Return the other voter with the longest log, if possible one that answers; or `NOBODY`."""
    ranks = [(p.recent_active, p.match, -m) for m, p in r.followers if m in r.membership.voters]
    return MemberId(-max(ranks)[2]) if ranks else NOBODY


def hand_over(r: Replica) -> None:
    """Transfer leadership to the `successor` if it answers, unless a transfer is under way."""
    to = successor(r)
    if r.transferee == NOBODY and r.progress[to].recent_active:
        begin_transfer(r, to)


def send_timeout_now(r: Replica) -> None:
    """Tell the transferee to campaign, once it has the whole log (thesis 3.10)."""
    progress = r.progress.get(r.transferee)
    if r.transferee == NOBODY or progress is None or r.transfer_asked:
        return
    if progress.match == r.log.last_index:
        r.transfer_asked = True
        r.send(TimeoutNow(r.id, r.transferee, r.term))


# -- the follower's side


def on_append_request(r: Replica, m: AppendRequest) -> None:
    """Append the entries if they fit the log (paper 5.3, figure 2)."""
    is_probe = m.last_index > 0
    if is_probe or m.prev_index != r.log.last_index or m.prev_term != r.log.last_term:
        forks.check_request(r, m)
    if not _follow(r, m.sender, m.term):
        return
    if is_probe:
        r.received = NO_INDEX
    if m.prev_index < r.log.commit and is_probe:
        # If the probe is a repeated one, the leader continues after its entries.
        equal = (entry.index for entry in m.entries if r.log.matches(entry.index, entry.term))
        r.received = max(equal, default=NO_INDEX)
        forks.ask(r, m.sender)
    elif m.prev_index < r.log.commit:
        # The request is late or repeated: the leader has all entries committed here (5.4.3).
        r.send_after_persist(AppendResponse(r.id, m.sender, r.term, r.log.commit))
    elif r.log.matches(m.prev_index, m.prev_term) and (is_probe or not _skips_entries(r, m)):
        r.refusal = ""
        r.log.merge(m.entries)
        last = Index(m.prev_index + len(m.entries))
        r.received = max(r.received, last)
        # Beyond `last` this log may differ from the leader's, also up to the leader's commit index.
        r.log.commit_to(min(m.commit, last))
        r.send_after_persist(AppendResponse(r.id, m.sender, r.term, last))
    elif m.prev_index <= r.acknowledged:
        rollback.on_detected(
            r, f"entry {m.prev_index} is committed, but the local raft log has an older one there"
        )
    else:
        hint, hint_term = r.log.conflict_hint(min(m.prev_index, r.log.last_index), m.prev_term)
        r.send_after_persist(AppendRejected(r.id, m.sender, r.term, m.prev_index, hint, hint_term))


def _skips_entries(r: Replica, m: AppendRequest) -> bool:
    """Does it follow entries of its term that were never compared with this leader's?

    After a rollback, they may be an earlier leader's. A rejection brings a probe, or is ignored
    until a heartbeat has committed them.
    """
    return m.prev_index > r.received and m.prev_index > r.log.commit and m.prev_term == m.term


def on_heartbeat(r: Replica, m: Heartbeat) -> None:
    """Follow the leader, commit, and answer unless the heartbeat is quiet."""
    if not _follow(r, m.sender, m.term):
        return
    last = r.log.last_index
    if m.commit > last:
        rollback.on_detected(
            r, f"entry {m.commit} is committed, but the local raft log ends at {last}"
        )
        return
    if r.log.last_term == m.term:
        r.log.commit_to(m.commit)
    else:  # after a rollback, these may be other entries than the ones that it acknowledged
        r.acknowledged = max(r.acknowledged, m.commit)
    if not m.quiet:
        r.send(HeartbeatResponse(r.id, m.sender, r.term, m.round))


def on_install_snapshot(r: Replica, m: InstallSnapshot) -> None:
    """Restart the log after a snapshot, unless it already has the last entry (paper 7)."""
    forks.check_snapshot(r, m)
    if not _follow(r, m.sender, m.term):
        return
    snapshot = m.snapshot
    if snapshot.index <= r.log.commit:
        forks.ask(r, m.sender)
        return
    r.refusal = ""
    if r.log.matches(snapshot.index, snapshot.term):
        r.log.commit_to(snapshot.index)
    else:
        r.log.restore(snapshot)
        r.membership = snapshot.membership
        r.handed_changes.clear()
    r.send_after_persist(AppendResponse(r.id, m.sender, r.term, r.log.commit))


def _follow(r: Replica, leader: MemberId, term: Term) -> bool:
    """Follow the leader that sent a message in this term; False if this member refuses it.

    Any other candidate of this term has lost (paper 5.2).
    """
    if r.fork is not None:
        return False
    if r.term == term and r.leader not in (NOBODY, leader):
        r.refused_term = term
        r.rivals = {leader, r.leader} - {r.id}
        r.refusal = (
            f"member {leader:x} claims to be the leader of term {term}, which already had leader"
            f" {r.leader:x}: members have lost data and voted twice, so this member refuses to"
            " follow it"
        )
        r.become_follower(term, NOBODY)
        r.out.conflicts.append(r.refusal)
    if r.refused_term == term:
        forks.ask(r, leader)
        return False
    if r.role is not Role.FOLLOWER or r.leader != leader:
        r.become_follower(term, leader)
    else:
        r.election_elapsed = 0
    return True
