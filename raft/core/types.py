"""The core's values: entries, durable state, membership, options, errors.

Classes that are made for each entry or Ready have their own `__init__` or are tuples, because the
generated `__init__` of a dataclass stays interpreted when the module is compiled. "Paper" in this
package is Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm" (extended
version); "thesis" is Ongaro, "Consensus: Bridging Theory and Practice".
"""

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final, NamedTuple

from raft.history import Fork
from raft.types import (
    ENTRY_OVERHEAD_BYTES,
    NOBODY,
    ChangeKind,
    ConfChange,
    ConfChangeRefused,
    Entry,
    EntryKind,
    Index,
    LogError,
    MemberId,
    Membership,
    NotLeader,
    SnapshotMeta,
    Term,
    TransferInProgress,
)

__all__ = [
    "ENTRY_OVERHEAD_BYTES",
    "NOBODY",
    "NO_INDEX",
    "NO_TERM",
    "UNKNOWN_TERM",
    "ChangeKind",
    "Compacted",
    "ConfChange",
    "ConfChangeRefused",
    "CoreOptions",
    "Entry",
    "EntryKind",
    "HardState",
    "InvariantBroken",
    "MemberId",
    "Membership",
    "NotLeader",
    "Proposal",
    "ReadState",
    "Role",
    "SnapshotMeta",
    "StartState",
    "TooManyReads",
    "TransferInProgress",
]

NO_INDEX: Final = Index(0)
"""Before the first entry."""

NO_TERM: Final = Term(0)
"""Before the first election."""

UNKNOWN_TERM: Final = Term((1 << 63) - 1)
"""The refill term after a rollback, until the member has found a real one. No log reaches it."""


class InvariantBroken(LogError):
    """The member has seen a state that Raft excludes, and must stop."""


class Compacted(Exception):
    """The entry was compacted; only a snapshot holds its effect."""


class TooManyReads(Exception):
    """The queue of unconfirmed reads is full."""


@dataclass(slots=True, init=False)
class Proposal:
    """An entry without index and term yet. Treat as frozen."""

    data: bytes
    kind: EntryKind

    def __init__(self, data: bytes, kind: EntryKind = EntryKind.NORMAL) -> None:
        self.data = data
        self.kind = kind


class HardState(NamedTuple):
    """The state that must survive a crash (paper, figure 2), and the known commit index."""

    term: Term = NO_TERM
    vote: MemberId = NOBODY
    commit: Index = NO_INDEX


class Role(Enum):
    """A member's role in its term; PRE_CANDIDATE is defined in thesis 9.6."""

    FOLLOWER = auto()
    PRE_CANDIDATE = auto()
    CANDIDATE = auto()
    LEADER = auto()


@dataclass(slots=True, init=False)
class ReadState:
    """The read `context` is linearizable once the state machine has applied `index`."""

    context: int
    index: Index

    def __init__(self, context: int, index: Index) -> None:
        self.context = context
        self.index = index


@dataclass(frozen=True, slots=True)
class CoreOptions:
    """Times are in ticks, sizes in bytes. The caller chooses the length of a tick."""

    member_id: MemberId
    election_ticks: int = 10
    heartbeat_ticks: int = 1
    append_bytes_max: int = 1 << 20
    inflight_messages_max: int = 256
    inflight_bytes_max: int = 16 << 20
    uncommitted_bytes_max: int = 64 << 20
    apply_bytes_max: int = 4 << 20
    cache_bytes_max: int = 32 << 20
    reads_max: int = 65_536
    sessions_max: int = 1_024
    promotion_lag_entries_max: int = 256
    election_stretch_max: int = 1
    """Slow disks may make an election or a leadership transfer this many times as long."""
    stuck_ticks: int = 200
    """A leader gives way after its entries have made no progress for this long."""
    repairs_rollback: bool = False
    """Does the caller save `Ready.refill_term`? Otherwise a rollback raises `InvariantBroken`."""

    def __post_init__(self) -> None:
        if self.member_id == NOBODY:
            raise ValueError("a member needs an id")
        if not 0 < self.heartbeat_ticks < self.election_ticks:
            raise ValueError("heartbeats must be more frequent than elections")


@dataclass(frozen=True, slots=True)
class StartState:
    """A member's state at its start; `membership` is the one as of `applied`."""

    hard_state: HardState = field(default_factory=HardState)
    membership: Membership = field(default_factory=Membership)
    applied: Index = NO_INDEX
    refill_term: Term = NO_TERM
    """If the log has lost entries: a term after the last in which they were acknowledged."""
    fork: Fork | None = None
    """`Ready.fork`, as it was last written."""
