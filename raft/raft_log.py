"""`RaftLog`, the replicated log of one member, for callers and the transport on the event loop.

The thread "raft" owns the log's files, and shares the core with the event loop (`raft.engine`).
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from raft.aio.futures import shielded
from raft.core import CoreOptions, CoreStatus, ReadState, TooManyReads
from raft.core.links import LinkView
from raft.core.messages import (
    AppendResponse,
    Forward,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    Message,
    ReadIndexRequest,
    ReadIndexResponse,
)
from raft.core.ready import Ready, SnapshotOrder
from raft.engine import Adoption, RaftEngine
from raft.interface import (
    ConfChange,
    ConfChangeRefused,
    Index,
    LogError,
    LogStatus,
    MemberId,
    Membership,
    NoLeader,
    NotLeader,
    ProposalDropped,
    SnapshotMeta,
    StateMachine,
    Term,
    TooManyProposals,
)
from raft.loop_caller import LoopCaller, result_before
from raft.member import Member
from raft.options import Messenger, NodeHooks, NodeOptions
from raft.shortage import RETRY_SECONDS, cannot_open_now
from raft.snapshots import SnapshotSender
from raft.storage.format import FORMAT_VERSION
from raft.storage.log_storage import LogStorage
from raft.successor import SuccessorChoice
from raft.types import ChangeKind
from raft.waiters import Notifier

CHANGE_ANSWER_SECONDS: Final = 1.0
"""How long a forwarded change of members waits for the leader's refusal."""

CHANGE_POLL_SECONDS: Final = 0.02


class RaftLog:
    """A `ReplicatedLog`. It owns `storage` and closes it. A single member needs no `connect`."""

    def __init__(
        self,
        storage: LogStorage,
        *,
        cluster_id: int,
        member_id: int,
        options: NodeOptions | None = None,
        hooks: NodeHooks | None = None,
    ) -> None:
        self._storage = storage
        self._cluster_id = cluster_id
        self._member_id = MemberId(member_id)
        self._options = options or NodeOptions()
        self._hooks = hooks or NodeHooks()
        first, last = storage.first_index, storage.last_index
        self._status = LogStatus(member_id, 0, Term(0), first, last, Index(0), Membership())
        self._alone = False
        self._format_wanted = 0
        self.awaits_refill = storage.awaits_refill
        """See `LogStorage.awaits_refill`. Any thread."""
        self._changes: dict[int, asyncio.Future[None]] = {}
        self._leader_changed = Notifier()
        self._transport: Messenger | None = None
        self._outbox: deque[Sequence[Message]] = deque()
        self._snapshots: SnapshotSender | None = None
        self._offered: set[MemberId] = set()
        self._sharers: set[int] = set()
        self._lost_since_transfer: set[MemberId] = set()
        self._engine_or_none: RaftEngine | None = None

    @property
    def _engine(self) -> RaftEngine:
        assert self._engine_or_none is not None
        return self._engine_or_none

    @property
    def _on_loop(self) -> LoopCaller:
        return self._engine.on_loop

    @property
    def _runs(self) -> bool:
        return self._engine_or_none is not None and self._engine_or_none.running

    # -- the event loop

    def connect(self, transport: Messenger, snapshots: SnapshotSender) -> None:
        """Set the transport to the other members. Call it before `start`."""
        self._transport, self._snapshots = transport, snapshots

    async def start(self, machine: StateMachine) -> None:
        """See `ReplicatedLog.start`. Raises `LogError`."""
        limits = self._options
        core_options = CoreOptions(
            self._member_id,
            election_ticks=limits.election_ticks,
            heartbeat_ticks=limits.heartbeat_ticks,
            election_stretch_max=limits.election_stretch_max,
            cache_bytes_max=limits.cache_bytes_max,
            stuck_ticks=round(limits.stuck_seconds / limits.tick_seconds),
            repairs_rollback=True,
        )
        links = LinkView(getattr(self._transport, "link_times", None), limits.tick_seconds)
        try:
            member = Member(
                self._storage,
                machine,
                self,
                core_options,
                limits.retention,
                links=links,
                on_lost=self._hooks.on_lost,
            )
            self._engine_or_none = RaftEngine(
                member,
                self._storage,
                machine,
                LoopCaller(),
                identity=(self._cluster_id, self._member_id),
                options=limits,
                hooks=self._hooks,
            )
        except LogError:
            self._storage.abandon()
            raise
        if self._format_wanted:
            self.upgrade_storage(self._format_wanted)
        await self._engine.start()

    async def stop(self) -> None:
        """Make all proposed commands durable, hand them over and close the file."""
        if self._engine_or_none is None:
            self._storage.abandon()
            return
        await self._engine.stop()

    async def resign(self) -> None:
        """Transfer leadership to the most up-to-date voter: if possible a fast one that answers.

        So a graceful stop costs writers a transfer and no election. Returns when another member
        leads and this one has refused the commands forwarded to it meanwhile, which are proposed
        there then; when the transfer has failed; or at once if this member does not lead.
        """
        status = self._status
        others = status.membership.voters - {status.member_id}
        if not status.leads or not others:
            return
        try:
            await self._wait_for_transfer(await self._transfer_to_one_of(others))
        except NoLeader, ProposalDropped, TimeoutError:
            return
        await asyncio.sleep(self._options.heartbeat_ticks * self._options.tick_seconds)

    async def _transfer_to_one_of(self, voters: frozenset[MemberId]) -> MemberId:
        """The best voter gets a heartbeat interval to answer, and all half an election timeout."""
        limits, now = self._options, asyncio.get_running_loop().time
        heartbeat_seconds, began = limits.heartbeat_ticks * limits.tick_seconds, now()
        choice = SuccessorChoice({voter for voter in voters if self._is_fast(voter)})
        await self._ask(choice.call_roll if len(voters) > 1 else choice.take_best)
        while choice.chosen is None:
            await asyncio.sleep(heartbeat_seconds / 10)
            if (waited := now() - began) < heartbeat_seconds:
                await self._ask(choice.try_best)
            elif waited < limits.election_seconds / 2:
                await self._ask(choice.try_answering)
            else:
                await self._ask(choice.take_best)
        return choice.chosen

    def _is_fast(self, member: MemberId) -> bool:
        seconds = self._engine.stalls.followers.sustained_seconds(member, time.monotonic())
        return seconds < self._options.slow_leader_seconds

    def upgrade_storage(self, version: int = FORMAT_VERSION) -> None:
        """Have the storage use this format (`raft.storage.format`), which older binaries refuse.

        Call it before or after `start`, any number of times.
        """
        self._format_wanted = version
        if self._engine_or_none is not None:
            self._engine.mailbox.put(partial(self._upgrade, version))

    def save_commit(self) -> None:
        """Have the commit index made durable, for a state machine that commits rarely."""
        if self._runs:
            self._engine.mailbox.put(self._storage.save_commit)

    def propose(self, command: bytes) -> None:
        """See `ReplicatedLog.propose`. Raises `TooManyProposals`, `NoLeader`."""
        engine = self._engine_or_none
        if engine is None or not engine.running:
            raise NoLeader("the log is not running")
        if self._status.leader_id == 0:
            raise NoLeader("no leader is known")
        if engine.lags:
            raise TooManyProposals("too many proposals are waiting to be applied")
        if engine.waiting_bytes >= self._options.queue_bytes_max:
            raise TooManyProposals("too many proposals are waiting for the leader")
        if engine.mailbox.gather(command):
            engine.on_loop.loop.call_soon(engine.propose_gathered)

    async def propose_change(self, change: ConfChange) -> None:
        """Propose a change of members; see `ReplicatedLog.propose_change`.

        A leader refuses its own removal or demotion and hands over; its successor is asked then.
        """
        if change.leaving and change.leaving == self._status.leader_id and not self._alone:
            until = time.monotonic() + self._options.hold_seconds
            while time.monotonic() < until:
                with suppress(ProposalDropped):
                    return await self._propose_change(change)
                await asyncio.sleep(CHANGE_POLL_SECONDS)
        return await self._propose_change(change)

    async def _propose_change(self, change: ConfChange) -> None:
        sequence = 0
        refusal: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def offer(member: Member) -> None:
            nonlocal sequence
            sequence = member.propose_change(change)
            if sequence:
                self._changes[sequence] = refusal

        await self._ask(offer)
        if not sequence:
            return
        # The leader answers only a refusal. An accepted change shows in the membership.
        until = time.monotonic() + CHANGE_ANSWER_SECONDS
        try:
            while not _shows(self._status.membership, change) and time.monotonic() < until:
                await asyncio.wait([refusal], timeout=CHANGE_POLL_SECONDS)
                if refusal.done():
                    raise ConfChangeRefused("the leader rejected the membership change")
        finally:
            self._engine.mailbox.put(partial(self._forget_change, sequence))

    async def transfer_leadership(self, to: MemberId) -> None:
        """Transfer leadership. Raises `NoLeader`, `ProposalDropped`, TimeoutError.

        It times out after one election timeout, or later if the transfer waits for slow disks.
        """
        await self._ask(lambda member: member.core.transfer_leadership(to))
        await self._wait_for_transfer(to)

    async def _wait_for_transfer(self, to: MemberId) -> None:
        limits, term = self._options, self._status.term
        self._lost_since_transfer.discard(to)

        async def transferred() -> None:
            while self._status.leader_id != to:
                await self._leader_changed.wait()

        for _ in range(limits.election_stretch_max):
            with suppress(TimeoutError):
                return await asyncio.wait_for(transferred(), limits.election_seconds)
            if to in self._lost_since_transfer:  # it has stopped too, so it waits for no disk
                break
            if not self._engine.stalls.seconds(time.monotonic()):
                core = await self.core_status()
                is_electing = core.term > term and core.leader in (0, to)
                if core.transferee != to and not is_electing:
                    break
        raise TimeoutError

    def report_won(self, ballots: frozenset[int]) -> None:
        """See `raft.core.Node.report_won`. Call it after `start`."""
        self._engine.mailbox.put(lambda: self._engine.member.core.report_won(ballots))

    def concede(self, to: MemberId, reason: str) -> None:
        """See `raft.core.Node.concede`. Call it after `start`."""
        self._engine.mailbox.put(lambda: self._engine.member.core.concede(to, reason))

    def read_index(self) -> asyncio.Future[Index]:
        """See `ReplicatedLog.read_index`. The future raises `NoLeader`."""
        engine = self._engine_or_none
        future: asyncio.Future[Index] = asyncio.get_running_loop().create_future()
        if engine is None or not engine.running:
            future.set_exception(NoLeader("the log is not running"))
        elif (index := self.read_index_now()) is not None:
            future.set_result(index)
        else:
            engine.run_now_or_queue(partial(self._read, engine.reads.add(future)))
        return future

    def read_index_now(self) -> Index | None:
        """See `ReplicatedLog.read_index_now`."""
        # No other member can lead without the sole voter's vote, and that vote leaves only after
        # `_alone` and the leader in `_status` have changed.
        return self._status.commit_index if self._alone else None

    def offer_store(self, to: MemberId, index_min: Index) -> None:
        """As leader, send a member a snapshot of `index_min` or later, even if its log is complete.

        Does nothing while one is on its way to that member. Raises `NotLeader`.
        """
        if not self._status.leads or self._snapshots is None:
            raise NotLeader("this member is not the leader")
        if to not in self._offered:
            self._offered.add(to)
            self._snapshots.send(SnapshotOrder(to, self._status.term, index_min))

    def expect_shared_store(self, sender: int) -> None:
        """A member is asked for its store although it need not lead.

        Its snapshots no longer show that it leads, however late they arrive. Otherwise this member
        would follow it, and then refuse the true leader of that term.
        """
        self._sharers.add(sender)

    async def adopt_store(
        self, index_min: Index, *, accepted: tuple[SnapshotMeta, int] | None = None
    ) -> None:
        """Wait for a snapshot of `index_min` or later, and replace this member's store by it.

        The state machine must have applied exactly `index_min`, and must apply nothing meanwhile.
        Returns when the log names the new store, from which the state machine continues.
        `accepted` is such a snapshot with its generation, if the caller has obtained it itself.
        """
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        engine, adoption = self._engine, Adoption(index_min, done, accepted)

        def begin() -> None:
            engine.adoption = adoption

        def give_up(_: Member) -> None:
            engine.adoption = None

        engine.mailbox.put(begin)
        failure: BaseException | None = None
        try:
            await done
        except BaseException as error:
            failure = error
        if failure is not None:
            # The caller may let the state machine continue now, so no store may be installed later.
            with suppress(NoLeader):
                await shielded(self._ask(give_up))
            raise failure

    def applied(self, index: Index) -> None:
        """See `ReplicatedLog.applied`. Any thread."""
        engine = self._engine_or_none
        if engine is None:
            return
        member = engine.member
        if member.core.applied_index < member.conf_change_handed <= index:
            engine.mailbox.wake()

    async def core_status(self) -> CoreStatus:
        """Return the core's whole status. Raises `ProposalDropped` while the log does not run."""
        found: list[CoreStatus] = []
        await self._ask(lambda member: found.append(member.core.status()))
        return found[0]

    @property
    def late_heartbeats(self) -> int:
        """How often this member, as leader, sent heartbeats a whole interval late."""
        return 0 if self._engine_or_none is None else self._engine.late_heartbeats

    @property
    def stalled_seconds(self) -> float:
        """How long the raft thread has been at its current work, which is mostly a write."""
        engine = self._engine_or_none
        return 0.0 if engine is None else engine.stalls.seconds(time.monotonic())

    def status(self) -> LogStatus:
        """See `ReplicatedLog.status`. Any thread."""
        return self._status

    async def leader_known(self) -> None:
        """Wait until a leader is known."""
        while self._status.leader_id == 0 and self._runs:
            await self._leader_changed.wait()

    # -- called by the transport, on the event loop

    def received(self, messages: Sequence[Message]) -> None:
        """Messages have arrived from a peer."""
        engine = self._engine
        engine.stalls.followers.received(messages, time.monotonic())
        for message in messages:
            if not _is_quick(message):
                engine.mailbox.put(partial(engine.step, messages))
                return
        engine.receive_now_or_queue(messages)

    def unreachable(self, member: MemberId) -> None:
        """Messages to `member` were lost."""
        self._lost_since_transfer.add(member)
        self._engine.mailbox.put(lambda: self._engine.member.core.report_unreachable(member))

    def snapshot_ready(self, message: InstallSnapshot, generation: int) -> None:
        """A received snapshot is ready as this generation of the store."""

        def step() -> None:
            engine.member.accept(message.snapshot, generation)
            status = self._status
            # A follower that shares its store for an adoption does not claim to lead.
            if message.sender in self._sharers:
                leads = engine.member.core.following == (message.sender, message.term)
            else:
                leads = message.term != status.term or status.leader_id in (0, message.sender)
            if leads:
                engine.member.core.step(message)
            adoption = engine.adoption
            if adoption is not None and message.snapshot.index >= adoption.index_min:
                adoption.received = message.snapshot, generation

        engine = self._engine
        engine.mailbox.put(step)

    def snapshot_refused(self, reason: str) -> None:
        """A received snapshot cannot be used. If the log needs one, the leader sends it again."""
        if (adoption := self._engine.adoption) is not None:
            self._on_loop.fail(adoption.done, LogError(reason))

    def snapshot_is_due(self, order: SnapshotOrder) -> bool:
        """Does this member still lead in the term of the order?"""
        return self._status.leads and self._status.term == order.term

    def snapshot_may_resume(self, order: SnapshotOrder) -> bool:
        """Not after `offer_store`: the receiver's next process asks for a later index."""
        return self.snapshot_is_due(order) and order.to not in self._offered

    def is_voter(self, member: MemberId) -> bool:
        """See `SnapshotUser.is_voter`."""
        return member in self._status.membership.voters

    def snapshot_sent(self, order: SnapshotOrder, index: Index, reason: str) -> None:
        """An ordered snapshot's transfer has ended; `reason` is empty when it arrived."""

        def report() -> None:
            member = self._engine.member
            is_due = member.core.following == (self._member_id, order.term)
            if reason and is_due:
                member.release_log(order.to)
            else:  # a newer order may need the same entries
                member.release_log_when_caught_up(order.to)
            if is_due:
                member.core.report_snapshot(order.to, arrived=not reason)

        self._offered.discard(order.to)
        self._hooks.on_snapshot_sent(order.to, index, reason)
        self._engine.mailbox.put(report)

    # -- MemberCallbacks: called by the member, on the thread that uses the core

    def send(self, messages: Sequence[Message]) -> None:
        """Hand messages to the transport, after all that another thread has left for the loop.

        A leader drops a forward that a later one has overtaken, and a follower rejects an append.
        """
        if self._transport is not None:
            self._outbox.append(messages)
            self._on_loop.call(self._send_outbox, self._transport)

    def send_snapshot(self, order: SnapshotOrder) -> None:
        """Start to copy and send the store."""
        assert self._snapshots is not None
        self._on_loop.call(self._snapshots.send, order)

    def reads_ready(self, reads: Sequence[ReadState]) -> None:
        """Give the waiting reads their index."""
        self._on_loop.call(self._engine.reads.confirmed, reads)

    def reads_lost(self, contexts: Sequence[int]) -> None:
        """Fail the waiting reads: the leader was lost."""
        self._on_loop.call(self._engine.reads.lost, contexts)

    def forwards_refused(self, sequences: Sequence[int]) -> None:
        """Propose commands again that the leader refused or that were never sent."""
        for sequence in sequences:
            if (change := self._changes.get(sequence)) is not None:
                self._on_loop.resolve(change, None)
            self._engine.forward_refused(sequence)

    def status_changed(self, ready: Ready) -> None:
        """Publish the member's status before votes and acknowledgements leave."""
        for message in ready.conflicts:
            self._hooks.on_conflict(message)
        if ready.rollback:
            self.awaits_refill = True
            if (error := self._hooks.on_rollback(ready.rollback)) is not None:
                raise error
        if self.awaits_refill and not self._storage.awaits_refill:
            self.awaits_refill = False
            self._hooks.on_refilled()
        core = self._engine.member.core
        before, now = self._status, core.log_status(ready.leader)
        self._status = now
        voters = now.membership.voters
        self._alone = core.confirmed and len(voters) == 1 and self._member_id in voters
        if before.leader_id != now.leader_id or before.term != now.term:
            if before.leads and core.gave_way:
                self._hooks.on_gave_way()
            self._hooks.on_leader(now.leader_id, now.term)
            self._engine.leader_changed()
            self._on_loop.call(self._leader_changed.notify)

    # -- actions on the core

    def _upgrade(self, version: int) -> None:
        try:
            self._storage.upgrade(version)
        except LogError as error:
            if not cannot_open_now(error.__cause__):
                raise
            again = partial(self.upgrade_storage, version)
            self._on_loop.call(partial(self._on_loop.loop.call_later, RETRY_SECONDS, again))

    def _forget_change(self, sequence: int) -> None:
        self._changes.pop(sequence, None)

    def _read(self, context: int) -> None:
        try:
            self._engine.member.core.read_index(context)
        except NoLeader, TooManyReads:
            self.reads_lost([context])

    # -- between event loop and raft thread

    async def _ask(self, action: Callable[[Member], None]) -> None:
        """Run an action on the raft thread and wait for it. Raises its `ProposalDropped`."""
        if not self._runs:
            raise NoLeader("the log is not running")
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def act() -> None:
            try:
                action(self._engine.member)
            except ProposalDropped as refusal:
                self._on_loop.fail(done, refusal)
            else:
                self._on_loop.resolve(done, None)

        self._engine.mailbox.hand_over()  # what was proposed before goes first
        self._engine.mailbox.put(act)
        await result_before(self._engine.stopped, done)

    def _send_outbox(self, transport: Messenger) -> None:
        messages: list[Message] = []
        while self._outbox:
            messages.extend(self._outbox.popleft())
        if not messages:
            return
        self._engine.stalls.followers.sent(messages, time.monotonic())
        for message in transport.send(messages):
            if isinstance(message, Forward):
                self._engine.mailbox.put(partial(self.forwards_refused, [message.sequence]))


def _is_quick(message: Message) -> bool:
    """Is this a frequent message that can be answered or passed on before any write?"""
    return isinstance(
        message,
        (
            AppendResponse,
            Heartbeat,
            Forward,
            ReadIndexRequest,
            ReadIndexResponse,
            HeartbeatResponse,
        ),
    )


def _shows(membership: Membership, change: ConfChange) -> bool:
    """Has this change taken effect?"""
    match change.kind:
        case ChangeKind.PROMOTE | ChangeKind.ADD_VOTER:
            return change.member in membership.voters
        case ChangeKind.DEMOTE | ChangeKind.ADD_LEARNER:
            return change.member in membership.learners
        case ChangeKind.OPEN_BALLOT | ChangeKind.CLOSE_BALLOT:
            return (change.member in membership.ballots) == (change.kind is ChangeKind.OPEN_BALLOT)
        case _:
            return change.member not in membership.members
