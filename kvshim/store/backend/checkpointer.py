"""Copies the WAL into kv.db, outside of any commit.

A thread of its own runs PASSIVE checkpoints on its own connection. These wait for nobody, but
cannot reset a WAL that overlapping readers keep in use. Above `wal_bytes_max` the thread therefore
asks the gate for a moment without transactions and runs RESTART. If another process, such as a
`sqlite3` shell, blocks even this, it is reported once, and its duration is measured.

Durable index: the applied index read before a checkpoint that then copied every frame. SQLite syncs
the WAL before the copy, and the database before the WAL starts over, so this index survives a power
cut. It does not sync the database after a copy that a commit overlapped: `_sync_database` does.
"""

import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import apsw

from kvshim.base.errors import StorageError
from kvshim.base.threads import start_thread
from kvshim.store.backend.checkpoint_schedule import CheckpointSchedule, Due
from kvshim.store.backend.disk_reserve import disk_usage
from kvshim.store.backend.gate import Gate
from kvshim.store.backend.hooks import NO_HOOKS, StoreHooks
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.session import Session, storage_error
from kvshim.store.backend.sqlite_file import sync_database, sync_wal
from kvshim.store.backend.write_back import PacedCheckpoints
from kvshim.store.backend.writer import Writer
from raft.backoff import Backoff

READERS_WAIT_SECONDS: Final = 1.0
"""How long a RESTART waits for this process's reads. If one takes longer, the WAL grows."""

URGENT_FACTOR: Final = 4
URGENT_WAIT_SECONDS: Final = 3.0
URGENT_PAUSE_SECONDS: Final = 10.0
"""When consecutive long reads have let the WAL grow to `URGENT_FACTOR` times its limit, a RESTART
waits longer for them, and pauses between such attempts.
"""

AMPLE_SPACE_FACTOR: Final = 4
"""Commits and checkpoints are postponed only while this many times the WAL's limit is free."""

REPEATS_MAX: Final = 4
"""How often a postponed or slow checkpoint is repeated while commits overlap it."""

SLOW_COPY_SECONDS: Final = 1.0
"""What was written during a longer copy is too much for a RESTART, which keeps writes waiting."""

PINNED_AFTER_SECONDS: Final = 2.0
"""After this long without progress or a read by this process, another process pins the WAL."""

BLOCKED_AFTER_SECONDS: Final = 0.3
"""An outside reader that blocks a RESTART at the same frame for this long counts as pinning the
WAL; a shell that only runs one query does not.
"""

WAL_SLACK: Final = 1.25
"""The factor by which the WAL may exceed `wal_bytes_max` before the writer waits for a
checkpoint.
"""

WRITER_WAIT_SECONDS: Final = 2.0

_BUSY_TIMEOUT_MS: Final = 100
_RETRY_SECONDS: Final = 1.0
_BACKOFF_SECONDS_MAX: Final = 16.0
_FRAME_HEADER_BYTES: Final = 24


class Checkpointer:
    """Runs on the thread "checkpoint" once started. `run_once` works without the thread."""

    def __init__(
        self,
        session: Session,
        gate: Gate,
        options: BackendOptions,
        writer: Writer,
        on_failure: Callable[[StorageError], None],
    ) -> None:
        self._session = session
        self._gate = gate
        self._options = options
        self._writer = writer
        self._on_failure = on_failure
        session.db.set_busy_timeout(_BUSY_TIMEOUT_MS)
        self._passive = PacedCheckpoints(session.db, writer.session.db, options)
        self._frame_bytes = options.page_size + _FRAME_HEADER_BYTES
        self._lock = threading.Lock()
        self._wake = threading.Event()
        self._checkpoint_done = threading.Condition()
        self._wal_bytes = 0
        self._stopping = False
        self._worker: threading.Thread | None = None
        self._directory = Path(session.db.filename).parent
        self._schedule = CheckpointSchedule(options)
        self._frames = self._frames_synced = 0
        self._needs_checkpoint = True
        self._unfinished = False
        self._is_asked = self._is_commit_asked = False
        self._was_postponed = False
        self._stalled_frame = -1
        self._stalled_since = 0.0
        self._pinned_since: float | None = None
        self._pin_reported = False
        self._next_restart_at = 0.0
        self._backoff = Backoff(_RETRY_SECONDS, _BACKOFF_SECONDS_MAX)
        self.durable_index = 0
        self.marks_copied = -1
        """How many marks the file has durably (`backend.wal_mark`). Until the first complete
        checkpoint it may lack one.
        """
        self.blocked_bytes = 0
        """The bytes of the WAL that readers kept the last passive checkpoint from copying."""
        self.restarts_total = 0
        self._hooks = NO_HOOKS
        self._on_tick: Callable[[], None] | None = None

    def set_hooks(self, hooks: StoreHooks) -> None:
        """Report checkpoints and a pinned WAL to these hooks."""
        self._hooks = hooks

    def start(self, on_tick: Callable[[], None]) -> None:
        """Start the thread. It calls `on_tick` each time that it wakes up."""
        self._on_tick = on_tick
        self._writer.may_extend = self._options.has_long_interval and self._has_ample_space()
        self._worker = start_thread(self._run, "checkpoint")

    def wake(self) -> None:
        """Run a checkpoint soon, for example because a reader that blocked the WAL has ended."""
        self._is_asked = True
        self._wake.set()

    def commit_soon(self) -> None:
        """Commit the open transaction on this thread, in place of the event loop."""
        self._is_commit_asked = True
        self._wake.set()

    def stop(self) -> None:
        """End the thread, after the checkpoint under way."""
        self._stopping = True
        self._passive.stop_pacing()
        self._wake.set()
        if self._worker is not None:
            self._worker.join()

    def wait_for_wal_space(self) -> None:
        """Delay the writer, before its transaction, while checkpoints cannot keep up with it.

        A reader that pins the WAL, from outside or by copying the store, must not stop writes: the
        WAL grows instead.
        """
        if self.wal_has_space() or self._worker is None:
            return
        self.wake()
        with self._checkpoint_done:
            self._checkpoint_done.wait_for(self.wal_has_space, timeout=WRITER_WAIT_SECONDS)

    def wal_has_space(self) -> bool:
        """True while the WAL's length allows the writer to continue."""
        if self._wal_bytes <= self._options.wal_bytes_max * WAL_SLACK:
            return True
        return self._pinned_since is not None or self._has_long_reader()

    def committed(self, wal_frames: int) -> None:
        """Record the WAL's length after the writer's commit. Runs inside the commit."""
        self._wal_bytes = wal_frames * self._frame_bytes
        self._needs_checkpoint = True
        self._schedule.written(0)
        if wal_frames <= self._frames:  # The WAL has started over.
            self._frames_synced = 0
        self._frames = wal_frames
        if self._unsynced_bytes >= self._options.checkpoint_bytes:
            self._wake.set()

    def applied(self, replay_bytes: int) -> None:
        """Count a batch, committed or not, by what it adds to the replay after a crash."""
        self._schedule.written(replay_bytes)
        if self._schedule.has_long_replay:
            self._wake.set()

    def compacted(self) -> None:
        """Catch up on postponed checkpoints: a compaction has ended, and its pages are final."""
        if self._was_postponed:
            self.wake()

    @property
    def _unsynced_bytes(self) -> int:
        return (self._frames - self._frames_synced) * self._frame_bytes

    def pinned_seconds(self) -> float:
        """Seconds for which an outside reader has pinned the WAL; 0 without one."""
        since = self._pinned_since
        return 0.0 if since is None else time.monotonic() - since

    def run_once(self) -> None:
        """Copy what can be copied, and reset the WAL if it is too long. Raises `StorageError`."""
        with self._lock, self._writer.without_sharing():
            began = time.perf_counter()
            self._schedule.checkpoint_begins()
            try:
                self._writer.commit_pending()
                self._unfinished = not self._copy()
                self._needs_checkpoint = self._needs_checkpoint or self._unfinished
            except apsw.Error as error:
                raise storage_error(error) from error
            finally:
                with self._checkpoint_done:
                    self._checkpoint_done.notify_all()
            self._hooks.on_checkpoint(time.perf_counter() - began)

    def tick(self, *, is_asked: bool) -> None:
        """Run the checkpoint or sync that is due. The thread calls this each time it wakes up."""
        writer = self._writer
        if self._is_commit_asked:
            self._is_commit_asked = False
            writer.commit_pending()
        # A checkpoint that runs between a COMMIT and the update of `applied_index` copies
        # everything and records too low a durable index. The next checkpoint corrects it.
        has_low_index = writer.applied_index > self.durable_index
        if not (self._needs_checkpoint or has_low_index or writer.has_pending):
            self._schedule.checkpoint_begins()
            return
        has_space = self._has_ample_space()
        writer.may_extend = has_space and self._options.has_long_interval
        # A new cluster can add no member before its first checkpoint.
        may_postpone = has_space and self._options.is_durable and self.durable_index > 0
        due = self._schedule.tick(self._wal_bytes, self._unsynced_bytes, may_postpone=may_postpone)
        if due is Due.CHECKPOINT or is_asked or self._unfinished:
            self.run_once()
            # The WAL starts over only after a checkpoint that no commit overlapped: a short one.
            for _ in range(REPEATS_MAX if self._was_postponed else 1):
                if self._needs_checkpoint and not self._unfinished:
                    self.run_once()
            self._was_postponed = False
        elif due is Due.WAL_SYNC:
            self._was_postponed = True
            self._sync_wal()

    def _has_ample_space(self) -> bool:
        try:
            free = disk_usage(self._directory).free
        except OSError:  # the checkpoint fails with a better message
            return False
        return free >= AMPLE_SPACE_FACTOR * self._options.wal_bytes_max

    def _sync_wal(self) -> None:
        """Leaves the durable index, so that the log still has all that only the WAL holds."""
        with self._lock:
            if self._frames != self._frames_synced:
                self._sync_all_frames()

    def _sync_all_frames(self) -> None:
        self._frames_synced = self._frames
        try:
            sync_wal(self._session.db)
        except apsw.Error as error:
            raise storage_error(error) from error

    def truncate(self) -> bool:
        """Copy everything and empty the WAL, at start and end.

        False if another user blocks that. All commits are durable either way.
        """
        with self._lock, self._writer.without_sharing():
            self._writer.commit_pending()
            applied, marks = self._writer.applied_index, self._writer.marks_committed
            try:
                self._session.db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
            except apsw.BusyError:
                if self._options.is_durable:
                    self._sync_all_frames()
                return False
            except apsw.Error as error:
                raise storage_error(error) from error
            self.durable_index = max(self.durable_index, applied)
            self.marks_copied = marks
            self._frames = self._frames_synced = 0
            self._clear_pinned()
            return True

    def _run(self) -> None:
        while not self._stopping:
            interval = self._options.checkpoint_seconds
            self._wake.wait(min(interval, _RETRY_SECONDS) if self._unfinished else interval)
            self._wake.clear()
            if self._stopping:
                return
            is_asked, self._is_asked = self._is_asked, False
            try:
                self.tick(is_asked=is_asked)
            except StorageError as error:
                self._on_failure(error)
                return
            if self._on_tick is not None:
                self._on_tick()

    def _copy(self, repeats: int = REPEATS_MAX) -> bool:
        """True when everything is copied and the WAL is not too long."""
        applied, marks = self._writer.applied_index, self._writer.marks_committed
        self._needs_checkpoint = False
        began = time.monotonic()
        try:
            log, copied = self._passive.run()
        except apsw.BusyError:
            return False  # Another program runs a checkpoint.
        self._frames_synced = log
        self.blocked_bytes = (log - copied) * self._frame_bytes
        if log == copied:
            self.durable_index = max(self.durable_index, applied)
            if marks != self.marks_copied:
                self._sync_database()
                self.marks_copied = marks
        if log * self._frame_bytes > self._options.wal_bytes_max:
            is_slow = time.monotonic() - began > SLOW_COPY_SECONDS
            may_repeat = repeats > 0 and self.wal_has_space() and not self._stopping
            if is_slow and may_repeat and copied == log < self._frames:
                return self._copy(repeats - 1)
            return self._restart(log, copied)
        if log == copied:
            self._clear_pinned()
            return True
        self._detect_pinned(log, copied)
        return False

    def _sync_database(self) -> None:
        """Make the copied pages durable, so that the next mark may be written."""
        if self._options.is_durable:
            sync_database(self._session.db)

    def _restart(self, log: int, copied: int) -> bool:
        """Copy the rest in a moment without transactions, so that the next write restarts the
        WAL.
        """
        is_urgent = log * self._frame_bytes > URGENT_FACTOR * self._options.wal_bytes_max
        is_blocked = self._gate.copying or (self._has_long_reader() and not is_urgent)
        if time.monotonic() < self._next_restart_at or is_blocked:
            return False
        seconds = URGENT_WAIT_SECONDS if is_urgent else READERS_WAIT_SECONDS
        with self._gate.paused(seconds) as alone:
            self._writer.commit_pending()
            applied, marks = self._writer.applied_index, self._writer.marks_committed
            try:
                self._session.db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_RESTART)
            except apsw.BusyError:
                if alone:
                    self._restart_blocked(log, copied)
                elif is_urgent:
                    self._next_restart_at = time.monotonic() + URGENT_PAUSE_SECONDS
                return False
            self.restarts_total += 1
            self._wal_bytes = 0  # The next write restarts it.
            self.durable_index = max(self.durable_index, applied)
            self.marks_copied = marks
            self._frames = self._frames_synced = 0
            self._clear_pinned()
            return True

    def _has_long_reader(self) -> bool:
        """Is a read of this process in progress that would outlast a RESTART's wait?"""
        gate = self._gate
        return gate.copying or gate.oldest_read_seconds() > READERS_WAIT_SECONDS

    def _clear_pinned(self) -> None:
        """Reset the detection: no reader pins the WAL."""
        if self._pin_reported:
            self._hooks.on_wal_released(self.pinned_seconds())
        self._stalled_frame = -1
        self._pinned_since = None
        self._pin_reported = False
        self._next_restart_at = 0.0
        self._backoff.succeed()

    def _restart_blocked(self, log: int, copied: int) -> None:
        """Handle a RESTART that an outside reader blocked: the writer need not wait for that
        reader.
        """
        stalled_seconds = self._stalled_seconds(copied)
        self._start_pinned_clock()
        if stalled_seconds < BLOCKED_AFTER_SECONDS:
            self._next_restart_at = self._stalled_since + BLOCKED_AFTER_SECONDS
            return
        self._next_restart_at = time.monotonic() + self._backoff.next_pause()
        self._report_pinned(log)

    def _detect_pinned(self, log: int, copied: int) -> None:
        threshold = max(PINNED_AFTER_SECONDS, self._gate.oldest_read_seconds())
        if self._stalled_seconds(copied) > threshold:
            self._start_pinned_clock()
            self._report_pinned(log)

    def _stalled_seconds(self, copied: int) -> float:
        """Seconds for which no checkpoint has come beyond this frame."""
        now = time.monotonic()
        if copied != self._stalled_frame:
            self._stalled_frame, self._stalled_since = copied, now
        return now - self._stalled_since

    def _start_pinned_clock(self) -> None:
        if self._pinned_since is None:
            self._pinned_since = self._stalled_since

    def _report_pinned(self, log: int) -> None:
        if not self._pin_reported:
            self._pin_reported = True
            self._hooks.on_wal_pinned(self.pinned_seconds(), log * self._frame_bytes)
