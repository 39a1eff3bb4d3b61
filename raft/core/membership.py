"""Changes of members, one at a time (thesis 4.1, 4.2).

A change takes effect when it is *applied*, as in etcd, not when it is appended, as in the thesis.
So no membership is reverted when an uncommitted entry is replaced, and the state machine's own list
of members never differs from Raft's. This is safe, because two members that can win an election are
never more than one change apart, and majorities that are one change apart overlap:

- A leader proposes a change only after it has applied its own first entry and the previous change.
- A member that appends the next change learns in the same request that the previous one is
  committed, and writes both in one transaction (`AppendRequest.commit`, `Ready.hard_state`).
- A member that knows of a committed change campaigns only after it has applied it.

A leader does not propose its own removal or demotion: it hands over first. That matters most for
two voters, where the one that stays needs the other's vote until it knows of the commit. So:

- A leader of two that finds its own removal in the log commits nothing, and hands over.
- The one that stays tells nobody of the commit before that is on its disk (`Ready.saves_commit`).

While a ballot is open, every quorum contains its winner, who may be either voter. So the voters
change only after all ballots are closed, or when their winner becomes the sole voter.

A member joins as a learner, which counts in no majority (thesis 4.2.1), and is promoted once it has
caught up. ADD_VOTER skips the learner's role, for clusters formed in etcd's way.
"""

from collections.abc import Sequence

from raft.core.messages import TimeoutNow
from raft.core.progress import Flow
from raft.core.replica import Replica
from raft.core.replication import advance_commit, successor
from raft.core.types import (
    NOBODY,
    ChangeKind,
    ConfChange,
    ConfChangeRefused,
    MemberId,
    Membership,
    Role,
)
from raft.interface import Index


def refuse_unsafe(r: Replica, changes: Sequence[ConfChange]) -> None:
    """Raise `ConfChangeRefused` unless the leader may append these changes."""
    if len(changes) > 1:
        raise ConfChangeRefused("only one membership change is allowed at a time")
    if r.pending_change > r.log.applied:
        raise ConfChangeRefused(
            f"entry {r.pending_change} (a membership change, or the leader's first entry) has not"
            " been applied yet"
        )
    (change,) = changes
    after = r.membership.after(change)
    if change.kind is ChangeKind.CLOSE_BALLOT and not after.ballots:
        _refuse_without_partner(r)
    if change.kind is ChangeKind.PROMOTE and not has_caught_up(r, change.member):
        raise ConfChangeRefused(f"member {change.member:x} has not caught up with the log yet")


def closing_before(r: Replica, change: ConfChange) -> ConfChange | None:
    """Return the closing of a ballot that must precede this change. Raises `ConfChangeRefused`."""
    now = r.membership
    if not now.ballots or now.after(change).voters in (now.voters, r.deciders.voters):
        return None
    _refuse_without_partner(r)
    return ConfChange(ChangeKind.CLOSE_BALLOT, MemberId(now.ballots[0]))


def _refuse_without_partner(r: Replica) -> None:
    """Without a ballot, nothing can be committed while the other voter is absent."""
    if not all(has_caught_up(r, voter) for voter in r.membership.voters - {r.id}):
        raise ConfChangeRefused("a ballot stays open until the other voter has caught up")


def has_caught_up(r: Replica, member: MemberId) -> bool:
    """Does the member follow so closely that its vote would not delay commits? (4.2.1)

    With an entry of this term it no longer awaits a refill, during which it could not vote.
    """
    progress = r.progress.get(member)
    return (
        progress is not None
        and progress.flow is Flow.REPLICATE
        and progress.recent_active
        and progress.match >= r.term_start
        and r.log.last_index - progress.match <= r.options.promotion_lag_entries_max
    )


def on_applied(r: Replica, index: Index) -> None:
    """Put the changes up to `index` into effect, which the state machine has applied."""
    while r.handed_changes and r.handed_changes[0][0] <= index:
        _, data = r.handed_changes.popleft()
        try:
            after = r.membership.after(ConfChange.decode(data))
        except ConfChangeRefused:
            continue  # every member refuses it alike, so the entry has no effect
        switch_to(r, after)


def switch_to(r: Replica, membership: Membership) -> None:
    """Put a membership into effect."""
    r.membership = membership
    r.leaving = NOBODY
    if r.role is not Role.LEADER:
        return
    if r.id not in membership.voters:
        _step_down(r)
        return
    tracked = {}
    for member in membership.members:
        progress = r.progress.get(member)
        if progress is None:
            progress = r.new_progress()
            # A new member counts as active until the next check, so that it gets a snapshot.
            progress.recent_active = True
        tracked[member] = progress
    r.track(tracked)
    if r.transferee != NOBODY and r.transferee not in membership.voters:
        r.transferee = NOBODY
        r.transfer_asked = False
    advance_commit(r)
    r.flush_due = True


def _step_down(r: Replica) -> None:
    """Step down after a removal or demotion that an earlier leader proposed (4.2.2)."""
    if (best := successor(r)) != NOBODY:
        r.send(TimeoutNow(r.id, best, r.term))
    r.become_follower(r.term, NOBODY)
