"""Proposals: the leader appends them, a follower forwards them, each at most once.

A follower sends a forward only once. If the forward or its answer is lost, the outcome stays
unknown. The network may still repeat or delay a forward, so a leader accepts (member, session,
sequence) only in ascending order and only in its own term. A session is a random number for one
run of a member: a restarted member counts its sequence from zero again.

No member relays a forward or appends it in another term: `raft.lost_commands` depends on that.
"""

from collections.abc import Sequence

from raft.core.membership import closing_before, refuse_unsafe
from raft.core.messages import Forward, ForwardRefused
from raft.core.replica import Replica
from raft.core.replication import hand_over
from raft.core.types import (
    NOBODY,
    ConfChange,
    ConfChangeRefused,
    Entry,
    EntryKind,
    NotLeader,
    Proposal,
    Role,
    TransferInProgress,
)
from raft.interface import Index, NoLeader, ProposalDropped, TooManyProposals


def propose(r: Replica, proposals: Sequence[Proposal]) -> int:
    """Accept all proposals or none; see `Node.propose`."""
    if r.role is Role.LEADER:
        append(r, proposals)
        return 0
    if r.leader == NOBODY:
        raise NoLeader("no leader is known")
    return forward(r, proposals)


def append(r: Replica, proposals: Sequence[Proposal]) -> None:
    """Append proposals to the leader's log. Raises `ProposalDropped` when none was appended."""
    if r.role is not Role.LEADER:
        raise NotLeader("this member is not the leader")
    if r.transferee != NOBODY:
        raise TransferInProgress(f"leadership is being transferred to member {r.transferee:x}")
    size = sum(len(proposal.data) for proposal in proposals)
    if r.uncommitted_bytes and r.uncommitted_bytes + size > r.options.uncommitted_bytes_max:
        # A proposal above the limit passes when no other waits, or it never could.
        raise TooManyProposals(f"{r.uncommitted_bytes} bytes of proposals are not yet applied")
    last = r.log.last_index
    entries = [
        Entry(Index(last + offset), r.term, proposal.data, proposal.kind)
        for offset, proposal in enumerate(proposals, start=1)
    ]
    changes = [entry for entry in entries if entry.kind is EntryKind.CONF_CHANGE]
    if changes:
        decoded = [ConfChange.decode(entry.data) for entry in changes]
        refuse_unsafe(r, decoded)
        if (closing := closing_before(r, decoded[-1])) is not None:
            append(r, [Proposal(closing.encode(), EntryKind.CONF_CHANGE)])
            raise ConfChangeRefused("the leader closes its ballots before the voters change")
        if decoded[-1].leaving == r.id:
            hand_over(r)
            raise TransferInProgress("the leader transfers leadership before it leaves")
        r.pending_change = changes[-1].index
        r.leaving = decoded[-1].leaving
    r.uncommitted_bytes += size
    r.log.append(entries)
    r.flush_due = True


def forward(r: Replica, proposals: Sequence[Proposal]) -> int:
    """Send proposals to the leader; returns the forward's sequence, which a refusal names."""
    r.forward_sequence += 1
    r.send(Forward(r.id, r.leader, r.term, r.session, r.forward_sequence, tuple(proposals)))
    return r.forward_sequence


def on_forward(r: Replica, m: Forward) -> None:
    """Append a follower's proposals, or refuse them."""
    if r.role is not Role.LEADER:
        refuse_late(r, m)
        return
    if not _is_new(r, m):
        return
    try:
        append(r, m.proposals)
    except ProposalDropped:
        r.send(ForwardRefused(r.id, m.sender, r.term, m.session, m.sequence))


def refuse_late(r: Replica, m: Forward) -> None:
    """Refuse a forward of an earlier term, if this member certainly did not accept it.

    That is certain if this run of the member never led the forward's term, or still remembers all
    forwards that it accepted in it. So no client waits for a timeout after a leadership transfer.
    """
    kept = m.term == r.forwards_term and r.has_led
    if m.term > r.forwards_term or (kept and not _was_seen(r, m)):
        r.send(ForwardRefused(r.id, m.sender, r.term, m.session, m.sequence))


def on_forward_refused(r: Replica, m: ForwardRefused) -> None:
    """Report the refusal in `Ready.refused`: these proposals may be proposed again."""
    if m.session == r.session:
        r.out.refused.append(m.sequence)


def _is_new(r: Replica, m: Forward) -> bool:
    """Is this the highest sequence of its session so far? Remembers it, also if it is refused."""
    source = (m.sender, m.session)
    if _was_seen(r, m):
        return False
    if source not in r.forwards_seen and len(r.forwards_seen) >= r.options.sessions_max:
        return False
    r.forwards_seen[source] = m.sequence
    return True


def _was_seen(r: Replica, m: Forward) -> bool:
    return m.sequence <= r.forwards_seen.get((m.sender, m.session), 0)
