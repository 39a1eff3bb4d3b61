"""`PostgresLog`, a front end's handle on the log in PostgreSQL, for callers on the event loop.

Its threads are "pglog", which reads and writes the log (`pglog.engine`), "pglog-monitor", which
sends heartbeats and replaces a dead writer (`pglog.monitor`), "pglog-read"
(`pglog.read_confirmer`), "pglog-snapshot" (`pglog.snapshotter`) and "pglog-promotion"
(`pglog.promotion_watcher`).
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from pglog.batch import split
from pglog.broadcaster import Broadcaster
from pglog.database import Database
from pglog.engine import PostgresEngine
from pglog.entries import EntryPosition
from pglog.fitness import WriterFitness
from pglog.forwarder import Forwarder
from pglog.identity import REPLACED, WalTimeline
from pglog.leader_record import LeaderRecord
from pglog.monitor import Monitor, MonitorObserver
from pglog.observer import EngineObserver
from pglog.options import DatabaseNotes, FrontEnd, FrontEndCalls, PostgresHooks, PostgresOptions
from pglog.promotion_watcher import PromotionWatcher
from pglog.proposals import ForwardedCommand
from pglog.read_confirmer import ReadConfirmer
from pglog.snapshotter import Snapshotter
from pglog.wire import (
    ENTRIES,
    INDEX,
    LEAD,
    PROPOSE,
    TIMELINE,
    CommittedEntries,
    Malformed,
    decode_record,
    decode_timeline,
    encode_record,
)
from raft.interface import (
    ConfChange,
    ConfChangeRefused,
    Entry,
    Index,
    LogError,
    LogStatus,
    MemberId,
    Membership,
    NoLeader,
    NotLeader,
    ProposalDropped,
    StateMachine,
    Term,
    TooManyProposals,
    TransferInProgress,
)
from raft.loop_caller import LoopCaller, result_before
from raft.options import NodeHooks
from raft.transport.options import CallRefused

TRANSFER_SECONDS: Final = 2.0
VERIFIED_POLL_SECONDS: Final = 0.002
LIMIT_SECONDS: Final = 0.5
"""How often the time limits of statements are enforced."""

SENT_SECONDS: Final = 0.03
"""How long to wait for the writer's committed entries before reading them from the database."""

MEMBER_CHANGE_REFUSED: Final = (
    "members of a log in PostgreSQL cannot be changed by hand: start or stop a front end instead"
)


Handler = Callable[[bytes], Awaitable[bytes]]


class PostgresLog(EngineObserver, MonitorObserver):
    """A `raft.interface.ReplicatedLog`.

    `last_term` returns the term of the entry `machine.applied_index()`, at the start. `directory`
    is for snapshot files, and must be in the file system of the state machine's files.
    """

    def __init__(
        self,
        database: Database,
        *,
        member_id: int,
        info: bytes,
        directory: Path,
        last_term: Callable[[], int],
        options: PostgresOptions | None = None,
        hooks: NodeHooks | None = None,
        postgres_hooks: PostgresHooks | None = None,
        fitness: WriterFitness | None = None,
    ) -> None:
        self._database = database
        self._me = FrontEnd(member_id, info)
        self._directory = directory
        self._last_term = last_term
        self._options = options or PostgresOptions()
        self._hooks = postgres_hooks or PostgresHooks()
        self.front_ends: tuple[FrontEnd, ...] = ()
        """The live front ends, including this one."""
        self._newest_live: tuple[FrontEnd, ...] = ()
        self._is_live_posted = False
        self._fitness = fitness or WriterFitness()
        self._membership = Membership()
        self._failures = dict.fromkeys(("watch", "log", "read"), "")
        """By thread. The monitor comes first, since it looks for causes."""
        self._notes = DatabaseNotes()
        self._failure = ""
        self._hook_fails = False
        self._on_loop: LoopCaller
        self._calls: FrontEndCalls
        self._broadcaster: Broadcaster
        self._forwarder: Forwarder
        self._monitor: Monitor
        self._snapshotter: Snapshotter
        self._over: asyncio.Future[None] | None = None
        self._applied_epoch = Term(0)
        self._timer: asyncio.TimerHandle | None = None
        self._timeline_calls: set[asyncio.Task[None]] = set()
        self._promotion_watcher = PromotionWatcher(database, self._options.probe_seconds)
        self._read_confirmer = ReadConfirmer(
            database,
            self._options.statement_seconds,
            partial(self._note_failure, "read"),
            lambda: self._engine.leadership[0] != member_id,
        )
        self._engine = PostgresEngine(
            database,
            member_id,
            directory,
            options=self._options,
            node_hooks=hooks or NodeHooks(),
            hooks=self._hooks,
            observer=self,
        )
        self.handlers: Mapping[str, Handler] = {
            ENTRIES: self._take_entries,
            PROPOSE: self._take_proposals,
            LEAD: self._accept_lead,
            TIMELINE: self._take_timeline,
        }
        """The methods that other front ends call. A handler refuses with `CallRefused`."""

    # -- raft.interface.ReplicatedLog

    def connect(self, calls: FrontEndCalls) -> None:
        """Set the transport to the other front ends. Call it before `start`."""
        self._calls = calls

    async def start(self, machine: StateMachine) -> None:
        """Reconcile the state machine with the log, start heartbeats, and follow or lead.

        Does not wait for a leader. Raises `LogError`.
        """
        loop = asyncio.get_running_loop()
        self._on_loop = LoopCaller()
        self._over = loop.create_future()
        self._broadcaster = Broadcaster(self._calls)
        self._forwarder = Forwarder(
            self._calls,
            self._me.id,
            self._verified_leadership,
            self._propose_here,
            hold_seconds=self._options.hold_seconds,
            bytes_max=self._options.queue_bytes_max,
        )
        self._snapshotter = Snapshotter(
            self._database,
            self._engine,
            machine,
            self._directory,
            rest_seconds=self._options.snapshot_rest_seconds,
            report=partial(self._on_loop.call, self._hooks.on_snapshot),
        )
        self._monitor = Monitor(
            self._database, self._engine, self._me, self._options, self, fitness=self._fitness
        )
        self._database.timelines.on_change(partial(self._on_loop.call, self._broadcast_timeline))
        started: asyncio.Future[None] = loop.create_future()

        def on_started(refusal: str) -> None:
            if refusal:
                error = LogError(f"the log in PostgreSQL cannot be used: {refusal}")
                self._on_loop.fail(started, error)
            else:
                self._on_loop.resolve(started, None)

        over = partial(self._on_loop.resolve, self._over, None)
        self._engine.start(machine, Term(self._last_term()), on_started, over)
        await started
        self._monitor.start()
        self._promotion_watcher.start()
        self._limit_statements()

    def _limit_statements(self) -> None:
        self._engine.connection.end_late()
        self._read_confirmer.connection.end_late()
        self._timer = self._on_loop.loop.call_later(LIMIT_SECONDS, self._limit_statements)

    async def stop(self) -> None:
        """Transfer leadership, commit the waiting commands and end."""
        if self._over is None:
            return
        await self.resign()
        self._engine.mailbox.put(self._engine.close)
        await asyncio.shield(self._over)
        if self._timer is not None:
            self._timer.cancel()
        for task in self._timeline_calls:
            task.cancel()
        self._promotion_watcher.stop()
        self._forwarder.stop()
        self._broadcaster.stop()
        await asyncio.to_thread(self._monitor.stop)
        await asyncio.to_thread(self._snapshotter.stop)
        await asyncio.to_thread(self._read_confirmer.stop)

    async def resign(self) -> None:
        """Transfer leadership to the front end that has most of the log, if this one leads.

        Returns when that one leads, or when none can take over. Stalled ones come last.
        """
        if self._engine.writes and (matches := self._broadcaster.matches):
            stalled = {each.id for each in self.front_ends if self._fitness.is_stalled(each)}
            *_, best = max((to not in stalled, index, to) for to, index in matches)
            with suppress(ProposalDropped, TimeoutError):
                await self.transfer_leadership(best)

    def request_snapshot(self) -> None:
        """If this front end is the writer, take a snapshot although none may be due."""
        if self._engine.writes:
            self._engine.mailbox.put(self.snapshot_due)

    def propose(self, command: bytes) -> None:
        """Queue a command, or send it to the writer. Raises `ProposalDropped`."""
        if self._engine.writes:
            self._propose_here(command)
        elif not self._engine.running or not self._forwarder.reaches_leader:
            raise NoLeader("no writer is available")
        elif self._engine.leadership[0] == self._me.id:
            raise TransferInProgress(
                "PostgreSQL is unavailable, or a leadership transfer is in progress"
            )
        else:
            self._forwarder.add(command)

    async def propose_change(self, change: ConfChange) -> None:
        """Raises `ConfChangeRefused`."""
        raise ConfChangeRefused(MEMBER_CHANGE_REFUSED)

    async def transfer_leadership(self, to: MemberId) -> None:
        """Let another front end lead. Raises `ProposalDropped`, TimeoutError."""
        if to == self._me.id and self._engine.writes:
            return
        if to not in {front_end.id for front_end in self.front_ends}:
            raise ProposalDropped(f"front end {to:x} is not running")
        record = await self._begin_hand_over()
        try:
            async with asyncio.timeout(TRANSFER_SECONDS):
                await self._calls.call(to, LEAD, encode_record(record), TRANSFER_SECONDS)
        except CallRefused as refusal:
            raise ProposalDropped(
                f"front end {to:x} refused the leadership transfer: {refusal}"
            ) from None
        except TimeoutError:
            raise
        except (OSError, LogError) as error:
            raise ProposalDropped(f"cannot reach front end {to:x}: {error}") from None
        finally:
            self._engine.mailbox.put(self._engine.end_hand_over)
        async with asyncio.timeout(TRANSFER_SECONDS):
            while self._engine.leadership[0] == self._me.id:  # noqa: ASYNC110 - a thread sees it
                await asyncio.sleep(0.002)

    async def read_index(self) -> Index:
        """Return an index confirmed by a commit that began after this call. Raises `NoLeader`."""
        if not self._engine.running:
            raise NoLeader("the log is not running")
        try:
            async with asyncio.timeout(self._options.read_seconds_max):
                return await self._confirmed_index()
        except TimeoutError:
            raise NoLeader("no writer confirmed the read") from None

    def read_index_now(self) -> Index | None:
        """Return None: only a commit shows whether this front end still leads."""
        return None

    def applied(self, index: Index) -> None:
        """Do nothing: this log reads the applied index from the state machine."""

    def status(self) -> LogStatus:
        """Return the current view. Any thread. A dead writer stays the leader until a take-over."""
        engine = self._engine
        leader, epoch = engine.leadership
        matches = self._broadcaster.matches if engine.writes else ()
        last = engine.commit_index
        first = engine.first_index
        return LogStatus(
            self._me.id, leader, Term(epoch), first, last, last, self._membership, matches
        )

    # -- front ends

    async def announce(self, info: bytes) -> None:
        """Change this front end's `info` for the others; before `start`, set the first one."""
        self._me = FrontEnd(self._me.id, info)
        if self._over is not None:
            self._monitor.me = self._me
            self._monitor.beat_now()

    async def find(self, member_id: int) -> FrontEnd | None:
        """Return a front end, also one that has just started. Raises `LogError`."""
        for front_end in self.front_ends:
            if front_end.id == member_id:
                return front_end
        rows = await self._database.front_ends()
        return next((row for row in rows if row.id == member_id), None)

    # -- called by other front ends

    async def _take_entries(self, payload: bytes) -> bytes:
        committed = _checked(CommittedEntries.decode, payload)
        self._engine.offer(partial(self._engine.receive, committed))
        return INDEX.pack(self._engine.commit_index)

    async def _take_proposals(self, payload: bytes) -> bytes:
        if len(payload) < INDEX.size:
            raise CallRefused("malformed", "the request has no epoch")
        epoch = INDEX.unpack_from(payload)[0]
        is_check = len(payload) == INDEX.size
        if self._failure and (is_check or not self._engine.writes):
            raise CallRefused(
                "no-database", f"the front end cannot use PostgreSQL: {self._failure}"
            )
        if not self._engine.writes or epoch != self._engine.leadership[1]:
            raise CallRefused("not-leading", "this front end is not the writer in that epoch")
        taken = 0
        for command in split(payload[INDEX.size :]):
            try:
                self._propose_here(ForwardedCommand.of(command, epoch))
            except TooManyProposals:
                break
            taken += 1
        return INDEX.pack(taken)

    async def _accept_lead(self, payload: bytes) -> bytes:
        record = _checked(decode_record, payload)
        leads: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        done = partial(self._on_loop.resolve, leads)
        self._engine.mailbox.put(partial(self._engine.order_take_over, record, done))
        if not await leads:
            raise CallRefused("not-leading", "this front end could not become the writer")
        return b""

    async def _take_timeline(self, payload: bytes) -> bytes:
        await asyncio.to_thread(self._database.timelines.see, _checked(decode_timeline, payload))
        return b""

    # -- EngineObserver: called on the log's thread

    def leader_changed(self) -> None:
        self._on_loop.call(self._forwarder.leader_changed)
        if not self._engine.writes:
            self._on_loop.call(self._hooks.on_snapshot, "")  # another front end makes them

    def committed(self, committed: CommittedEntries) -> None:
        if len(self.front_ends) > 1:
            self._on_loop.call(self._broadcaster.committed, committed)

    def applying(self, entries: Sequence[Entry]) -> None:
        self._forwarder.applied(entries)
        epoch = entries[-1].term
        if epoch != self._applied_epoch:
            self._applied_epoch = epoch
            self._on_loop.call(self._forwarder.epoch_applied, epoch)

    def skipping(self) -> None:
        self._forwarder.forget()

    def give_back(self, commands: list[bytes]) -> None:
        self._on_loop.call(self._forwarder.give_back, commands)

    def database(self, failure: str) -> None:
        self._note_failure("log", failure)

    def history_lost(self, message: str) -> None:
        self._on_loop.call(self._hooks.on_history_lost, message)

    def snapshot_due(self) -> None:
        self._snapshotter.begin()

    # -- MonitorObserver: called on the monitor's thread

    def live(self, front_ends: tuple[FrontEnd, ...]) -> None:
        self._newest_live = front_ends
        if front_ends != self.front_ends and not self._is_live_posted:  # the loop may be blocked
            self._is_live_posted = True
            self._on_loop.call(self._take_front_ends)

    def checked(self, failure: str) -> None:
        self._note_failure("watch", failure)

    def connected(self, address: str, timeline: WalTimeline) -> None:
        self._on_loop.call(self._hooks.on_server, address, timeline)

    def noted(self, notes: DatabaseNotes) -> None:
        if notes != self._notes:
            self._notes = notes
            self._on_loop.call(self._hooks.on_notes, notes)

    def commits_stall(self) -> bool:
        fails = bool(self._failures["log"] or self._failures["read"])
        return fails or self._engine.connection.hangs() or self._read_confirmer.connection.hangs()

    # -- the event loop again

    def _verified_leadership(self) -> tuple[int, int]:
        """Report no leader while it might reuse revisions that were served here."""
        leader, epoch = self._engine.leadership
        is_verified = leader == self._me.id or self._engine.verified_epoch == epoch
        return leader if is_verified else 0, epoch

    def _propose_here(self, command: bytes) -> None:
        if self._engine.lags:
            raise TooManyProposals("too many proposals are waiting to be applied")
        self._engine.mailbox.propose(command)

    async def _confirmed_index(self) -> Index:
        """Wait for a commit, which all waiting reads share. Raises `NoLeader`."""
        if self._engine.leadership[0] != self._me.id:
            return await self._ask_database()
        future: asyncio.Future[Index | None] = asyncio.get_running_loop().create_future()
        done = partial(self._on_loop.resolve, future)
        self._engine.mailbox.put(partial(self._engine.ask_read, done))
        index = await future
        if index is None:
            raise NoLeader("another front end is the writer")
        return index

    async def _ask_database(self) -> Index:
        """Raises `NoLeader`."""
        future: asyncio.Future[EntryPosition | None] = asyncio.get_running_loop().create_future()
        applied_before = self._engine.commit_index
        self._read_confirmer.ask(partial(self._on_loop.resolve, future))
        position = await future
        if position is None:
            raise NoLeader("PostgreSQL did not confirm the read")
        if position.index < applied_before:
            self._engine.mailbox.put(self._engine.verify_again)
            raise NoLeader("PostgreSQL has lost entries")
        # Entries applied here may have been lost by the database, and may go further than the log.
        while self._engine.verified_epoch < position.term:
            if not self._engine.running:
                raise NoLeader("the log is not running")
            await asyncio.sleep(VERIFIED_POLL_SECONDS)
        if self._engine.commit_index < position.index:
            self._on_loop.loop.call_later(SENT_SECONDS, self._fetch, position)
        # A loss may have been announced after PostgreSQL answered: the read must see that too.
        return max(position.index, self._engine.commit_index)

    def _fetch(self, position: EntryPosition) -> None:
        """Read the entries up to `position` from the database if the writer has not sent them."""
        if self._engine.commit_index < position.index:
            self._engine.offer(partial(self._engine.confirmed, position))

    def _broadcast_timeline(self, timeline: WalTimeline) -> None:
        """Tell the other front ends of a timeline, in case their addresses lead to an older one."""

        async def send(to: MemberId) -> None:
            with suppress(OSError, CallRefused, LogError):  # the writer's batches name it too
                await self._calls.call(to, TIMELINE, str(timeline).encode(), TRANSFER_SECONDS)

        for front_end in self.front_ends:
            if front_end.id != self._me.id and timeline.number != REPLACED and self._engine.running:
                task = asyncio.create_task(send(MemberId(front_end.id)))
                self._timeline_calls.add(task)
                task.add_done_callback(self._timeline_calls.discard)

    async def _begin_hand_over(self) -> LeaderRecord:
        future: asyncio.Future[LeaderRecord | None] = asyncio.get_running_loop().create_future()
        done = partial(self._on_loop.resolve, future)
        self._engine.mailbox.put(partial(self._engine.begin_hand_over, done))
        assert self._over is not None
        record = await result_before(self._over, future)
        if record is None:
            raise NotLeader("this front end is not the writer")
        return record

    def _take_front_ends(self) -> None:
        self._is_live_posted = False
        live = self._newest_live
        self._membership = Membership.of(front_end.id for front_end in live)
        self._broadcaster.set_members(row.id for row in live if row.id != self._me.id)
        try:
            self._hooks.on_front_ends(live)
        except OSError:  # the next heartbeat tries again
            if self._hook_fails:
                return
            self._hook_fails = True
            raise
        self._hook_fails = False
        self.front_ends = live

    def _note_failure(self, source: str, failure: str) -> None:
        """Note why one of the threads cannot use the database; called on that thread."""
        if self._failures[source] != failure:
            self._failures[source] = failure
            self._on_loop.call(self._report_failure)

    def _report_failure(self) -> None:
        failure = next(filter(None, self._failures.values()), "")
        if failure != self._failure:
            self._failure = failure
            self._hooks.on_database(failure)


def _checked[T](decode: Callable[[bytes], T], payload: bytes) -> T:
    try:
        return decode(payload)
    except Malformed:
        raise CallRefused("malformed", "malformed request") from None
