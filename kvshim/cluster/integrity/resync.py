"""Replaces a damaged or differing store while the node runs.

The member stops applying at some entry and asks the leader for its store as of that entry or a
later one. The store arrives as a snapshot does, is checked, and becomes the next generation of the
member's store. The member keeps its log, term and vote, and applies the entries after the new
store's entry. A leader transfers leadership first. A sole voter has no leader to ask, and gets a
copy from `kvshim.cluster.integrity.copy_sources`. Event loop.
"""

from __future__ import annotations

import asyncio
import time
from typing import Final

from kvshim.base.component import cancel_and_wait
from kvshim.base.errors import KvshimError
from kvshim.cluster.integrity.copy_sources import CopySources
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.integrity_messages import StoreRequest
from kvshim.cluster.membership.member_calls import SEND_STORE
from kvshim.cluster.membership.peers import Peers
from kvshim.logs import LogEvent
from kvshim.store.apply.machine import ApplyMachine
from raft import interface as raft
from raft.aio.futures import shielded
from raft.backoff import Backoff
from raft.raft_log import RaftLog

POLL_SECONDS: Final = 0.5
ASK_AGAIN_SECONDS: Final = 15.0
ASK_AGAIN_SECONDS_MAX: Final = 300.0
"""The member asks the leader again after this time, which doubles up to the maximum, because the
store may have been lost in transit."""

ATTEMPT_SECONDS_MAX: Final = 1800.0
"""How long a member waits while no store is arriving."""

LEADER_SECONDS_MAX: Final = 30.0
"""How long a member waits until another member leads, or until the leader accepts its request."""


class RepairError(KvshimError):
    """The store could not be replaced or compared. The message is one sentence."""


class Resync:
    """Replaces this member's store."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        machine: ApplyMachine,
        log: RaftLog,
        sources: CopySources,
    ) -> None:
        self._context = context
        self._calls, self._transport, self._reached = peers.calls, peers.transport, peers.reached
        self._machine = machine
        self._log = log
        self._sources = sources
        self._leadership, self._logger = context.leadership, context.logger
        self._running: asyncio.Task[None] | None = None
        self.resyncs_total = 0
        self.action = ""
        """How the store was last replaced."""

    @property
    def is_replacing(self) -> bool:
        """True while the store is being replaced."""
        return self._running is not None

    @property
    def is_held(self) -> bool:
        """True while no entry is applied, because the store has to be replaced first."""
        return self._machine.is_held

    @property
    def has_source(self) -> bool:
        """False for a sole voter with neither a standby nor backups. Any thread."""
        return not self._context.registry.is_sole_voter or self._sources.exist

    def require_source(self) -> None:
        """Raise `RepairError` unless `has_source`."""
        if not self.has_source:
            raise RepairError(
                "this is the only member, so there is no other store to copy: restore from a backup"
            )

    async def run(self, reason: str, *, or_backups: bool = False) -> None:
        """Replace the store. Concurrent calls wait for the same resync. Raises `RepairError`.

        With `or_backups`, they are used if the leader's store cannot be copied.
        """
        if self._running is None:
            self._running = asyncio.create_task(self._run(reason, or_backups=or_backups))
            self._running.add_done_callback(self._ended)
        await shielded(self._running)

    async def stop(self) -> None:
        """Cancel a resync in progress; the store is then either the old one or the new one."""
        if (task := self._running) is not None:
            await cancel_and_wait(task)

    def _ended(self, _task: asyncio.Task[None]) -> None:
        self._running = None

    async def _run(self, reason: str, *, or_backups: bool) -> None:
        self.require_source()
        began = time.monotonic()
        self._logger.warn(LogEvent.RESYNC_STARTED, reason=reason)
        try:
            self.action = await self._replace(or_backups=or_backups)
        except KvshimError as error:
            raise RepairError(str(error)) from error
        await asyncio.to_thread(self._machine.wait_installed)
        self.resyncs_total += 1
        self._logger.info(LogEvent.RESYNC_DONE, took_seconds=round(time.monotonic() - began, 3))

    async def _replace(self, *, or_backups: bool) -> str:
        if self._context.registry.is_sole_voter:
            return await self._sources.replace_store()
        try:
            await self._take_leaders_store()
        except RepairError as error:
            if not or_backups:
                raise
            return await self._sources.replace_without_leader(str(error))
        return "copied the leader's store"

    async def _take_leaders_store(self) -> None:
        await self._hand_over_leadership()
        try:
            held_at = await asyncio.to_thread(self._machine.hold)
        except KvshimError as error:
            raise RepairError(str(error)) from error
        try:
            async with asyncio.timeout(ATTEMPT_SECONDS_MAX) as deadline:
                await self._receive_store(held_at, deadline)
        except TimeoutError:
            raise RepairError("timed out waiting for the leader's store") from None
        finally:
            self._machine.release()

    async def _hand_over_leadership(self) -> None:
        """Resign if this member leads, and wait until another member does."""
        pair, own = self._log.status().membership, self._context.registry.own_id
        if pair.ballots and not (pair.voters - {own}) & self._reached():
            raise RepairError("cannot copy the partner's store: it is unreachable")
        try:
            async with asyncio.timeout(LEADER_SECONDS_MAX):
                while self._leadership.leads or not self._leadership.has_leader:
                    if self._leadership.leads:
                        await self._log.resign()
                    await asyncio.sleep(0.05)
        except TimeoutError:
            raise RepairError(
                "cannot copy the leader's store: no other member became the leader"
            ) from None

    async def _receive_store(self, held_at: raft.Index, deadline: asyncio.Timeout) -> None:
        """Ask the leader for its store until the log has installed it."""
        installing = asyncio.create_task(self._log.adopt_store(held_at))
        request = StoreRequest(self._context.registry.own_id, held_at)
        backoff = Backoff(ASK_AGAIN_SECONDS, ASK_AGAIN_SECONDS_MAX)
        asked_at, asked_leader, ask_again_seconds = 0.0, 0, backoff.next_pause()
        refused_since = 0.0
        try:
            while not installing.done():
                if self._leadership.leads:
                    raise RepairError("this member became the leader during the repair: try again")
                now, leader = time.monotonic(), self._leadership.leader_id
                if self._transport.is_receiving_snapshot():
                    deadline.reschedule(now + ATTEMPT_SECONDS_MAX)
                    asked_at, refused_since = now, 0.0
                if leader != asked_leader or now - asked_at > ask_again_seconds:
                    try:
                        await self._calls.ask_leader(SEND_STORE, request)
                    except Exception as error:  # no leader, or the network's or the leader's
                        refused_since = refused_since or now
                        if now - refused_since > LEADER_SECONDS_MAX:
                            raise RepairError(
                                f"the leader did not send its store: {error}"
                            ) from None
                    else:
                        asked_at, asked_leader, refused_since = now, leader, 0.0
                        ask_again_seconds = backoff.next_pause()
                await asyncio.wait([installing], timeout=POLL_SECONDS)
            await installing
        except raft.LogError as error:
            raise RepairError(str(error)) from error
        finally:
            await cancel_and_wait(installing)
