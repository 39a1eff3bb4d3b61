"""Keeps a member in touch with its peers while the raft thread waits for a slow disk.

The raft thread sends nothing during a write, so its peers cannot tell a slow disk from a dead
member. During such a stall the event loop sends a leader's heartbeats and a follower's answers on
its behalf. It stops when the stall is much longer than recent ones, or than the writes of a
leader's followers: the disk hangs then, and another member must take over.

These messages commit nothing and confirm no read, so safety does not depend on them. No clock and
no I/O; all times are seconds of one clock.

docs/design/log.md has the reasons.
"""

from collections.abc import Sequence
from typing import Final

from raft.core import Node
from raft.core.messages import Heartbeat, HeartbeatResponse, Message
from raft.options import NodeOptions
from raft.types import Index, MemberId, Membership, Term
from raft.write_times import FollowerTimes

TOLERATED_ELECTIONS_MIN: Final = 2
"""Even a disk that was always fast may stall for this many election timeouts."""

TOLERATED_ELECTIONS_BESIDE_FAST: Final = 4
"""A leader may stall for no more election timeouts than this if the other voters are fast."""

TOLERATED_FACTOR: Final = 4
"""Stalls may be this many times the longest recent one, since a write may take several syncs."""

WINDOW_SECONDS: Final = 30.0
"""A stall is remembered for one to two such windows, and for as long as nothing is written."""

HANG_SECONDS: Final = 5.0
"""A stall this long is reported to the operator while it lasts."""


class Stalls:
    """The raft thread reports its work; the event loop asks what to send on its behalf."""

    def __init__(self, core: Node, options: NodeOptions) -> None:
        self._core = core
        self.followers = FollowerTimes()
        self._id: MemberId = core.status().member_id
        self._tick_seconds = options.tick_seconds
        self._is_enabled = options.election_stretch_max > 1
        self._seconds_min = TOLERATED_ELECTIONS_MIN * options.election_seconds
        self._seconds_beside_fast = TOLERATED_ELECTIONS_BESIDE_FAST * options.election_seconds
        self._seconds_max = options.election_stretch_max * options.election_seconds
        # The event loop reads these without the core's lock, so each is replaced as a whole.
        self._since: float | None = None
        self._leadership: tuple[Term, Membership] | None = None
        self._longest = self._longest_before = 0.0
        self._window_end = 0.0
        self._reported_since: float | None = None

    # -- the raft thread

    def begin(self, now: float) -> None:
        """The thread begins to work, and may wait for the disk from here on."""
        self._leadership = self._core.leadership
        self._since = now

    def inputs_taken(self, now: float) -> bool:
        """The core has its inputs, and their writes come next; True if the member newly leads."""
        self._note_progress(now)
        before, self._leadership = self._leadership, self._core.leadership
        return before is None and self._leadership is not None

    def wrote(self, now: float, seconds: float) -> None:
        """A write to the log has ended, and has taken `seconds`."""
        if now >= self._window_end:
            self._window_end = now + WINDOW_SECONDS
            self._longest_before, self._longest = self._longest, 0.0
        self._note_progress(now)
        self._core.report_write(int(seconds / self._tick_seconds))

    def end(self, now: float) -> None:
        """The thread has finished its work."""
        self._note_progress(now)
        self._since = None

    def _note_progress(self, now: float) -> None:
        """End a stall and begin the next: several slow steps in a row are not a hang."""
        since, self._since = self._since, now
        if since is not None and now - since > self._longest:
            self._longest = now - since

    # -- the event loop

    def seconds(self, now: float) -> float:
        """How long the thread has been at its current step; 0 while it sleeps."""
        since = self._since
        return 0.0 if since is None else now - since

    def is_new_hang(self, now: float) -> bool:
        """True once for each stall of `HANG_SECONDS`."""
        since = self._since
        if since is None or now - since < HANG_SECONDS or since == self._reported_since:
            return False
        self._reported_since = since
        return True

    @property
    def tolerated_seconds(self) -> float:
        """After a stall of this length the member stops sending and answering heartbeats."""
        measured = TOLERATED_FACTOR * max(self._longest, self._longest_before)
        return min(max(measured, self._seconds_min), self._seconds_max)

    def heartbeats(self, now: float) -> list[Message]:
        """Return the heartbeats of a leader whose thread is stalled; else none."""
        leadership = self._leadership
        if leadership is None or not self._is_tolerated(now):
            return []
        term, membership = leadership
        if self._holds_up_others(membership, now):
            return []
        others = [member for member in membership.members if member != self._id]
        return [Heartbeat(self._id, to, term, Index(0), 0, quiet=True) for to in others]

    def answers(self, messages: Sequence[Message], now: float) -> list[Message]:
        """Return the answers to heartbeats that wait for a stalled thread; else none."""
        if not self._is_tolerated(now):
            return []
        return [
            HeartbeatResponse(self._id, m.sender, m.term, 0, stalled=True)
            for m in messages
            if isinstance(m, Heartbeat)
        ]

    def _holds_up_others(self, membership: Membership, now: float) -> bool:
        """Would the others do much better alone? A worsening disk earns no patience then."""
        others_seconds = self.followers.quorum_seconds(membership, now)
        limit = max(self._seconds_beside_fast, TOLERATED_FACTOR * others_seconds)
        return self.seconds(now) >= limit

    def _is_tolerated(self, now: float) -> bool:
        return self._is_enabled and self._tick_seconds <= self.seconds(now) < self.tolerated_seconds
