"""The state machine that the replicated log drives: applies entries in batches.

The log hands over durable, committed entries. The apply thread applies all waiting entries in one
transaction, which also stores `applied_index`, and only at its end hands answers and events to the
event loop. Short batches may share a transaction (`store.backend.writer`). Between batches the
store gets a slice of time for compaction and checkpoints. An installed snapshot replaces the store
between two batches.

While the apply thread is idle, the log's caller applies short batches, be it the log's own thread
or the event loop: waking another thread costs a tenth of a write's CPU. Where syncing
takes longer than applying, both run side by side on two threads. `ApplyState` says who writes.

A store that is damaged, or differs from the others', is replaced too. Applying is held, new entries
wait, and the leader's store replaces this one (`kvshim.cluster.integrity.resync`).
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final
from zlib import crc32

from kvshim.auth.registry import AuthRegistry
from kvshim.auth.state import AuthState
from kvshim.base.errors import (
    CommandUnreadable,
    CorruptStore,
    RequestError,
    ScanCancelled,
    StorageError,
)
from kvshim.base.rpc import Answer
from kvshim.base.shortage import is_shortage
from kvshim.base.types import KeyRange
from kvshim.pb.kvshim.command_pb2 import LogMoveRequest
from kvshim.store.apply.auth import load_auth
from kvshim.store.apply.commands import Command
from kvshim.store.apply.dispatch import Applier
from kvshim.store.apply.entries import UnreadableCommand, read_entry
from kvshim.store.apply.generations import Generations, check_snapshot
from kvshim.store.apply.hooks import ApplyHooks, BatchTiming
from kvshim.store.apply.members import apply_change, members_of, membership_of
from kvshim.store.apply.outcome import BatchOutcome, Effect, StoreReplaced
from kvshim.store.apply.response_budget import RESPONSE_BYTES_MAX
from kvshim.store.apply.rolling_hash import RollingHash
from kvshim.store.apply.short_commands import keys_of, sharing_commands, short_commands
from kvshim.store.apply.states import ApplyState
from kvshim.store.mvcc.events import Event
from kvshim.store.mvcc.store import Store, read_store_state
from raft.interface import (
    ConfChange,
    Entry,
    EntryKind,
    Index,
    LogError,
    Membership,
    SnapshotMeta,
    Term,
)
from raft.shortage import RETRY_SECONDS
from raft.types import SnapshotCancelled, data_bytes

BATCH_ENTRIES_MAX: Final = 512
"""Entries in one transaction. Bounds how long the answer to its first command waits."""

STOP_SECONDS_MAX: Final = 4.0

HOLD_SECONDS_MAX: Final = 30.0
"""How long `hold` waits for a batch before it reports the store as busy."""

INSTALLED_POLL_SECONDS: Final = 0.5

FAST_SYNC_SECONDS: Final = 0.002
"""If the log takes longer to sync, it writes the next batch while the apply thread applies this
one.
"""

FEW_ENTRIES: Final = 4
FEW_SYNC_FACTOR: Final = 10
"""Applying this few entries costs about as much as waking a thread. They go to the apply thread
only if syncs take this many times as long: on such a disk, any write may block.
"""

SHORT_SECONDS: Final = 0.02
"""If batches take longer, the caller does not apply them: the log's heartbeats would be late."""


@dataclass(frozen=True, slots=True)
class _Installation:
    generation: int
    snapshot: SnapshotMeta
    is_repair: bool


class ApplyMachine:
    """Implements `raft.interface.StateMachine` on the store.

    The totals count what was applied since the start, and any thread may read them. Without
    `generations` the machine accepts no snapshots. `checks_copies` is for a log that drops entries
    in favour of a snapshot that no receiver has checked yet.
    """

    def __init__(
        self,
        store: Store,
        hooks: ApplyHooks,
        generations: Generations | None = None,
        *,
        checks_copies: bool = False,
    ) -> None:
        self._store = store
        self._hooks = hooks
        self._generations = generations
        self._checks_copies = checks_copies
        self.auth = AuthRegistry(AuthState())
        with store.read() as view:
            self._applier = Applier.of(view, self.auth)
        self._is_applier_stale = False
        self._queue: deque[Entry] = deque()
        self._pending_bytes = 0
        self._installation: _Installation | None = None
        """The newest snapshot given to `install`, until it is in use."""
        self._lock = threading.RLock()  # entered directly, since a condition's methods are slow
        self._changed = threading.Condition(self._lock)
        self._state: ApplyState = ApplyState.WORKER
        # Requests to the apply thread:
        self._stopping = False
        self._stop_at = 0.0
        self._woken = False
        self._held = False
        self._stuck_after: int | None = None
        """The last applied entry when a batch met damage in this store."""
        self._upkeep_failed_at: int | None = None
        """The compact revision when upkeep did."""
        self._batch_seconds = 0.0
        self.rolling = RollingHash(store.applied_index)
        self.puts_total = 0
        self.put_bytes_total = 0
        self.deletions_total = 0
        self.txns_total = 0
        self._worker = threading.Thread(target=self._run, name="apply", daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._worker.start()

    def stop(self) -> None:
        """Apply what was handed over, then end the thread. Blocks; not for the event loop.

        What has not started after `STOP_SECONDS_MAX` stays in the log, which hands it over again.
        """
        with self._lock:
            self._stopping = True
            self._stop_at = time.monotonic() + STOP_SECONDS_MAX
            self._changed.notify_all()
        if self._worker.is_alive():
            self._worker.join()

    def wake(self) -> None:
        """Give the store time for upkeep, such as a checkpoint that needs an idle moment."""
        with self._lock:
            self._woken = True
            self._changed.notify_all()

    def hold(self) -> Index:
        """Apply nothing until `release` or `install`; entries wait. Blocks for a batch.

        Returns the last applied index.
        """
        with self._lock:
            self._held = True
            self._changed.notify_all()
            if not self._changed.wait_for(
                lambda: self._state is ApplyState.PAUSED or not self._worker.is_alive(),
                HOLD_SECONDS_MAX,
            ):
                self._held = False
                raise StorageError("the store is busy: try again")
        return self.applied_index()

    @property
    def is_held(self) -> bool:
        """True after `hold`, or after damage has stopped applying. Any thread."""
        return self._held

    @property
    def is_stuck(self) -> bool:
        """True from a batch that met damage until it is applied, also after `release`."""
        return self._stuck_after == self._store.applied_index

    @property
    def is_upkeep_stuck(self) -> bool:
        """True from upkeep that met damage until the next compaction, or the next store."""
        return self._upkeep_failed_at == self._store.compact_revision

    def release(self) -> None:
        """Resume applying."""
        with self._lock:
            self._held = False
            self._changed.notify_all()

    def wait_installed(self) -> None:
        """Block until no `install` is pending, or applying has ended."""
        with self._lock:
            while self.is_installing and self._worker.is_alive():
                self._changed.wait(INSTALLED_POLL_SECONDS)

    def apply(self, entries: Sequence[Entry]) -> None:
        """Apply committed entries or queue them. The log bounds their number."""
        if (commands := self._claim_short_batch(entries)) is not None:
            self._apply_inline(entries, commands)
            return
        with self._lock:
            self._queue.extend(entries)
            self._pending_bytes += data_bytes(entries)
            self._changed.notify_all()

    def is_quick(self) -> bool:
        """True if a short batch would be applied without a sync."""
        return not self._store.backend.may_sync

    def _claim_short_batch(self, entries: Sequence[Entry]) -> list[Command | None] | None:
        """The commands, if this thread may apply the entries right away, else None."""
        sync_max = FAST_SYNC_SECONDS
        if len(entries) <= FEW_ENTRIES and self.is_quick():
            sync_max *= FEW_SYNC_FACTOR
        fast = self._hooks.sync_seconds() < sync_max and self._batch_seconds < SHORT_SECONDS
        if self._state is not ApplyState.IDLE or not fast or not self._store.may_write_now:
            return None
        commands = short_commands(entries)
        return commands if commands is not None and self._claim() else None

    def _claim(self) -> bool:
        with self._lock:
            if self._state is not ApplyState.IDLE or self._has_work:
                return False
            self._become(ApplyState.CALLER)
        return True

    def _become(self, state: ApplyState) -> None:
        """Make one of `states.TRANSITIONS`. Under `_lock`."""
        self._state = state

    def _apply_inline(self, entries: Sequence[Entry], commands: list[Command | None]) -> None:
        failed = False
        try:
            self._try_batch(entries, commands)
        except BaseException as error:
            failed = True
            self._hooks.on_fatal(error)
        with self._lock:
            self._become(ApplyState.FAILED if failed else ApplyState.IDLE)
            if failed or self._has_work:  # The apply thread, woken meanwhile, waits for this.
                self._changed.notify_all()

    @property
    def is_installing(self) -> bool:
        """True while a snapshot replaces the store. Any thread."""
        return self._installation is not None

    @property
    def _has_work(self) -> bool:
        """True if the apply thread should not sleep. Under `_lock`."""
        waits = bool(self._queue) or self._woken or self._installation is not None
        return waits or self._held or self._stopping

    @property
    def log_move(self) -> LogMoveRequest | None:
        """The last applied step of a log move in progress. Any thread."""
        return self._applier.log_move

    def pending_bytes(self) -> int:
        """Bytes of queued entries."""
        return self._pending_bytes

    def membership(self) -> Membership:
        """The members as of `applied_index`."""
        with self._store.read_committed() as view:
            return membership_of(view)

    def applied_index(self) -> Index:
        """The last index whose effects every read of the store sees."""
        return Index(self._store.applied_index)

    def durable_index(self) -> Index:
        """The last index whose effects survive a power cut."""
        return Index(self._store.durable_index())

    def _run(self) -> None:
        try:
            more_upkeep = True
            while (work := self._next_work(more_upkeep)) is not None:
                more_upkeep = self._run_work(work)
        except BaseException as error:
            with self._lock:
                self._become(ApplyState.FAILED)
            self._hooks.on_fatal(error)

    def run_once(self, entries_max: int = BATCH_ENTRIES_MAX) -> bool:
        """Do one step of the apply thread's work, if that thread was never started.

        Returns True if more is waiting.
        """
        work = self._next_work(more_upkeep=True, entries_max=entries_max)
        more_upkeep = work is not None and self._run_work(work)
        return more_upkeep or bool(self._queue) or self._installation is not None

    def apply_now(self, entries: Sequence[Entry]) -> bool:
        """Apply one batch on this thread, without upkeep. False if damage holds applying."""
        return self._try_batch(entries, None)

    def _run_work(self, work: list[Entry] | _Installation) -> bool:
        if isinstance(work, _Installation):
            self._install_generation(work)
            return True
        return self._apply_and_upkeep(work)

    def _apply_and_upkeep(self, entries: list[Entry]) -> bool:
        """Apply the entries, if any, and run the store's upkeep. True if more upkeep is waiting."""
        if entries and not self.apply_now(entries):
            return True
        try:
            return not self.is_upkeep_stuck and self._store.run_upkeep()
        except CorruptStore as error:  # entries do not depend on upkeep, so they continue
            self._upkeep_failed_at = self._store.compact_revision
            self._report_damage(error)
            return False

    def _try_batch(self, entries: Sequence[Entry], short: list[Command | None] | None) -> bool:
        """Apply the entries.

        If the store turns out to be damaged, hold applying and return False. `short` has their
        commands if they are known to be a short batch.
        """
        applied = self._store.applied_index
        if entries[0].index != applied + 1:
            raise StorageError(
                f"cannot apply log entry {entries[0].index}: the last applied entry is {applied}."
                " Restart the node; if the error repeats, replace this member or restore a backup"
            )
        try:
            if self._is_applier_stale:
                self._reset_applier()
            self._apply_batch(entries, short or sharing_commands(entries, self._store))
        except CorruptStore as error:
            self._hold_on_damage(error, entries if self._store.applied_index == applied else [])
            return False
        return True

    def _report_damage(self, error: CorruptStore) -> None:
        if not self._hooks.on_corrupt(error):
            raise StorageError(
                f"{error}; there is no other member to repair it from: restore a backup"
            ) from error

    def _hold_on_damage(self, error: CorruptStore, unapplied: Sequence[Entry]) -> None:
        """Stop using a damaged store. Entries that are not applied wait for its replacement."""
        self._report_damage(error)
        with self._lock:
            self._held = True
            self._stuck_after = self._store.applied_index if unapplied else None
            self._queue.extendleft(reversed(unapplied))
            self._pending_bytes += data_bytes(unapplied)
        self._is_applier_stale = True
        with suppress(CorruptStore):  # the next batch tries again
            self._reset_applier()
        self.rolling.begin(self._store.applied_index)

    def _reset_applier(self) -> None:
        """Forget what a batch that was rolled back has changed in memory."""
        with self._store.read() as view:
            self._applier = Applier.of(view, self.auth)
        self._is_applier_stale = False

    def copy(self, path: Path) -> SnapshotMeta:
        """Write the store as of one moment to a new file. Any thread; raises `LogError`."""
        if self._hooks.is_damaged():
            raise LogError("this member's store is damaged, and is not copied until it is repaired")
        try:
            index, term, members = self._store.copy(path, membership_of)
            if self._checks_copies:
                self._check_copy(path)
        except ScanCancelled as cancelled:
            raise SnapshotCancelled(str(cancelled)) from cancelled
        except StorageError as error:
            raise LogError(str(error)) from error
        return SnapshotMeta(Index(index), Term(term), members)

    def _check_copy(self, path: Path) -> None:
        try:
            check_snapshot(path, self._store.backend.options, self._store.raise_if_cancelled)
        except CorruptStore as error:
            self._hooks.on_corrupt(error)
            raise

    def accept(self, path: Path, snapshot: SnapshotMeta) -> int:
        """Check a snapshot's file, and make it a generation, not yet in use. Raises `LogError`."""
        return self._required_generations.accept(
            path, snapshot, self.applied_index(), self._store.raise_if_cancelled
        )

    def install(self, generation: int, snapshot: SnapshotMeta) -> None:
        """Continue from an accepted generation. It contains the queued entries up to its index."""
        with self._lock:
            while self._queue and self._queue[0].index <= snapshot.index:
                self._pending_bytes -= len(self._queue.popleft().data)
            pending = self._installation
            is_repair = self._held or (pending is not None and pending.is_repair)
            self._installation = _Installation(generation, snapshot, is_repair)
            self._changed.notify_all()

    @property
    def _required_generations(self) -> Generations:
        if self._generations is None:
            raise LogError("this store does not accept snapshots")
        return self._generations

    def _next_work(
        self,
        more_upkeep: bool,  # noqa: FBT001
        entries_max: int = BATCH_ENTRIES_MAX,
    ) -> list[Entry] | _Installation | None:
        """The next work: entries, none of them to continue upkeep, or None to end."""
        with self._lock:
            if not more_upkeep and not self._has_work:
                self._sleep()
            if self._state is ApplyState.FAILED:
                return None
            if self._held:
                self._pause()
            self._woken = False
            if self._installation is not None:  # It is older than the queued entries.
                self._held = False
                return self._installation
            if self._stopping and (
                self._held or not self._queue or time.monotonic() > self._stop_at
            ):
                return None
            count = min(len(self._queue), entries_max)
            batch = [self._queue.popleft() for _ in range(count)]
            self._pending_bytes -= data_bytes(batch)
            return batch

    def _sleep(self) -> None:
        self._become(ApplyState.IDLE)
        self._changed.wait()
        while self._state is ApplyState.CALLER:
            self._changed.wait()
        if self._state is ApplyState.IDLE:
            self._become(ApplyState.WORKER)

    def _pause(self) -> None:
        self._become(ApplyState.PAUSED)
        self._changed.notify_all()
        while self._held and self._installation is None and not self._stopping:
            self._changed.wait()
        self._become(ApplyState.WORKER)

    def _install_generation(self, installation: _Installation) -> None:
        store, snapshot = self._store, installation.snapshot
        generations = self._required_generations
        backend = self._outlast_shortage(partial(generations.open, installation.generation))
        # First, since threads that wait for these entries ask the store.
        _, _, (auth_state, compact_revision) = read_store_state(
            backend.writer, lambda view: (load_auth(view), view.compact_revision)
        )
        # A front end that has gone back has old users, perhaps from before `auth enable`.
        self.auth.is_frozen = self.auth.state.enabled and store.is_before_loss(compact_revision)
        self.auth.replace(auth_state)
        was_lost = store.revision <= store.lost_revision
        was_wrong = was_lost or installation.is_repair or self._hooks.is_damaged()
        self._outlast_shortage(partial(store.replace, backend))
        self._stuck_after = self._upkeep_failed_at = None
        if (store.applied_index, store.applied_term) != (snapshot.index, snapshot.term):
            raise StorageError(
                f"the snapshot for index {snapshot.index} contains a store at index"
                f" {store.applied_index}"
            )
        with store.read() as view:
            alarms, leases, members = view.alarms(), list(view.leases()), members_of(view)
            version = view.format_version
            self._applier = Applier.of(view, self.auth)
        self._hooks.on_log_move()
        self.rolling.begin(snapshot.index)
        self._hooks.on_applied(snapshot.index)
        with self._lock:
            if self._installation is installation:  # else a newer one has arrived
                self._installation = None
            self._changed.notify_all()
        compacted = store.physically_compacted
        self._hooks.deliver(
            StoreReplaced(
                store.revision,
                snapshot.index,
                compacted,
                leases,
                alarms,
                members,
                version,
                was_wrong,
            )
        )

    def _outlast_shortage[T](self, work: Callable[[], T]) -> T:
        """Repeat a step of an installation. The log names the snapshot, so there is no way back."""
        while True:
            try:
                return work()
            except Exception as error:
                if self._stopping or not is_shortage(error):
                    raise
                self._hooks.on_shortage(error)
            time.sleep(RETRY_SECONDS)

    def _apply_batch(self, entries: Sequence[Entry], short: list[Command | None] | None) -> None:
        started = time.perf_counter()
        answers: list[tuple[int, Answer]] = []
        events: list[Event] = []
        effects: list[Effect] = []
        in_history: list[KeyRange] = []
        log_move = self._applier.log_move
        rolling = self.rolling
        commands = map(read_entry, entries) if short is None else short
        with self._store.write(
            stays_open=short is not None, may_withhold=self._hooks.may_withhold
        ) as batch:
            if short is not None and len(short) > 1:
                batch.keys.prefetch(keys_of(short))
            for entry, command in zip(entries, commands, strict=True):
                if entry.kind is EntryKind.CONF_CHANGE:
                    change = ConfChange.decode(entry.data)
                    command_id, applied = apply_change(batch, change, entry.index)
                    answers.append((command_id, applied.response))
                    effects.extend(applied.effects)
                elif isinstance(command, UnreadableCommand):
                    batch.written.append(crc32(entry.data))
                    answers.append((command.id, CommandUnreadable()))
                    self._hooks.on_unreadable(entry.index)
                elif command is not None:
                    bytes_max = RESPONSE_BYTES_MAX if self._hooks.is_awaited(command.id) else 0
                    began = time.perf_counter()
                    applied = self._applier.apply(
                        batch, command, entry.term, entry.index, bytes_max
                    )
                    took = time.perf_counter() - began
                    failed = isinstance(applied.response, RequestError)
                    self._hooks.on_command(command.kind, took, not failed)
                    answers.append((command.id, applied.response))
                    events.extend(applied.events)
                    effects.extend(applied.effects)
                    if applied.in_history is not None:
                        in_history.append(applied.in_history)
                    self.txns_total += command.kind == "txn"
                rolling.applied(entry.index, batch)
            rolling.fold(batch)
            batch.set_applied(entries[-1].index, entries[-1].term, data_bytes(entries))
            if self.auth.is_frozen:
                self.auth.is_frozen = self._store.is_before_loss(batch.compact_revision)
            self._applier.auth.publish()
        self._batch_seconds = time.perf_counter() - started
        if self._applier.log_move is not log_move:
            self._hooks.on_log_move()
        revision, index = self._store.revision, entries[-1].index
        self._hooks.on_applied(index)
        self._hooks.deliver(BatchOutcome(revision, index, answers, events, effects, in_history))
        self.puts_total += batch.puts
        self.put_bytes_total += batch.put_bytes
        self.deletions_total += batch.deletions
        commits = self._store.commit_seconds()
        self._hooks.on_batch(BatchTiming(len(entries), self._batch_seconds, commits))
