"""Proposes commands to the log, and gives each request the outcome of its command.

A command that the log did not accept waits here for the next leader, or until the log has caught up
with a burst. An accepted command is proposed again only when the log reports it as lost. An unknown
outcome is etcd's timeout error and not a retry. Event loop.

The log has its own queue for commands that a leader refuses later (`raft.proposal_retries`). It
cannot replace this one, which drops the commands of clients that have disconnected or timed out.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from secrets import randbits
from typing import Final, Protocol

from google.protobuf.message import Message

from kvshim.base.errors import (
    ClusterHasNoLeader,
    CorruptCluster,
    DeadlineExceeded,
    RequestError,
    RequestTimedOut,
    RequestTimedOutByConnectionLost,
    RequestTimedOutByLeaderFailure,
    RequestTooLarge,
    ServerStopped,
    TooManyWrites,
)
from kvshim.base.rpc import Answer, AnswerListener, EncodedResponse, PendingReply
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.apply.commands import Command, decode_command
from raft import interface as raft

UNSENT_BYTES_DEFAULT: Final = 512 << 20
"""The limit of commands that wait for a leader, or for the log to take more."""

RETRY_SECONDS: Final = 0.05
"""The pause between attempts while a known leader accepts nothing, such as during a transfer."""

_TRANSIENT: Final = (raft.NoLeader, raft.NotLeader, raft.TransferInProgress, raft.TooManyProposals)
"""Refusals after which the log may accept the same command."""


class VersionGate(Protocol):
    """Delays commands that need a newer cluster version; `cluster.membership.cluster_version`."""

    closed: frozenset[str]
    """The kinds of command that must wait: none, once all members run the same version."""

    async def admit(self, command: Command) -> None:
        """Wait until the command may be proposed. Raises `RequestError`."""


class _CommandReply(PendingReply):
    """The answer to a command, until `deadline` (the loop's clock)."""

    __slots__ = ("_command_id", "_waiting", "deadline")

    def __init__(self, waiting: dict[int, _CommandReply], command_id: int, deadline: float) -> None:
        super().__init__()
        self._waiting = waiting
        self._command_id = command_id
        self.deadline = deadline
        waiting[command_id] = self

    def on_cancel(self) -> None:
        self._waiting.pop(self._command_id, None)


class _Barrier(AnswerListener):
    """Waits for a command without effect; earlier commands are answered before it, or never."""

    def __init__(self, proposer: Proposer, earlier_ids: list[int]) -> None:
        self._proposer = proposer
        self._earlier_ids = earlier_ids

    def on_answer(self, answer: Answer) -> None:
        if not isinstance(answer, ServerStopped):
            for command_id in self._earlier_ids:
                self._proposer.time_out(command_id)


class Proposer:
    """Proposes commands and gives each caller the response of apply.

    Without `leadership` no command waits for a leader. While apply `is_stuck`, all are refused.
    """

    def __init__(
        self,
        log: raft.ReplicatedLog,
        member_id: int,
        request_bytes_max: int,
        timeout_seconds: float,
        *,
        leadership: Leadership | None = None,
        gate: VersionGate | None = None,
        unsent_bytes_max: int = UNSENT_BYTES_DEFAULT,
        is_stuck: Callable[[], bool] | None = None,
    ) -> None:
        self._log = log
        self._gate = gate
        self._request_bytes_max = min(request_bytes_max, raft.ENTRY_BYTES_MAX)
        self._timeout_seconds = timeout_seconds
        self._leadership = leadership
        self.connected_since: Callable[[float], bool] = lambda _: True
        """Has this member been connected to its leader, or as leader to a majority, since a moment
        (the loop's clock)? The transport sets it."""
        self._is_stuck = is_stuck
        # Commands that the log did not accept, in order, and their total length.
        self._unsent: deque[tuple[int, bytes]] = deque()
        self._unsent_bytes = 0
        self._unsent_bytes_max = unsent_bytes_max
        self._retry_timer: asyncio.TimerHandle | None = None
        if leadership is not None:
            leadership.on_change(self._propose_unsent)
        # All requests have the same timeout, so their deadlines are in the order of arrival.
        self._waiting: dict[int, _CommandReply] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._next_id = _first_id(member_id)
        self._stopped = False
        self.failed_total = 0
        self.timed_out_at = float("-inf")
        """When a command last timed out although its leader was there (the loop's clock)."""

    @property
    def pending(self) -> int:
        """The number of requests that wait for their outcome."""
        return len(self._waiting)

    def awaits(self, command_id: int) -> bool:
        """Does a request wait for the outcome of this command? Any thread."""
        return command_id in self._waiting

    def new_id(self) -> int:
        """Return a positive 63-bit number that is unique in the cluster, for a lease's id."""
        return self._new_number() & (1 << 63) - 1

    @property
    def must_wait(self) -> bool:
        """Are there kinds of command that must wait for a newer cluster version?"""
        return self._gate is not None and bool(self._gate.closed)

    def begin(self, command: Command) -> PendingReply:
        """Replicate and apply `command`. Only while not `must_wait`. Raises `RequestError`."""
        if self._stopped:
            raise ServerStopped
        self._refuse_if_stuck()
        command.id = command_id = self._new_number()
        data = command.encode()
        if len(data) > self._request_bytes_max:
            raise RequestTooLarge
        reply = self._wait_for(command_id)
        try:
            self._propose_or_queue(command_id, data)
        except RequestError:
            reply.cancel()
            raise
        return reply

    async def propose[M: Message | EncodedResponse](self, command: Command, response: type[M]) -> M:
        """Replicate and apply `command`; returns its response or raises its `RequestError`."""
        if self._stopped:
            raise ServerStopped
        if self._gate is not None and self._gate.closed:
            await self._gate.admit(command)
        answer = await self.begin(command).wait()
        assert isinstance(answer, response)
        return answer

    async def propose_change[M: Message | EncodedResponse](
        self, change: Callable[[int], raft.ConfChange], response: type[M]
    ) -> M:
        """Propose a change of members and wait until it is applied.

        `change` makes the change for a command id. Raises `raft.ConfChangeRefused` with the rule
        that the change breaks, and `RequestError`.
        """
        if self._stopped:
            raise ServerStopped
        self._refuse_if_stuck()
        command_id = self._new_number()
        proposed = change(command_id)
        if len(proposed.context) > self._request_bytes_max:
            raise RequestTooLarge
        reply = self._wait_for(command_id)
        future = reply.future()
        try:
            term = self._term()
            while not await self._propose_conf_change(proposed) and not future.done():
                await asyncio.wait([future], timeout=RETRY_SECONDS)
                term = self._term()
            while not future.done() and self._term() == term:
                await asyncio.wait([future], timeout=RETRY_SECONDS)
            if not future.done():
                # Not proposed again: it was checked against members that may have failed since.
                self._time_out_at_barrier([command_id])
            answer = await future
        except raft.ConfChangeRefused:
            raise
        except raft.ProposalDropped as error:
            raise _refusal(error) from None
        finally:
            reply.cancel()
        assert isinstance(answer, response)
        return answer

    async def _propose_conf_change(self, change: raft.ConfChange) -> bool:
        """Propose a change to the log; False while no leader accepts it."""
        try:
            await self._log.propose_change(change)
        except raft.NoLeader, raft.NotLeader, raft.TransferInProgress:
            if self._leadership is None:
                raise ClusterHasNoLeader from None
            return False
        return True

    def _refuse_if_stuck(self) -> None:
        if self._is_stuck is not None and self._is_stuck():
            raise CorruptCluster

    def _term(self) -> int:
        return 0 if self._leadership is None else self._leadership.term

    def resolve(self, answers: Iterable[tuple[int, Answer]]) -> None:
        """Answer the requests of these commands; other members' commands have none here."""
        for command_id, answer in answers:
            reply = self._waiting.pop(command_id, None)
            if reply is not None:
                reply.resolve(answer)
        if self._unsent:
            self._propose_unsent()

    def propose_again(self, lost: Iterable[bytes]) -> None:
        """Propose commands that can no longer be committed, if their requests still wait."""
        for data in lost:
            command_id = decode_command(data).id
            if command_id in self._waiting:
                try:
                    self._propose_or_queue(command_id, data)
                except RequestError as refusal:
                    self._waiting.pop(command_id).resolve(refusal)

    def store_replaced(self) -> None:
        """Soon fail the requests whose commands the new store may hold: those get no answer."""
        unsent = {command_id for command_id, _ in self._unsent}
        sent = [command_id for command_id in self._waiting if command_id not in unsent]
        if sent:
            self._time_out_at_barrier(sent)

    def time_out(self, command_id: int) -> None:
        """Tell a request that its outcome is unknown, if it still waits."""
        reply = self._waiting.pop(command_id, None)
        if reply is not None:
            self.failed_total += 1
            reply.resolve(self._timeout_error(reply.deadline - self._timeout_seconds))

    def _time_out_at_barrier(self, command_ids: list[int]) -> None:
        """Fail those of these requests that still wait when a later command has been applied."""
        no_effect = Command("alarm", rpc_pb2.AlarmRequest(action=rpc_pb2.AlarmRequest.GET))
        try:
            self.begin(no_effect).then(_Barrier(self, command_ids))
        except RequestError:
            return  # the requests end at their deadlines

    def stop(self) -> None:
        """Refuse new requests and fail the waiting ones, whose outcome is unknown."""
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()
        if self._retry_timer is not None:
            self._retry_timer.cancel()
        self._unsent.clear()
        for reply in list(self._waiting.values()):
            reply.resolve(ServerStopped())
        self._waiting.clear()

    def _wait_for(self, command_id: int) -> _CommandReply:
        """The reply of a new request.

        All requests share one timer: a timer for each would cost more than the rest of `begin`.
        """
        loop = self._loop
        if loop is None:  # asked for once: each time takes a system call
            loop = self._loop = asyncio.get_running_loop()
        if self._timer is None:
            self._timer = loop.call_later(self._timeout_seconds, self._expire)
        return _CommandReply(self._waiting, command_id, loop.time() + self._timeout_seconds)

    def _new_number(self) -> int:
        self._next_id += 1
        return self._next_id

    def _expire(self) -> None:
        """Fail the requests whose time is over, and set the timer for the next one."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        self._timer = None
        unsent = {command_id for command_id, _ in self._unsent}
        for command_id, reply in list(self._waiting.items()):
            if reply.deadline > now:
                self._timer = loop.call_at(reply.deadline, self._expire)
                break
            if self._waiting.pop(command_id, None) is None:
                continue  # ended by the answer to another one
            self.failed_total += 1
            began = reply.deadline - self._timeout_seconds
            error = DeadlineExceeded() if command_id in unsent else self._timeout_error(began)
            if isinstance(error, RequestTimedOut):
                self.timed_out_at = now
            reply.resolve(error)
        while self._unsent and self._unsent[0][0] not in self._waiting:
            self._drop_first_unsent()

    def _timeout_error(self, began: float) -> RequestError:
        """Choose the error as etcd does (`server/etcdserver/util.go`, parseProposeCtxErr)."""
        leadership = self._leadership
        if leadership is not None and leadership.failed_over_during(began):
            return RequestTimedOutByLeaderFailure()
        if leadership is not None and leadership.has_leader and not self.connected_since(began):
            return RequestTimedOutByConnectionLost()
        return RequestTimedOut()

    def _propose_or_queue(self, command_id: int, data: bytes) -> None:
        """Propose a command, or queue it if the log does not accept it yet."""
        try:
            self._log.propose(data)
        except raft.ProposalDropped as error:
            if self._leadership is None or not isinstance(error, _TRANSIENT):
                self.failed_total += 1
                raise _refusal(error) from None
            self._queue_unsent(command_id, data)

    def _queue_unsent(self, command_id: int, data: bytes) -> None:
        if self._unsent_bytes + len(data) > self._unsent_bytes_max:
            self.failed_total += 1
            raise TooManyWrites
        self._unsent.append((command_id, data))
        self._unsent_bytes += len(data)
        self._schedule_retry()

    def _propose_unsent(self) -> None:
        """Propose the queued commands, in order, until the log accepts no more."""
        leadership = self._leadership
        if leadership is None or not leadership.has_leader or self._stopped:
            return
        while self._unsent:
            command_id, data = self._unsent[0]
            if command_id in self._waiting:
                try:
                    self._log.propose(data)
                except raft.ProposalDropped as error:
                    if isinstance(error, _TRANSIENT):
                        self._schedule_retry()
                        return
                    self.failed_total += 1
                    self._waiting.pop(command_id).resolve(_refusal(error))
            self._drop_first_unsent()

    def _schedule_retry(self) -> None:
        """Retry soon if a leader is known; a change of leader always causes a retry."""
        if self._retry_timer is not None:
            return
        loop = asyncio.get_running_loop()

        def offer() -> None:
            self._retry_timer = None
            self._propose_unsent()

        if self._leadership is not None and self._leadership.has_leader:
            self._retry_timer = loop.call_later(RETRY_SECONDS, offer)

    def _drop_first_unsent(self) -> None:
        self._unsent_bytes -= len(self._unsent.popleft()[1])


def _refusal(error: raft.ProposalDropped) -> RequestError:
    if isinstance(error, raft.TooManyProposals):
        return TooManyWrites()
    return ClusterHasNoLeader() if isinstance(error, _TRANSIENT) else ServerStopped()


def _first_id(member_id: int) -> int:
    """Return an id that is unique over restarts.

    It has two bytes of the member's id, and counts from a random number. etcd's start time would
    repeat on a machine that boots without a clock.
    """
    return (member_id & 0xFFFF) << 48 | randbits(47)
