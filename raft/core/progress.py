"""A leader's view of each follower, and the limits of what it may send.

    state      sends                          next state
    PROBE      one small request, then waits  a match -> REPLICATE
    REPLICATE  a pipeline, up to the limits   a conflict or a lost message -> PROBE
    SNAPSHOT   nothing                        the transfer's end -> PROBE; a match -> REPLICATE

PROBE finds the last index where the logs agree (paper 5.3). REPLICATE is the pipelining of thesis
10.2.1.
"""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum, auto

from raft.core.types import NO_INDEX, InvariantBroken
from raft.interface import Index


class Flow(Enum):
    """The mode in which a follower is sent entries."""

    PROBE = auto()
    REPLICATE = auto()
    SNAPSHOT = auto()


@dataclass(slots=True)
class Inflights:
    """Unanswered requests: (last index, bytes) of each, oldest first."""

    messages_max: int
    bytes_max: int
    bytes: int = 0
    sent: deque[tuple[Index, int]] = field(default_factory=deque)

    @property
    def full(self) -> bool:
        """Is a limit reached? A single request may exceed the limit of bytes."""
        return len(self.sent) >= self.messages_max or self.bytes >= self.bytes_max

    def add(self, last: Index, size: int) -> None:
        """Add a sent request that ends with entry `last`."""
        if self.full:
            raise InvariantBroken("a request was sent beyond the in-flight limit")
        self.sent.append((last, size))
        self.bytes += size

    def free_through(self, index: Index) -> None:
        """Remove the requests that are answered up to `index`."""
        while self.sent and self.sent[0][0] <= index:
            self.bytes -= self.sent.popleft()[1]

    def clear(self) -> None:
        """Remove all requests."""
        self.sent.clear()
        self.bytes = 0


@dataclass(slots=True)
class Progress:
    """One follower. `match` is always less than `next`; `paused` is set while a probe waits."""

    inflights: Inflights
    next: Index
    match: Index = NO_INDEX
    flow: Flow = Flow.PROBE
    paused: bool = False
    recent_active: bool = False
    sent_commit: Index = NO_INDEX
    asked_round: int = 0
    """The newest round of reads that it was asked to confirm."""
    pending_snapshot: Index = NO_INDEX
    contradicts: bool = False
    """Has the follower confirmed entries beyond the end of the leader's log?"""
    recent_stall: bool = False
    """Has it said since the last `check_quorum` that it waits for its disk?"""
    stuck_ticks: int = 0
    """How long it has lacked uncommitted entries without storing any; see `check_progress`."""
    snapshot_failed: bool = False
    """Has the last snapshot for it failed, although it kept answering?"""

    @property
    def can_send(self) -> bool:
        """May a request be sent?"""
        return self.flow is not Flow.SNAPSHOT and not self.paused

    def become_probe(self) -> None:
        """Search again for the last match; after a snapshot, start after it."""
        snapshot_index = self.pending_snapshot if self.flow is Flow.SNAPSHOT else NO_INDEX
        self._become(Flow.PROBE)
        self.next = Index(max(self.match, snapshot_index) + 1)
        self.sent_commit = Index(min(self.sent_commit, self.next - 1))

    def become_replicate(self) -> None:
        """Send entries in a pipeline, since the logs agree up to `match`."""
        self._become(Flow.REPLICATE)
        self.next = Index(self.match + 1)

    def become_snapshot(self, index: Index) -> None:
        """Wait for a snapshot of at least `index`: the follower needs compacted entries."""
        self._become(Flow.SNAPSHOT)
        self.pending_snapshot = index

    def sent(self, count: int, size: int) -> None:
        """A request with `count` entries of `size` bytes was sent."""
        if self.flow is Flow.REPLICATE:
            if count:
                self.next = Index(self.next + count)
                self.inflights.add(Index(self.next - 1), size)
        elif count:
            self.paused = True

    def lacks_commit(self, commit: Index) -> bool:
        """Could the follower apply more if it knew this commit index?"""
        return commit > self.sent_commit and self.sent_commit < self.next - 1

    def matched(self, index: Index) -> bool:
        """The follower has confirmed `index`; True when that is new."""
        if index <= self.match:
            return False
        self.match = index
        self.stuck_ticks = 0
        self.next = max(self.next, Index(index + 1))
        self.paused = False
        return True

    def rejected(self, index: Index, hint: Index) -> bool:
        """The follower has no match at `index`; False when the answer is outdated."""
        if self.flow is Flow.REPLICATE:
            if index <= self.match:
                return False
            self.next = Index(self.match + 1)
        else:
            if self.next - 1 != index:
                return False
            self.next = Index(max(min(index, hint + 1), self.match + 1))
            self.paused = False
        self.sent_commit = Index(min(self.sent_commit, self.next - 1))
        return True

    def _become(self, flow: Flow) -> None:
        self.flow = flow
        self.paused = False
        self.pending_snapshot = NO_INDEX
        self.inflights.clear()


def quorum_index(matches: Iterable[Index]) -> Index:
    """Return the highest index that a majority has reached."""
    ordered = sorted(matches)
    return ordered[(len(ordered) - 1) // 2]
