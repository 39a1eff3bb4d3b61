"""Sends a follower's commands to the writer, each of which is appended at most once. Event loop.

Each command is tagged with an epoch, and a writer appends it in that epoch or not at all. The
outcome is therefore known once an entry of a later epoch is applied here: a command that has not
been applied by then never will be, and is resent. When a writer dies, clients wait a few seconds,
but no command is lost.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from pglog.batch import joined
from pglog.options import FrontEndCalls
from pglog.wire import INDEX, PAYLOAD_BYTES_MAX, PROPOSE
from raft.backoff import Backoff
from raft.interface import Entry, LogError, MemberId, ProposalDropped, TooManyProposals
from raft.transport.options import CallRefused

CALL_SECONDS: Final = 2.0
RETRY_SECONDS: Final = 0.01
RETRY_SECONDS_MAX: Final = 0.1
"""The maximum delay between retries, for example during a leadership transfer."""

MAY_HAVE_BEEN_TAKEN: Final = ("timeout", "failed")

_LENGTH_BYTES: Final = 4


class Forwarder:
    """Queues commands and sends them; a command waits for at most `hold_seconds`.

    `leadership` returns the leader's id, 0 for none, and its epoch.
    """

    def __init__(
        self,
        calls: FrontEndCalls,
        own_id: int,
        leadership: Callable[[], tuple[int, int]],
        propose_here: Callable[[bytes], None],
        *,
        hold_seconds: float,
        bytes_max: int,
    ) -> None:
        """Once this front end leads, it uses `propose_here`, which raises `ProposalDropped`."""
        self._calls = calls
        self._own_id = own_id
        self._leadership = leadership
        self._propose_here = propose_here
        self._hold_seconds = hold_seconds
        self._bytes_max = bytes_max
        self._queue: deque[tuple[float, bytes]] = deque()
        self._queue_bytes = 0
        # Commands sent and not applied yet, with their arrival time and the epoch of the call.
        self._sent: dict[bytes, tuple[float, int]] = {}
        self._in_flight: list[bytes] = []
        self._applied_epoch = 0
        self._forget_at = 0.0
        self._reached = 0
        self._task: asyncio.Task[None] | None = None

    @property
    def reaches_leader(self) -> bool:
        """Has the current leader answered, and has no call to it failed since?"""
        return self._reached == self._leadership()[0] != 0

    def add(self, command: bytes) -> None:
        """Queue a command. Raises `TooManyProposals`."""
        if self._queue_bytes > self._bytes_max:
            raise TooManyProposals("too many proposals are waiting for the writer")
        self._enqueue([command])

    def give_back(self, commands: list[bytes]) -> None:
        """Queue commands that this front end accepted as leader and did not append."""
        self._enqueue(commands)

    def leader_changed(self) -> None:
        """Find out whether the new writer can be reached."""
        self._start()

    def stop(self) -> None:
        """Stop sending."""
        if self._task is not None:
            self._task.cancel()

    def applied(self, entries: Sequence[Entry]) -> None:
        """Forget the commands of these entries, which are in the log. The log's thread."""
        if self._sent:
            for entry in entries:
                self._sent.pop(entry.data, None)

    def forget(self) -> None:
        """Forget all sent commands: a snapshot may include them. The log's thread."""
        self._sent.clear()

    def epoch_applied(self, epoch: int) -> None:
        """An entry of this epoch was applied, and so were all entries of earlier epochs."""
        self._applied_epoch = epoch
        self._send_again()

    def _send_again(self) -> None:
        in_flight = set(self._in_flight)
        for command, (came_at, epoch) in self._sent.copy().items():
            over = epoch < self._applied_epoch and command not in in_flight
            if over and self._sent.pop(command, None) is not None:
                self._enqueue([command], came_at)

    def _enqueue(self, commands: list[bytes], came_at: float | None = None) -> None:
        came_at = asyncio.get_running_loop().time() if came_at is None else came_at
        self._queue.extend((came_at, command) for command in commands)
        self._queue_bytes += sum(map(len, commands))
        self._start()

    def _start(self) -> None:
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        backoff = Backoff(RETRY_SECONDS, RETRY_SECONDS_MAX)
        while self._queue or not self.reaches_leader:
            self._drop_late()
            leader, epoch = self._leadership()
            if not leader and not self._queue:
                return
            if leader == self._own_id:
                self._reached = leader
                if self._propose_all_here():
                    return
            elif leader and await self._send(leader, epoch):
                backoff.succeed()
                continue
            await asyncio.sleep(backoff.next_pause())

    def _propose_all_here(self) -> bool:
        while self._queue:
            try:
                self._propose_here(self._queue[0][1])
            except ProposalDropped:
                return False
            self._drop(1)
        return True

    async def _send(self, leader: int, epoch: int) -> bool:
        """Send the first commands to the leader; False if it did not accept all of them.

        A leader that has not answered yet gets an empty call first.
        """
        commands = self._in_flight = self._first(epoch) if self._reached == leader else []
        if self._reached == leader and not commands:
            return False
        payload = INDEX.pack(epoch) + joined(commands)
        taken = len(commands)
        try:
            answer = await self._calls.call(MemberId(leader), PROPOSE, payload, CALL_SECONDS)
            self._reached = leader
            (taken,) = INDEX.unpack(answer)
        except CallRefused as refusal:
            if refusal.code not in MAY_HAVE_BEEN_TAKEN:
                taken = 0
            return False
        except OSError, LogError:
            self._reached = 0
            return False
        finally:
            self._in_flight = []
            for command in commands[taken:]:
                self._sent.pop(command, None)
            self._drop(taken)
            if epoch < self._applied_epoch:
                self._send_again()
        return bool(taken == len(commands))

    def _first(self, epoch: int) -> list[bytes]:
        """Return as many commands as fit into one call, at least one, and record them as sent."""
        commands: list[bytes] = []
        size = 0
        for came_at, command in self._queue:
            size += len(command) + _LENGTH_BYTES
            if commands and size > PAYLOAD_BYTES_MAX:
                break
            if command in self._sent:
                break  # two equal commands can only be told apart if one is applied first
            self._sent[command] = came_at, epoch
            commands.append(command)
        return commands

    def _drop(self, count: int) -> None:
        for _ in range(count):
            self._queue_bytes -= len(self._queue.popleft()[1])

    def _drop_late(self) -> None:
        """Drop commands whose clients have timed out."""
        now = asyncio.get_running_loop().time()
        oldest = now - self._hold_seconds
        while self._queue and self._queue[0][0] < oldest:
            self._drop(1)
        if now > self._forget_at:
            self._forget_at = now + self._hold_seconds
            for command, (came_at, _) in self._sent.copy().items():
                if came_at < oldest:
                    self._sent.pop(command, None)
