"""How long members take to store entries, as their leader sees it.

A follower's time runs from the sending of an entry to its acknowledgement. So it includes the
network, and needs nothing from the follower's version. No clock and no I/O; all times are seconds
of one clock.
"""

from collections.abc import Sequence
from math import inf
from typing import Final

from raft.core.messages import AppendRequest, AppendResponse, Message
from raft.types import MemberId, Membership

WRITES: Final = 20
"""A disk is judged by this many writes."""


class RecentWrites:
    """The durations of the last `WRITES` writes; missing ones count as 0. Any thread may read."""

    def __init__(self) -> None:
        self._seconds = [0.0] * WRITES
        self._newest = 0

    def add(self, seconds: float) -> None:
        """A write has ended."""
        self._newest = (self._newest + 1) % WRITES
        self._seconds[self._newest] = seconds

    @property
    def typical_seconds(self) -> float:
        """The mean without the longest write, so that a single one decides nothing."""
        return sum(sorted(self._seconds)[:-1]) / (WRITES - 1)

    @property
    def current_seconds(self) -> float:
        """The longer of the last two writes."""
        return max(self._seconds[self._newest], self._seconds[self._newest - 1])


class _Follower:
    """One entry at a time is timed: `awaited_index`, sent at `awaited_since`, if that is set."""

    def __init__(self) -> None:
        self.writes = RecentWrites()
        self.awaited_index = 0
        self.awaited_since: float | None = None


class FollowerTimes:
    """Times the followers in the last term that this member led.

    The event loop reports the messages, since it sees them while the raft thread waits for the
    disk. Any thread may ask.
    """

    def __init__(self) -> None:
        self._followers: dict[MemberId, _Follower] = {}
        self._term = 0
        self._newest_index = 0
        self._newest_sent_at = 0.0

    def sent(self, messages: Sequence[Message], now: float) -> None:
        """These messages leave. A new entry is awaited also from followers that are not sent it."""
        for message in messages:
            if not isinstance(message, AppendRequest):
                continue
            if message.term != self._term:
                self._term, self._newest_index, self._followers = message.term, 0, {}
            last_index = message.prev_index + len(message.entries)
            if last_index > self._newest_index:
                self._newest_index, self._newest_sent_at = last_index, now
                for follower in self._followers.values():
                    if follower.awaited_since is None:
                        self._await_newest(follower)
            if message.to not in self._followers:
                follower = _Follower()
                self._await_newest(follower)
                self._followers[message.to] = follower

    def received(self, messages: Sequence[Message], now: float) -> None:
        """These messages have arrived."""
        for message in messages:
            if not isinstance(message, AppendResponse) or message.term != self._term:
                continue
            follower = self._followers.get(message.sender)
            if follower is None or follower.awaited_since is None:
                continue
            if message.index >= follower.awaited_index:
                follower.writes.add(now - follower.awaited_since)
                if message.index < self._newest_index:
                    self._await_newest(follower)
                else:
                    follower.awaited_since = None

    def current_seconds(self, member: MemberId, now: float) -> float:
        """How long this follower takes at present. That keeps growing while it does not answer."""
        follower = self._followers.get(member)
        if follower is None:
            return inf
        since = follower.awaited_since
        return max(follower.writes.current_seconds, 0.0 if since is None else now - since)

    def sustained_seconds(self, member: MemberId, now: float) -> float:
        """How long this follower takes at present or typically, whichever is longer."""
        follower = self._followers.get(member)
        if follower is None:
            return inf
        return max(follower.writes.typical_seconds, self.current_seconds(member, now))

    def quorum_seconds(self, membership: Membership, now: float) -> float:
        """How long a quorum without this member takes at present; infinite if there is none."""
        needed = 1 if membership.ballots else membership.majority
        # This member is not its own follower, so it sorts last.
        return sorted([self.current_seconds(voter, now) for voter in membership.voters])[needed - 1]

    def _await_newest(self, follower: _Follower) -> None:
        follower.awaited_index, follower.awaited_since = self._newest_index, self._newest_sent_at
