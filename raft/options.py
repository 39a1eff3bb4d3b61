"""Options and hooks of a `raft.raft_log.RaftLog`, and the interface to its transport."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import Protocol

from raft.core.messages import Message
from raft.interface import LogError, MemberId
from raft.member import RetentionOptions


class Messenger(Protocol):
    """The part of a transport that sends messages. Event loop.

    If it has `link_times` (`raft.core.links.LinkTimes`), timeouts allow for slow links.
    """

    def send(self, messages: Sequence[Message]) -> Sequence[Message]:
        """Send or lose each message, without waiting. Return those that were certainly not sent."""


@dataclass(frozen=True, slots=True)
class SlowLeadership:
    """A leadership that a slow disk has ended."""

    write_seconds: float
    """How long the leader's last write took."""
    others_seconds: float
    """How long a quorum of the other voters took."""
    successor: MemberId
    """The voter that was asked to take over; 0 if none was, and the others held an election."""


def _ignore(*_: object) -> None:
    """The default of a hook."""


@dataclass(frozen=True, slots=True)
class NodeHooks:
    """Callbacks on the raft thread or the event loop. They must be quick and must not raise."""

    on_fsync: Callable[[float], None] = _ignore
    """Gets the seconds of every write to the log."""
    on_slow_fsync: Callable[[float], None] = _ignore
    """Gets the seconds of writes that took longer than `NodeOptions.slow_fsync_seconds`."""
    on_hang: Callable[[float], None] = _ignore
    """Gets the seconds of a write that does not end, once; called on the event loop."""
    on_fatal: Callable[[LogError], None] = _ignore
    """Gets the reason when the log fails. Nothing further is made durable or applied."""
    on_wal_pinned: Callable[[int], None] = _ignore
    """Gets the WAL's bytes when another program's read keeps it from starting over; called once
    until `on_wal_released`."""
    on_wal_released: Callable[[], None] = _ignore
    """That read has ended."""
    on_leader: Callable[[int, int], None] = _ignore
    """Gets the leader's id, 0 for none, and the term, whenever either changes."""
    on_snapshot_sent: Callable[[int, int, str], None] = _ignore
    """Gets member, index, and the reason why the snapshot did not arrive; empty when it did."""
    on_conflict: Callable[[str], None] = _ignore
    """Gets a message that names a leader which has lost committed entries."""
    on_refilled: Callable[[], None] = _ignore
    """A leader has refilled the damaged log, and the member votes again."""
    on_gave_way: Callable[[], None] = _ignore
    """This member has stepped down, because its entries did not reach a majority."""
    on_rollback: Callable[[str], LogError | None] = _ignore
    """Gets how the member learned that it has lost entries, once it has recorded that it may not
    vote. The log fails with the error that this returns; without one, it is refilled."""
    on_slow_leadership: Callable[[SlowLeadership], None] = _ignore
    """This member no longer leads, because its disk was slower than those of the others."""
    on_lost: Callable[[Sequence[bytes]], None] | None = None
    """Gets commands of this member that a change of leader has lost: they were not committed and
    never will be, so they may be proposed again. It misses those that begin with the same 32 bytes
    as another command."""


@dataclass(frozen=True, slots=True)
class NodeOptions:
    """Timeouts, and limits of the mailbox, of one batch and of unapplied entries."""

    tick_seconds: float = 0.05
    heartbeat_ticks: int = 2
    election_ticks: int = 10
    election_stretch_max: int = 1
    """The most election timeouts to wait for a slow disk; with 1, timeouts are fixed."""
    batch_entries_max: int = 512
    batch_bytes_max: int = 4 << 20
    queue_entries_max: int = 8_192
    queue_bytes_max: int = 64 << 20
    unapplied_bytes_max: int = 64 << 20
    """Committed and not yet applied: above this the log accepts nothing from clients or leader."""
    cache_bytes_max: int = 8 << 20
    """Memory for entries that a follower lacks; older ones are read from the disk."""
    hold_seconds: float = 5.0
    """How long a command waits for a leader that accepts it."""
    read_seconds_max: float = 5.0
    slow_fsync_seconds: float = 1.0
    retention: RetentionOptions = field(default_factory=RetentionOptions)
    stuck_seconds: float = 10.0
    """A leader gives way after its entries have made no progress for this long."""
    slow_leader_seconds: float = inf
    """A leader whose writes take this long hands over, if the other voters are much faster."""

    @property
    def election_seconds(self) -> float:
        """The shortest election timeout."""
        return self.election_ticks * self.tick_seconds
