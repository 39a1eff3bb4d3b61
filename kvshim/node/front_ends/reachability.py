"""Checks that front ends can call each other, also while no client writes. Event loop.

Heartbeats and reads go through the database, so they work across a firewall that stops every
forwarded write. Each follower therefore sends the writer an empty proposal every second, and the
writer calls each follower. A front end lists the ones that it cannot reach in its database row, so
that they can report it too.
"""

import asyncio
import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from kvshim.admin.status import Cause
from kvshim.base.periodic import run_periodically
from kvshim.cluster.operator.front_end_causes import (
    PeerFacts,
    peer_unreachable,
    writer_refuses,
    writer_unreachable,
)
from kvshim.cluster.operator.outage import Outage
from kvshim.logs import LogEvent, Logger
from kvshim.node.front_ends.members import FrontEndInfo
from kvshim.node.startup.own_log import PeerChecks
from pglog.options import FrontEndCalls
from pglog.postgres_log import PostgresLog
from pglog.wire import INDEX, PROPOSE
from raft.interface import LogError, MemberId
from raft.transport import CallRefused

CHECK_SECONDS: Final = 1.0
RETRY_SECONDS: Final = 0.1
CALL_SECONDS: Final = 2.0

GRACE_SECONDS: Final = 4.0
"""Report calls that have failed for this long.

A handover, or the replacement of a dead writer, takes less time; a client's write waits longer.
"""

_NOT_CONNECTED: Final = ("never-sent", "refused")
"""Refusals that come from the transport, and not from the other front end."""


@dataclass(frozen=True, slots=True)
class _Failure:
    """The last of consecutive failed calls, and when the first one began."""

    member: int
    reason: str
    is_refusal: bool
    since: float
    lasts: bool = False


class Reachability(PeerChecks):
    """One front end's checks. `infos` returns the rows of the live front ends."""

    def __init__(
        self,
        log: PostgresLog,
        infos: Callable[[], Mapping[int, FrontEndInfo]],
        outage: Outage,
        logger: Logger,
    ) -> None:
        self._log = log
        self._infos = infos
        self._outage = outage
        self._logger = logger
        self._writer: _Failure | None = None
        """Outlasts a change of writer, since the next one may be unreachable too."""
        self._followers: dict[int, _Failure] = {}
        self._checked = asyncio.Event()
        self._announced: FrontEndInfo | None = None
        """The whole row while it lists anyone, since a new address overwrites that list."""
        self._logged_obstacle: tuple[str, int] | None = None
        self._logged_warnings: set[Cause] = set()
        self._task: asyncio.Task[None] | None = None

    def start(self, calls: FrontEndCalls) -> None:
        """Start checking. Call it once the log has started."""
        self._task = asyncio.create_task(
            run_periodically(partial(self._check, calls), CHECK_SECONDS)
        )

    def stop(self) -> None:
        """Stop checking."""
        if self._task is not None:
            self._task.cancel()

    async def first_result(self) -> None:
        if not self._log.status().leads:
            await self._checked.wait()

    def obstacle(self) -> Cause | None:
        failure, status = self._writer, self._log.status()
        if failure is None or not failure.lasts or status.leads:
            return None
        writer = self._facts(failure.member)
        if failure.is_refusal:
            return writer_refuses(writer, failure.reason)
        return writer_unreachable(self._facts(status.member_id).name, writer, failure.reason)

    def causes(self) -> Sequence[Cause]:
        obstacle = self.obstacle()
        return [*([obstacle] if obstacle else []), *self._warnings()]

    def _warnings(self) -> Iterator[Cause]:
        """The followers that this front end cannot reach, and those that cannot reach it."""
        own, infos = self._log.status().member_id, self._infos()
        for member, failure in self._followers.items():
            if failure.lasts and member in infos:
                yield peer_unreachable(self._facts(own).name, self._facts(member))
        for info in infos.values():
            if own in info.unreachable:
                yield peer_unreachable(info.name, self._facts(own))

    def _facts(self, member: int) -> PeerFacts:
        info = self._infos().get(member)
        if info is None:
            return PeerFacts(member, f"{member:x}")
        return PeerFacts(member, info.name, info.peer_urls, info.has_random_port)

    async def _check(self, calls: FrontEndCalls) -> None:
        """Check once, and retry quickly while the writer is unknown or does not accept calls."""
        clock = asyncio.get_running_loop().time
        while True:
            began, status = clock(), self._log.status()
            if self._outage.reason:  # without the database, nobody knows which front ends still run
                self._writer, self._followers = None, {}
                self._checked.set()
            elif status.leads:
                self._writer = None
                self._checked.set()
                await self._check_followers(calls, status.member_id)
            elif status.leader_id:
                self._followers = {}
                self._writer = await _call(calls, status.leader_id, status.term, self._writer)
                if self._writer is None or self._writer.lasts:
                    self._checked.set()
            await self._announce(status.member_id)
            if not self._outage.reason:
                self._log_changes()
            if self._writer is None and self._checked.is_set():
                return
            await asyncio.sleep(began + RETRY_SECONDS - clock())

    async def _check_followers(self, calls: FrontEndCalls, own: int) -> None:
        """A follower refuses the proposal, which shows that it is reachable."""
        others = self._infos().keys() - {own}
        found = await asyncio.gather(*(_call(calls, m, 0, self._followers.get(m)) for m in others))
        failed = (f for f in found if f is not None and not f.is_refusal)
        self._followers = {f.member: f for f in failed if not self._is_stalled(f.member)}

    def _is_stalled(self, member: int) -> bool:
        """If so, its silence says nothing about the network."""
        info = self._infos().get(member)
        return info is not None and info.stalled_seconds > 0

    async def _announce(self, own: int) -> None:
        failures = (self._writer, *self._followers.values())
        members = tuple(sorted(f.member for f in failures if f and f.lasts and not f.is_refusal))
        row = replace(self._infos()[own], unreachable=members)
        if (listing := row if members else None) != self._announced:
            self._announced = listing
            await self._log.announce(row.encode())

    def _log_changes(self) -> None:
        obstacle = self.obstacle()
        key = None if obstacle is None else (obstacle.code, obstacle.member_id)
        if obstacle is not None and key != self._logged_obstacle:
            self._logger.warn(
                LogEvent.FORWARDING_FAILS, reason=obstacle.text, advice=obstacle.advice
            )
        elif key != self._logged_obstacle:
            self._logger.info(LogEvent.FORWARDING_BACK)
        warnings = set(self._warnings())
        for cause in warnings - self._logged_warnings:
            self._logger.warn(
                LogEvent.FRONT_END_UNREACHABLE, reason=cause.text, advice=cause.advice
            )
        self._logged_obstacle, self._logged_warnings = key, warnings


async def _call(
    calls: FrontEndCalls, member: int, epoch: int, before: _Failure | None
) -> _Failure | None:
    """Send an empty proposal; None if it is accepted. `before` is the previous call's result."""
    clock = asyncio.get_running_loop().time
    began = clock()
    try:
        await calls.call(MemberId(member), PROPOSE, INDEX.pack(epoch), CALL_SECONDS)
    except (CallRefused, OSError, LogError) as error:
        is_refusal = isinstance(error, CallRefused) and error.code not in _NOT_CONNECTED
        if before is None:  # one call may be slow because this process was paused
            return _Failure(member, _reason(error), is_refusal, began)
        lasts = clock() - before.since >= GRACE_SECONDS
        return _Failure(member, _reason(error), is_refusal, before.since, lasts)
    return None


def _reason(error: Exception) -> str:
    if number := re.match(r"\[Errno (\d+)\]", str(error)):
        return os.strerror(int(number[1])).lower()
    return str(error) or f"no answer within {CALL_SECONDS:g} s"
