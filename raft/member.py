"""Connects one member's core with its log, in the order that Raft's safety needs.

Plain calls, no thread and no clock, so that tests drive the same code that `raft.engine` runs on
its thread. For each Ready of `raft.core.ready`, `Member` sends the messages that need no disk
write, writes, sends the messages that waited for the write, and hands over committed entries.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Final, Protocol

from raft.core import (
    ConfChange,
    CoreOptions,
    EntryKind,
    Node,
    Proposal,
    ReadState,
    SnapshotMeta,
    SnapshotOrder,
    StartState,
)
from raft.core.links import LinkView
from raft.core.messages import Message
from raft.core.progress import Flow
from raft.core.ready import Ready
from raft.interface import ConfChangeRefused, Index, LogError, MemberId, StateMachine
from raft.lost_commands import LostCommands
from raft.storage.log_storage import LogStorage

CATCH_UP_BYTES_FACTOR: Final = 4
"""While a member catches up from a snapshot, the log may grow by this many times `bytes_kept`."""

QUICK_ENTRIES_MAX: Final = 8
"""Entries that `work_without_disk` applies. For more of them, waking a thread is worth its cost."""


@dataclass(frozen=True, slots=True)
class RetentionOptions:
    """How many applied entries the log keeps for followers that lag.

    The newest entries stay, within both limits. Older ones are truncated in slices, together with
    an append, so that a truncation costs no fsync of its own.
    """

    entries_kept: int = 5_000
    bytes_kept: int = 64 << 20
    slice_entries_max: int = 1_000


class MemberCallbacks(Protocol):
    """Callbacks of a member; each must be quick."""

    def send(self, messages: Sequence[Message]) -> None:
        """Hand messages to the transport, which may lose them."""

    def send_snapshot(self, order: SnapshotOrder) -> None:
        """Start to copy and send the store; `Node.report_snapshot` must follow."""

    def reads_ready(self, reads: Sequence[ReadState]) -> None:
        """These reads have got their index."""

    def reads_lost(self, contexts: Sequence[int]) -> None:
        """The leader did not confirm these reads; they may be repeated."""

    def forwards_refused(self, sequences: Sequence[int]) -> None:
        """The leader refused these forwards; they may be proposed again."""

    def status_changed(self, ready: Ready) -> None:
        """Role, term and indices may have changed; called before votes and acks leave."""


class Member:
    """Runs the core on a `LogStorage` and feeds a `StateMachine`. One thread at a time."""

    def __init__(
        self,
        storage: LogStorage,
        machine: StateMachine,
        callbacks: MemberCallbacks,
        options: CoreOptions,
        retention: RetentionOptions | None = None,
        *,
        random: Random | None = None,
        links: LinkView | None = None,
        on_lost: Callable[[Sequence[bytes]], None] | None = None,
    ) -> None:
        """Raises `LogError` when log and state machine do not fit together. Changes nothing."""
        self._storage = storage
        self._machine = machine
        self._is_quick: Callable[[], bool] = getattr(machine, "is_quick", bool)
        self._retention = retention or RetentionOptions()
        self._callbacks = callbacks
        self.lost = None if on_lost is None else LostCommands(on_lost)
        applied = machine.applied_index()
        self._check(applied)
        self.handed = applied
        self.conf_change_handed = Index(0)
        """The index of the newest change of members that the state machine was handed."""
        self._compaction_floors: dict[MemberId, Index] = {}
        self._catching_up: dict[MemberId, int] = {}
        """By member, the bytes of entries above which the log is truncated anyway."""
        self._generations: dict[SnapshotMeta, int] = {}
        start = StartState(
            storage.hard_state, machine.membership(), applied, storage.refill_term, storage.fork
        )
        self.core = Node(options, storage, start, random or Random(), links)

    @property
    def alone(self) -> bool:
        """Is this member the only voter?"""
        return self.core.status().membership.voters == {self.core.status().member_id}

    def begin(self) -> None:
        """Replay the entries that the state machine lacks; a sole voter campaigns at once."""
        if self.alone and self._storage.fork is None:  # otherwise it first asks the others
            self.core.campaign()
        self.work()

    def propose(self, commands: Sequence[bytes]) -> int:
        """Propose commands, all or none; see `raft.core.Node.propose`."""
        return self.core.propose([Proposal(command) for command in commands])

    def propose_change(self, change: ConfChange) -> int:
        """Propose a change of members; see `raft.core.Node.propose_change`.

        The log does not hold the first membership, so a new member must get it with a snapshot. A
        log that still begins at its first entry is therefore truncated first.
        """
        if self._storage.first_index == 1 and self.core.leads and not change.leaving:
            durable = self._machine.durable_index()
            if durable < 1:
                raise ConfChangeRefused(
                    "the new cluster's store has not been synced to disk yet: try again in a minute"
                )
            self._storage.compact(min(durable, Index(1)))
        return self.core.propose_change(change)

    def send(self, messages: Sequence[Message]) -> None:
        """Send messages that do not come from the core. Any thread."""
        self._callbacks.send(messages)

    def release_log(self, member: MemberId) -> None:
        """Keep no additional entries for this member."""
        self._compaction_floors.pop(member, None)
        self._catching_up.pop(member, None)

    def release_log_when_caught_up(self, member: MemberId) -> None:
        """The member has its snapshot: keep the entries after it until it has caught up.

        During a transfer over a slow network, more entries may be written than `RetentionOptions`
        keep. If they were truncated at once, the member would need one snapshot after another.
        """
        if member in self._compaction_floors:
            more = CATCH_UP_BYTES_FACTOR * self._retention.bytes_kept
            self._catching_up[member] = self._storage.entries_bytes + more

    def accept(self, snapshot: SnapshotMeta, generation: int) -> None:
        """The store of this snapshot is ready as `generation`, if the core installs it."""
        self._generations[snapshot] = generation

    def adopt(self, snapshot: SnapshotMeta, generation: int) -> None:
        """Replace the store by an accepted one, although the log lacks no entry.

        The snapshot must be within the entries that were handed over, and the state machine must
        have applied nothing beyond it. Log, term and vote stay as they are. Call it after `work`.
        """
        if not self._storage.first_index - 1 <= snapshot.index <= self.handed:
            raise LogError(
                f"the received store is at index {snapshot.index}, which is outside this member's"
                " raft log"
            )
        if self._storage.term_at(snapshot.index) != snapshot.term:
            raise LogError(
                f"entry {snapshot.index} has a different term on this member than on the leader"
            )
        self._generations.pop(snapshot, None)
        self._storage.set_generation(generation)
        self._machine.install(generation, snapshot)

    def uses(self, generation: int) -> bool:
        """Is this generation of the store the one that the log names?"""
        return self._storage.generation == generation

    def work(self) -> None:
        """Process Readies until the core has none."""
        while self.core.has_ready():
            self.do(self.core.ready())

    def work_without_disk(self) -> bool:
        """Do the part of `work` that cannot wait for a disk; False if `work` has to follow."""
        core = self.core
        while core.has_ready():
            if core.needs_storage(QUICK_ENTRIES_MAX if self._is_quick() else 0):
                if messages := core.early_messages():
                    self._callbacks.send(messages)
                return False
            self.do(core.ready())
        return True

    def do(self, ready: Ready) -> None:
        """Process one Ready. Each must be processed once, in order."""
        callbacks = self._callbacks
        if ready.messages:
            callbacks.send(ready.messages)
        for order in ready.snapshot_orders:
            # The copy may end with this entry, so the log must keep those after it.
            self._compaction_floors[order.to] = order.index
            callbacks.send_snapshot(order)
        if ready.writes:
            self._write(ready)
        if ready.saves_commit:
            self._storage.save_commit()
        callbacks.status_changed(ready)
        if ready.after_persist:
            callbacks.send(ready.after_persist)
        self.core.persisted(ready.number)
        if ready.committed:
            self.handed = ready.committed[-1].index
            for entry in ready.committed:
                if entry.kind is EntryKind.CONF_CHANGE:
                    self.conf_change_handed = entry.index
            if self.conf_change_handed >= ready.committed[0].index:
                # After a power cut this member must know that the change is committed: a removed
                # member is gone permanently, and cannot be asked.
                self._storage.save_commit()
            if self.lost is not None:
                self.lost.committed(ready.committed)
            self._machine.apply(ready.committed)
        if ready.reads:
            callbacks.reads_ready(ready.reads)
        if ready.reads_lost:
            callbacks.reads_lost(ready.reads_lost)
        if ready.refused:
            callbacks.forwards_refused(ready.refused)

    def _write(self, ready: Ready) -> None:
        snapshot = ready.snapshot
        if snapshot is None:
            compact_through = self._compact_through() if ready.entries else None
            self._storage.write([ready], compact_through=compact_through)
            return
        generation = self._generations[snapshot]
        self._generations = {}
        self._storage.write([ready], generation=generation)
        self.handed = snapshot.index
        if self.lost is not None:
            self.lost.skipped()
        self._machine.install(generation, snapshot)

    def _compact_through(self) -> Index | None:
        keep, storage = self._retention, self._storage
        if self._catching_up:
            self._release_caught_up()
        if not storage.is_long(keep.entries_kept, keep.bytes_kept, keep.slice_entries_max):
            return None
        durable = min([self._machine.durable_index(), *self._compaction_floors.values()])
        index = storage.compactable(
            durable, keep.entries_kept, keep.bytes_kept, keep.slice_entries_max
        )
        return index if index >= storage.first_index else None

    def _release_caught_up(self) -> None:
        """Release members that have nearly caught up, have left, or need too many entries."""
        followers, keep, log = self.core.status().followers, self._retention, self._storage
        near = log.last_index - keep.entries_kept // 2
        is_long = log.is_long(keep.entries_kept, keep.bytes_kept, keep.slice_entries_max)
        for member, bytes_max in list(self._catching_up.items()):
            follower = followers.get(member)
            if follower is not None and follower.flow is Flow.SNAPSHOT:
                continue  # another snapshot is on its way, and needs the entries after it
            if (
                follower is None
                or (follower.match >= near and not is_long)
                or log.entries_bytes > bytes_max
            ):
                self.release_log(member)
            else:
                self._compaction_floors[member] = max(
                    self._compaction_floors[member], follower.match
                )

    def _check(self, applied: Index) -> None:
        first, last = self._storage.first_index, self._storage.last_index
        if applied < first - 1:
            raise LogError(
                f"the store is older than the raft log (it has applied entry {applied}, but"
                f" {self._storage.path} starts at entry {first}): restore both from the same"
                " backup"
            )
        if applied > last:
            raise LogError(
                f"the raft log is older than the store (which has applied entry {applied}, but"
                f" {self._storage.path} ends at entry {last}): restore both from the same backup"
            )
