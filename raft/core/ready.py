"""`Ready`, the work that the core gives its caller.

The caller processes Readies in the order of their numbers, and each one in these steps:

1. Send `messages`, even before anything is written (thesis 10.2.1).
2. Write `snapshot`, then `entries` and `hard_state`, atomically and durably. Entries replace
   everything from the first one's index on. The commit index on disk must never lag behind entries
   that were written with it, and `saves_commit` asks for it too (see `membership`).
3. Send `after_persist` and call `persisted(number)`.
4. Apply `committed` in order, on any thread, then call `applied(index)`.

Several Readies may be in flight: writes may overlap with steps, but must keep their order.
"""

from dataclasses import dataclass

from raft.core.messages import Message
from raft.core.types import Entry, HardState, MemberId, ReadState, Role, SnapshotMeta
from raft.history import Fork
from raft.interface import Index, Term


@dataclass(frozen=True, slots=True)
class SnapshotOrder:
    """An order to send `to` a snapshot of at least `index`, with an `InstallSnapshot` of `term`.

    The caller reports the outcome with `report_snapshot`.
    """

    to: MemberId
    term: Term
    index: Index


class Ready:
    """Work for the caller. `hard_state` is None when unchanged."""

    def __init__(
        self,
        *,
        number: int,
        role: Role,
        leader: MemberId,
        messages: tuple[Message, ...],
        hard_state: HardState | None,
        must_sync: bool,
        entries: tuple[Entry, ...],
        snapshot: SnapshotMeta | None,
        after_persist: tuple[Message, ...],
        committed: tuple[Entry, ...],
        snapshot_orders: tuple[SnapshotOrder, ...],
        reads: tuple[ReadState, ...],
        reads_lost: tuple[int, ...],
        refused: tuple[int, ...],
        conflicts: tuple[str, ...] = (),
        saves_commit: bool = False,
        refill_term: Term | None = None,
        rollback: str = "",
        fork: Fork | None = None,
    ) -> None:
        self.number = number
        self.role = role
        self.leader = leader
        self.messages = messages
        self.hard_state = hard_state
        self.must_sync = must_sync
        self.entries = entries
        self.snapshot = snapshot
        self.after_persist = after_persist
        self.committed = committed
        self.snapshot_orders = snapshot_orders
        self.reads = reads
        self.reads_lost = reads_lost
        """Contexts of reads that a change of leader left unconfirmed. They may be repeated."""
        self.refused = refused
        """Sequences of forwards that the leader refused. They may be proposed again."""
        self.conflicts = conflicts
        """Messages for the operator: a member has lost committed entries, or holds others."""
        self.saves_commit = saves_commit
        """Must the commit index be durable before `after_persist`? Otherwise it may lag."""
        self.refill_term = refill_term
        """A new `StartState.refill_term`, to be written together with `hard_state`."""
        self.rollback = rollback
        """For the operator: how this member has just learned that it lost entries."""
        self.fork = fork
        """The current `StartState.fork`. A change comes with `hard_state`: write both together."""

    @property
    def writes(self) -> bool:
        """Is there anything to write?"""
        return bool(self.entries) or self.hard_state is not None or self.snapshot is not None
