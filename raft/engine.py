"""Runs the core on the thread "raft", and on the event loop while that thread sleeps.

The thread sleeps until its mailbox has input. It takes all of the input, sends the messages that
need no disk write, makes the rest durable with one fsync and hands over the committed entries. The
state machine applies them on its own thread while the next batch is written, or applies a short
batch at once on this thread. While the thread sleeps, the event loop uses the core itself, and
wakes the thread only for what needs the disk: once for each write (`_run_if_idle`). While the
thread waits for the disk, the event loop keeps the peers informed for a limited time
(`raft.stalls`); a member whose disk hangs stops responding, and another member takes over.
"""

import asyncio
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from raft.core.messages import AppendRequest, Message
from raft.interface import Index, LogError, SnapshotMeta, StateMachine, UnexpectedLogError
from raft.loop_caller import LoopCaller
from raft.mailbox import Mailbox
from raft.member import Member
from raft.options import NodeHooks, NodeOptions
from raft.pending_reads import PendingReads
from raft.proposal_retries import ProposalRetries
from raft.slow_leader import SlowLeader
from raft.stalls import Stalls
from raft.storage.log_storage import LogStorage
from raft.storage.wal_checkpointer import WalCheckpointer
from raft.tick_scheduler import TickScheduler

SLEEP_SECONDS_MAX: Final = 2.0
"""How often the raft thread reads the applied index when it has no other input."""


@dataclass(slots=True)
class Adoption:
    """A request to replace this member's store by that of a snapshot of `index_min` or later."""

    index_min: Index
    done: asyncio.Future[None]
    received: tuple[SnapshotMeta, int] | None = None
    """The snapshot that has arrived, and the generation of its store."""


class RaftEngine:
    """Runs a `Member` and closes its storage at the end.

    `running` is true from the end of the replay until the member stops or fails.
    """

    def __init__(
        self,
        member: Member,
        storage: LogStorage,
        machine: StateMachine,
        on_loop: LoopCaller,
        *,
        identity: tuple[int, int],
        options: NodeOptions,
        hooks: NodeHooks,
    ) -> None:
        """`identity` is the ids of cluster and member."""
        self.member = member
        self.on_loop = on_loop
        self.mailbox = Mailbox(options)
        self.reads = PendingReads(on_loop.loop, options.read_seconds_max)
        self.running = False
        self.adoption: Adoption | None = None
        self.stopped: asyncio.Future[None] = on_loop.loop.create_future()
        """Done when the thread has ended and the storage is closed."""
        self._identity = identity
        self._storage = storage
        self._machine = machine
        self._options = options
        self._hooks = hooks
        self._retries = ProposalRetries(member)
        heartbeat_seconds = options.heartbeat_ticks * options.tick_seconds
        self._ticks = TickScheduler(
            member.core, options.tick_seconds, time.monotonic(), heartbeat_seconds
        )
        self._heartbeat_seconds = heartbeat_seconds
        self.stalls = Stalls(member.core, options)
        self._slow_leader = SlowLeader(member.core, self.stalls.followers, options)
        self._stall_timer: asyncio.TimerHandle | None = None
        # The user of the core holds this lock: the raft thread unless it sleeps, or the event loop.
        self._core_lock = threading.Lock()
        self._timer: asyncio.TimerHandle | None = None
        self._retry_at = 0.0
        self._wal_checkpointer = WalCheckpointer(
            storage, on_pinned=hooks.on_wal_pinned, on_released=hooks.on_wal_released
        )

    # -- called on the event loop

    async def start(self) -> None:
        """Replay the entries that the state machine lacks, then serve.

        Raises `LogError` if the log belongs to another member or the state machine fails.
        """
        begun: asyncio.Future[None] = self.on_loop.loop.create_future()
        thread = threading.Thread(target=self._run, args=(begun,), name="raft", daemon=True)
        try:
            thread.start()
        except RuntimeError as error:  # the system has no more threads
            self._storage.abandon()
            self.stopped.set_result(None)
            raise LogError(f"cannot start the raft thread: {error}") from error
        await asyncio.wait([begun])
        if begun.exception() is not None:
            await self.stopped  # the thread calls the loop once more, which must not be closed yet
        begun.result()
        self._set_timer()

    async def stop(self) -> None:
        """Process the mailbox, then close the storage."""
        if self.running:
            self.running = False
            self._stop_timer()
            self.mailbox.hand_over()
            self.mailbox.put(self._close)
        await asyncio.shield(self.stopped)

    def run_now_or_queue(self, action: Callable[[], None]) -> None:
        """Run an action on the core at once if the raft thread sleeps, else queue it."""
        if not self._run_if_idle(action):
            self.mailbox.put(action)

    def receive_now_or_queue(self, messages: Sequence[Message]) -> None:
        """The same for a peer's messages; heartbeats are answered even if the thread is stalled."""
        if not self._run_if_idle(partial(self._step_without_disk, messages)):
            self.mailbox.put(partial(self.step, messages))
            if answers := self.stalls.answers(messages, time.monotonic()):
                self.member.send(answers)

    def _step_without_disk(self, messages: Sequence[Message]) -> None:
        for message in messages:
            if self.member.core.step_reads_storage(message):
                self.mailbox.put(partial(self.step, messages))
                return
        self.step(messages)

    def propose_gathered(self) -> None:
        """The same for the commands that the mailbox has gathered."""
        if self._retries.waits or not self._run_if_idle(self._propose_gathered):
            self.mailbox.hand_over()

    def _propose_gathered(self) -> None:
        if commands := self.mailbox.take_gathered():
            now = time.monotonic()
            self._ticks.count_elapsed(now)
            self._retries.propose(commands, now + self._options.hold_seconds)
            self.mailbox.mark_done(commands)
            if self._retries.waits:
                self.mailbox.wake()

    def _run_if_idle(self, action: Callable[[], None]) -> bool:
        """Run an action on the core if the raft thread sleeps; else return False.

        A lone write uses the core nine times on three members, and only three of them need the
        disk. Waking a thread each time, with a wait for the interpreter lock each way, would cost
        more than the work itself.
        """
        if not self.mailbox.empty or not self._core_lock.acquire(False):  # noqa: FBT003
            return False
        try:
            if not self.running:  # read under the lock: a write may have just failed
                return False
            self._note_applied()
            action()
            if not self.member.work_without_disk():
                self.mailbox.wake()
            self._schedule_timer()
        except Exception as error:
            self.running = False
            self.mailbox.put(partial(_raise, error))
        finally:
            self._core_lock.release()
        return True

    @property
    def lags(self) -> bool:
        """Are there so many unapplied entries that the log takes nothing more? Any thread."""
        return self._machine.pending_bytes() >= self._options.unapplied_bytes_max

    @property
    def waiting_bytes(self) -> int:
        """Bytes of commands that no leader has accepted yet. Any thread."""
        return self._retries.waiting_bytes

    @property
    def late_heartbeats(self) -> int:
        """How often heartbeats were sent a whole interval late. Any thread."""
        return self._ticks.late_total

    # -- called while using the core, on either thread

    def step(self, messages: Sequence[Message]) -> None:
        """Pass a peer's messages to the core; drop entries while the state machine lags."""
        core = self.member.core
        self._ticks.count_elapsed(time.monotonic())
        full = self.lags
        for message in messages:
            if full and isinstance(message, AppendRequest) and message.entries:
                continue  # the leader sends it again
            core.step(message)

    def forward_refused(self, sequence: int) -> None:
        """Propose commands again that the leader refused or that were never sent."""
        waited = self._retries.waits
        if self._retries.refused(sequence):
            self.mailbox.wake()
        elif self._retries.waits and not waited:
            self._retry_at = time.monotonic() + self._options.tick_seconds
            self.mailbox.wake()  # the thread then sleeps only until `_retry_at`

    def leader_changed(self) -> None:
        """Offer the waiting commands to the new leader."""
        if self._retries.waits:
            self.mailbox.wake()

    def _note_applied(self) -> None:
        core, applied = self.member.core, self._machine.applied_index()
        if applied > core.applied_index:
            core.applied(applied)

    # -- the raft thread

    def _run(self, begun: asyncio.Future[None]) -> None:
        try:
            try:
                self._begin()
            except Exception as error:
                self._storage.abandon()
                self.on_loop.fail(begun, UnexpectedLogError.of("cannot start the raft log", error))
                return
            self.running = True
            self.on_loop.resolve(begun, None)
            self._serve()
        finally:
            self.on_loop.resolve(self.stopped, None)

    def _begin(self) -> None:
        self._storage.set_identity(*self._identity)
        self.member.begin()
        self._storage.on_write = self._note_fsync

    def _serve(self) -> None:
        try:
            while not self.mailbox.closed:
                self._run_once()
            self._storage.close()
        except Exception as error:
            self.running = False
            self._storage.abandon()
            self._hooks.on_fatal(UnexpectedLogError.of("the log stopped unexpectedly", error))

    def _run_once(self) -> None:
        """Sleep until there is input, then process all of it."""
        seconds = SLEEP_SECONDS_MAX
        if self._retries.waits or self.adoption is not None:
            seconds = max(0.0, self._retry_at - time.monotonic())
        self.mailbox.wait(seconds)
        with self._core_lock:
            try:
                woke_at = time.monotonic()
                self.stalls.begin(woke_at)
                self._work(woke_at)
                self.stalls.end(time.monotonic())
                self._schedule_timer()
            except Exception:
                self.running = False  # before the event loop may use the core again
                self.stalls.end(time.monotonic())  # or it would count as a slow write
                raise

    def _work(self, woke_at: float) -> None:
        member = self.member
        self._note_applied()
        self._slow_leader.judge(woke_at)
        commands = self.mailbox.take()
        now = time.monotonic()
        if (ended := self._slow_leader.outcome(now)) is not None:
            self._hooks.on_slow_leadership(ended)
        self._ticks.advance(now)
        retries = self._retries
        if now >= self._retry_at:
            self._retry_at = now + self._options.tick_seconds
            retries.tick(now)
        retries.offer(now)
        if commands:
            retries.propose(commands, now + self._options.hold_seconds)
        if self.stalls.inputs_taken(now):
            self._schedule_timer()  # heartbeats are due during the new leader's first write
        member.work()
        if self.adoption is not None:
            self._adopt(self.adoption)
        if commands:
            self.mailbox.mark_done(commands)
        self._wal_checkpointer.poll()

    def _adopt(self, adoption: Adoption) -> None:
        """Install the received store once every entry that it holds was handed to the machine.

        Until then some of them may not be durable in the log.
        """
        if adoption.received is None:
            return
        snapshot, generation = adoption.received
        member = self.member
        if not member.uses(generation):  # the core installs it itself if the log lacks its entries
            if (fork := self._storage.fork) is not None:  # its store may be the only copy
                self.adoption = None
                self.on_loop.fail(adoption.done, LogError(fork.reason))
                return
            if snapshot.index > member.handed:
                return
            member.adopt(snapshot, generation)
        self.adoption = None
        self.on_loop.resolve(adoption.done, None)

    def _close(self) -> None:
        self.mailbox.closed = True

    def _note_fsync(self, seconds: float) -> None:
        self.stalls.wrote(time.monotonic(), seconds)
        self._slow_leader.wrote(seconds)
        self._hooks.on_fsync(seconds)
        if seconds > self._options.slow_fsync_seconds:
            self._hooks.on_slow_fsync(seconds)

    # -- ticks: a timer of the event loop, so that an idle member does not wake its thread

    def _schedule_timer(self) -> None:
        """Let the timer run when the next tick is due; called after every use of the core.

        A timer that runs earlier than needed stays as it is.
        """
        ticks, timer = self._ticks, self._timer
        ticks.reschedule()
        if timer is None or ticks.due_at < timer.when():
            self.on_loop.call(self._set_timer)

    def _set_timer(self) -> None:
        self._stop_timer()
        if self.running:
            self._timer = self.on_loop.loop.call_at(self._ticks.due_at, self._on_timer)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_timer(self) -> None:
        """Tick the core; if the raft thread is using it, that thread ticks and sets the timer."""
        self._timer = None
        if not self._run_if_idle(self._tick):
            self.mailbox.wake()
            if self._stall_timer is None:
                self._set_stall_timer()

    def _tick(self) -> None:
        self._ticks.advance(time.monotonic())

    def _set_stall_timer(self) -> None:
        loop = self.on_loop.loop
        self._stall_timer = loop.call_later(self._heartbeat_seconds, self._on_stall_timer)

    def _on_stall_timer(self) -> None:
        """Send a leader's heartbeats in place of the raft thread, while that is stalled."""
        self._stall_timer = None
        now = time.monotonic()
        if self.running and self.stalls.seconds(now) > 0:
            if heartbeats := self.stalls.heartbeats(now):
                self.member.send(heartbeats)
            if self.stalls.is_new_hang(now):
                self._hooks.on_hang(self.stalls.seconds(now))
            self._set_stall_timer()


def _raise(error: Exception) -> None:
    """Raise on the raft thread an error that happened on the event loop, which ends the thread."""
    raise error
