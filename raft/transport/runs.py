"""Detects two processes that run as one member, and talks with one of them. Event loop.

That happens when a data directory was copied and both copies are started. Each may promise
something in the member's name, a vote or that an entry is on its disk, that the other does not
know. So this member talks with one *run* (process) at a time: the connected one, as long as it is
alive. A machine that loses its power closes no connection. Another run is therefore refused until
it is clear whether the first one is alive: if data comes from the first, the other is refused
permanently; if none comes, the other replaces it.
"""

import asyncio
from dataclasses import dataclass, field
from typing import Final

from raft.transport.connection import FrameConnection
from raft.transport.options import NON_MEMBER, Hello, TransportHooks, TransportOptions
from raft.types import MemberId

REFUSED_MAX: Final = 100
"""Refused runs of one member that are remembered."""

MEMBERS_MAX: Final = 1_000
"""Others are remembered only while connected: without TLS a connection may claim any id."""


@dataclass(slots=True)
class _Run:
    run_id: int
    address: str
    connections: set[FrameConnection] = field(default_factory=set)
    others: list[int] = field(default_factory=list)
    """Runs that are refused permanently, since this one was alive when they came."""
    watched: bool = False

    def live_connections(self) -> set[FrameConnection]:
        self.connections = {one for one in self.connections if not one.reason}
        return self.connections


@dataclass(frozen=True, slots=True)
class RunRefusal:
    """Why a run is refused; `permanent` if another one is known to be alive."""

    reason: str
    permanent: bool


class Runs:
    """The run of each member that this member talks with."""

    def __init__(self, options: TransportOptions, hooks: TransportHooks) -> None:
        self._living_seconds = options.ping_seconds
        self._silent_seconds = options.idle_seconds / 2
        self._hooks = hooks
        self._runs: dict[MemberId, _Run] = {}

    def refusal(self, hello: Hello, address: str) -> RunRefusal | None:
        """Why this run of a member is refused; None if it is not."""
        run = self._runs.get(hello.member_id)
        if run is None or 0 in (hello.run_id, run.run_id) or hello.run_id == run.run_id:
            return None
        if not run.live_connections():
            return None
        name = f"member {hello.member_id:x}"
        if hello.run_id in run.others:
            return RunRefusal(f"{name} is already running at {run.address}", permanent=True)
        if not run.watched:
            run.watched = True
            self._decide(run, hello, address, asyncio.get_running_loop().time())
        reason = f"{name} was connected from {run.address}, and may still be running there"
        return RunRefusal(reason, permanent=False)

    def connected(self, hello: Hello, address: str, connection: FrameConnection) -> None:
        """Note a connection to or from a run that was not refused."""
        if hello.member_id == NON_MEMBER:
            return
        run = self._runs.get(hello.member_id)
        if run is None or run.run_id != hello.run_id:
            if len(self._runs) >= MEMBERS_MAX:
                self._runs = {
                    member: one for member, one in self._runs.items() if one.live_connections()
                }
            run = self._runs[hello.member_id] = _Run(hello.run_id, address)
        run.live_connections().add(connection)

    def _decide(self, run: _Run, other: Hello, address: str, since: float) -> None:
        """Decide between a run and another one that came at `since`, or look again later.

        Data that comes just after `since` may have been on its way when the first run ended.
        """
        connections = run.live_connections()
        heard_at = max((one.heard_at for one in connections), default=0.0)
        loop = asyncio.get_running_loop()
        if heard_at > since + self._living_seconds:
            run.watched = False
            run.others = [*run.others[1 - REFUSED_MAX :], other.run_id]
            self._hooks.runs_twice(other.member_id, run.address, address)
        elif loop.time() - heard_at > self._silent_seconds:
            run.watched = False
            for connection in connections:
                connection.abort("replaced by another process of the same member")
        else:
            loop.call_later(self._living_seconds / 2, self._decide, run, other, address, since)
