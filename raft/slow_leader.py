"""A leader whose disk is much slower than those of the other voters hands over.

Every write waits for the leader's disk, but only for the fastest majority of the followers'. The
handover is an ordinary transfer, so safety does not depend on any measurement. Raft thread; no
clock and no I/O.
"""

from math import inf
from typing import Final

from raft.core import Node
from raft.options import NodeOptions, SlowLeadership
from raft.types import NOBODY, MemberId, Membership
from raft.write_times import FollowerTimes, RecentWrites

SLOWER_FACTOR: Final = 4
"""The leader's writes must take this many times as long as those of a majority of the others."""

HOLD_SECONDS_MIN: Final = 60.0
HOLD_SECONDS_MAX: Final = 960.0
"""After a handover, a member waits before its next one, twice as long each time: the load that
slows a disk may follow the leader."""

FORGET_SECONDS: Final = 3600.0
"""After this long without a handover, the wait begins again at its minimum."""


class SlowLeader:
    """Judges the writes of the term that this member leads, and begins the transfer."""

    def __init__(self, core: Node, followers: FollowerTimes, options: NodeOptions) -> None:
        self._core = core
        self._followers = followers
        self._slow_seconds = options.slow_leader_seconds
        self._election_seconds = options.election_seconds
        self._term = 0
        self._writes = RecentWrites()
        self._unjudged_seconds = 0.0
        self._ending: SlowLeadership | None = None
        self._handed_over_at = -inf
        self._hold_seconds = 0.0

    def wrote(self, seconds: float) -> None:
        """A write to the log has ended."""
        if not self._core.leads:
            return
        _, term = self._core.following
        if term != self._term:
            self._term, self._writes = term, RecentWrites()
        self._writes.add(seconds)
        self._unjudged_seconds = seconds

    def judge(self, now: float) -> None:
        """Hand over if that is due. Call it before the core takes proposals for another write."""
        seconds, self._unjudged_seconds = self._unjudged_seconds, 0.0
        if seconds < self._slow_seconds:
            return
        leadership = self._core.leadership
        if leadership is None or self._core.status().transferee != NOBODY:
            return
        _, membership = leadership
        others_seconds = self._followers.quorum_seconds(membership, now)
        if seconds < SLOWER_FACTOR * others_seconds:
            return
        successor = self._successor(membership, now)
        if successor != NOBODY:
            self._core.transfer_leadership(successor)
            self._writes = RecentWrites()  # if the transfer fails, the next needs new evidence
        # During a write this long, the others may have elected a leader by themselves.
        if successor != NOBODY or seconds >= self._election_seconds:
            self._ending = SlowLeadership(seconds, others_seconds, successor)

    def outcome(self, now: float) -> SlowLeadership | None:
        """Return, once, how a slow disk has ended the leadership. Call it after the inputs."""
        ending = self._ending
        if ending is None:
            return None
        if self._core.leads:
            transferee = self._core.status().transferee
            if transferee == NOBODY or transferee != ending.successor:
                self._ending = None
            return None
        self._ending = None
        if ending.successor != NOBODY:
            self._begin_hold(now)
        return ending

    def _successor(self, membership: Membership, now: float) -> MemberId:
        """Return the fastest voter if it should lead in this member's place; else `NOBODY`."""
        own_seconds = self._writes.typical_seconds
        if own_seconds < self._slow_seconds or now < self._handed_over_at + self._hold_seconds:
            return NOBODY
        faster: list[tuple[float, MemberId]] = []
        for voter in membership.voters:
            seconds = self._followers.sustained_seconds(voter, now)
            if SLOWER_FACTOR * seconds <= own_seconds:
                faster.append((seconds, voter))
        return min(faster)[1] if len(faster) >= membership.majority else NOBODY

    def _begin_hold(self, now: float) -> None:
        if now - self._handed_over_at >= FORGET_SECONDS:
            self._hold_seconds = HOLD_SECONDS_MIN
        else:
            self._hold_seconds = min(2 * self._hold_seconds, HOLD_SECONDS_MAX)
        self._handed_over_at = now
