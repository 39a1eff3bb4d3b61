"""How much silence the links to other members explain.

On a thin link, heartbeats and pings wait in the same queues as a large transfer, and are lost with
it. Whoever is about to time out asks here first, so a good link costs nothing. Only open
connections count. The event loop adds them, and any thread may ask. Times are seconds.

docs/design/log.md has the reasons.
"""

import asyncio
import time
from contextlib import suppress
from math import inf
from typing import Final

from raft.transport.connection import DELAY_FACTOR, STALL_SECONDS, FrameConnection
from raft.transport.frames import Frame
from raft.transport.tcp_state import TcpState, tcp_state, unacknowledged_bytes
from raft.types import MemberId

SLOW_SECONDS: Final = 3.0
"""A link on which one frame takes this long is reported as slow."""

CONNECTION_SECONDS_MAX: Final = 30.0
"""How long one connection may be starved by the transfers on others."""

THIN_BYTES_PER_SECOND: Final = 32_000
UNMEASURED_SECONDS_MAX: Final = 1.9
"""Nothing is measured before the first answer to a burst. Until then the link may be a thin one."""

_SLOW_FRAME_SECONDS: Final = 0.2
_THIN_WINDOW_BYTES_PER_SECOND: Final = 48_000
"""TCP overshoots a thin link's rate by the packets that it loses."""

_BACKLOG_BYTES_MIN: Final = 8 << 10
"""More than the heartbeats that pile up behind a lost packet."""


class Links:
    """The open connections to and from other members."""

    def __init__(self) -> None:
        self._members: dict[FrameConnection, MemberId] = {}

    def add(self, member: MemberId, connection: FrameConnection) -> None:
        """Measure this connection until it ends."""
        if not connection.reason:
            self._members[connection] = member
            connection.unregister = self._members.pop

    def members(self) -> set[MemberId]:
        """The members with an open connection of any kind."""
        return set(self._members.values())

    def patience_with(self, member: MemberId) -> float:
        """How long the link to this member may hold up its messages."""
        return max(map(_measured_patience, self._connections(member)), default=0.0)

    def patience(self) -> float:
        """How long any member's answer may take: all that is sent from here may share one queue."""
        connections = self._members.copy()
        backlog = sum(unacknowledged_bytes(connection.sock) for connection in connections)
        unmeasured = min(DELAY_FACTOR * backlog / THIN_BYTES_PER_SECOND, UNMEASURED_SECONDS_MAX)
        return max([unmeasured, *map(_measured_patience, connections)])

    def since_progress(self, member: MemberId) -> float:
        """How long ago bytes of a transfer from here were known to arrive at this member."""
        return min(map(_since_progress, self._connections(member)), default=inf)

    def is_slow(self, member: MemberId) -> bool:
        """Does a transfer to or from this member take seconds?"""
        return any(_transfer_seconds(each) >= SLOW_SECONDS for each in self._connections(member))

    def is_overdue(
        self, connection: FrameConnection, silent_seconds: float, limit_seconds: float
    ) -> bool:
        """Is a connection's silence beyond its limit, and beyond what slow links explain?

        Never while its own transfer moves, which a new connection would have to begin again.
        """
        if silent_seconds <= limit_seconds:
            return False
        state = tcp_state(connection.sock)
        if _backlog_seconds(connection, state) or _frame_patience(connection, state):
            return False
        return silent_seconds > min(self.patience(), CONNECTION_SECONDS_MAX)

    async def receive(self, connection: FrameConnection, limit_seconds: float) -> Frame:
        """The next frame, however long its bytes take. Raises `TimeoutError`, `ConnectionEnded`."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(limit_seconds):
                    return await connection.receive()
            if self.is_overdue(connection, time.monotonic() - connection.heard_at, limit_seconds):
                raise TimeoutError

    def _connections(self, member: MemberId) -> list[FrameConnection]:
        return [connection for connection, to in self._members.copy().items() if to == member]


def _measured_patience(connection: FrameConnection) -> float:
    state = tcp_state(connection.sock)
    if _backlog_seconds(connection, state):
        return max(CONNECTION_SECONDS_MAX, DELAY_FACTOR * connection.transfer_seconds)
    for_queue = min(DELAY_FACTOR * state.round_trip_seconds, STALL_SECONDS)
    for_frame = _frame_patience(connection, state)
    return max(for_queue, DELAY_FACTOR * connection.transfer_seconds, for_frame)


def _transfer_seconds(connection: FrameConnection) -> float:
    state = tcp_state(connection.sock)
    return max(connection.transfer_seconds, _backlog_seconds(connection, state))


def _since_progress(connection: FrameConnection) -> float:
    state = tcp_state(connection.sock)
    if _backlog_seconds(connection, state):
        return state.silent_seconds
    return time.monotonic() - connection.reported_at


def _backlog_seconds(connection: FrameConnection, state: TcpState) -> float:
    """How long a transfer from here still needs on a thin link; 0 unless it moves.

    The receiver's reports do not suffice there: after one is lost, TCP holds back all later ones.
    """
    backlog = unacknowledged_bytes(connection.sock)
    is_moving = state.in_flight_bytes > 0 and state.silent_seconds < STALL_SECONDS
    # After a timeout one packet is in flight on any link, and delayed ACKs look like 40 ms.
    window_bytes = max(state.in_flight_bytes, _BACKLOG_BYTES_MIN)
    is_thin = window_bytes <= _THIN_WINDOW_BYTES_PER_SECOND * state.round_trip_seconds
    if is_moving and is_thin and backlog >= _BACKLOG_BYTES_MIN:
        return state.round_trip_seconds * backlog / state.in_flight_bytes
    return 0.0


def _frame_patience(connection: FrameConnection, state: TcpState) -> float:
    """A slow frame that is incomplete explains all silence, until its packets stall.

    Its first packets fill the queue, so that the receiver's own are lost, and measure nothing.
    """
    now = time.monotonic()
    packet_at = max(connection.heard_at, now - state.silent_seconds)
    seconds = packet_at - connection.frame_began_at
    is_arriving = seconds >= _SLOW_FRAME_SECONDS and now - packet_at < STALL_SECONDS
    return seconds + STALL_SECONDS if is_arriving else 0.0
