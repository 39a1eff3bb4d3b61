"""How much silence the links to other members explain (ADR 0040).

On a thin link, heartbeats and pings wait in the same queues as a large transfer, and are lost with
it. Whoever is about to time out asks here first, so a good link costs nothing. Only open
connections count. The event loop adds them, and any thread may ask. Times are seconds.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from math import inf
from typing import Final

from raft.transport.connection import DELAY_FACTOR, STALL_SECONDS, FrameConnection
from raft.transport.frames import Frame
from raft.transport.tcp_state import round_trip_seconds, unacknowledged_bytes
from raft.types import MemberId

SLOW_SECONDS: Final = 3.0
"""A link on which one frame takes this long is reported as slow."""

CONNECTION_SECONDS_MAX: Final = 30.0
"""How long one connection may be starved by the transfers on others."""

THIN_BYTES_PER_SECOND: Final = 32_000
UNMEASURED_SECONDS_MAX: Final = 1.9
"""Nothing is measured before the first answer to a burst. Until then the link may be a thin one."""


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
        """How long ago this member reported that bytes of a transfer from here were arriving."""
        reports = (connection.reported_at for connection in self._connections(member))
        return time.monotonic() - max(reports, default=-inf)

    def is_slow(self, member: MemberId) -> bool:
        """Has a frame to or from this member just taken seconds?"""
        return any(each.transfer_seconds >= SLOW_SECONDS for each in self._connections(member))

    def is_overdue(self, silent_seconds: float, limit_seconds: float) -> bool:
        """Is a connection's silence beyond its limit, and beyond what slow links explain?"""
        if silent_seconds <= limit_seconds:
            return False
        return silent_seconds > min(self.patience(), CONNECTION_SECONDS_MAX)

    async def receive(self, connection: FrameConnection, limit_seconds: float) -> Frame:
        """The next frame, however long its bytes take. Raises `TimeoutError`, `ConnectionEnded`."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(limit_seconds):
                    return await connection.receive()
            if self.is_overdue(time.monotonic() - connection.heard_at, limit_seconds):
                raise TimeoutError

    def _connections(self, member: MemberId) -> list[FrameConnection]:
        return [connection for connection, to in self._members.copy().items() if to == member]


def _measured_patience(connection: FrameConnection) -> float:
    patience = min(DELAY_FACTOR * round_trip_seconds(connection.sock), STALL_SECONDS)
    return max(patience, DELAY_FACTOR * connection.transfer_seconds)
