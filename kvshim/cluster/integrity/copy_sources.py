"""Replaces a store that no leader can send: from a sole voter's standby, or from the backups.

Only a copy that this member's log continues is taken, so no write is lost (ADR 0011). Event loop.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final, TypeAlias

from kvshim.base.component import first_of
from kvshim.base.errors import KvshimError, StorageError
from kvshim.cluster.integrity.log_replay import replay_log
from kvshim.cluster.integrity.store_sharing import OtherHistory, compare_logs
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.integrity_messages import StoreRequest
from kvshim.cluster.membership.member_calls import SHARE_STORE
from kvshim.cluster.membership.peers import Peers
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.own_files import REBUILD_DRAFT, remove_own
from raft.interface import Index, LogError
from raft.raft_log import RaftLog
from raft.transport import CallRefused

POLL_SECONDS: Final = 0.2

CONNECT_SECONDS: Final = 5.0
"""How long after this node's start a standby may take to connect."""

IDLE_SECONDS_MAX: Final = 60.0
SLOW_DISK_BYTES_PER_SECOND: Final = 1 << 20
"""While nothing arrives, a standby has that long, plus the time to copy the store at this rate."""

PAUSE_SECONDS_MIN: Final = 30.0
PAUSE_FACTOR: Final = 10
"""A leader is asked again every few seconds, but failing rebuilds take a tenth of the time."""

Rebuild: TypeAlias = Callable[[Path, int, int, Path], Awaitable[None]]
"""`kvshim.backup.work.store_source.rebuild_from_backups`, with this member's settings."""

_FAILURES: Final = (KvshimError, LogError, CallRefused, OSError)


class CopySources:
    """A sole voter's standbys, and the backups. `rebuild` is None without backups."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        machine: ApplyMachine,
        log: RaftLog,
        rebuild: Rebuild | None,
    ) -> None:
        self._context = context
        self._peers = peers
        self._machine = machine
        self._log = log
        self._log_path = context.data_dir / RAFT_NAME
        self._rebuild = rebuild
        self._connected_by = time.monotonic() + CONNECT_SECONDS
        self._rebuild_due = 0.0
        self._rebuild_problem = ""

    @property
    def exist(self) -> bool:
        """True if there is a source to try. Any thread."""
        return self._rebuild is not None or bool(self._standbys())

    async def replace_store(self) -> str:
        """Try each source, and return what was done. Raises `StorageError` with all reasons."""
        problems = []
        for standby in self._standbys():
            name = standby.name or f"{standby.id:x}"
            try:
                await self._from_standby(standby.id)
            except OtherHistory as error:  # the log is not intact, so no source is lossless
                raise StorageError(f"cannot copy the store of {name}: {error}") from error
            except _FAILURES as error:
                problems.append(f"cannot copy the store of {name}: {str(error) or 'timed out'}")
            else:
                return f"copied the store of {name}"
        if self._rebuild is not None:
            try:
                return await self._from_backups(self._rebuild)
            except _FAILURES as error:
                problems.append(str(error))
        raise StorageError("; ".join(problems))

    async def replace_without_leader(self, problem: str) -> str:
        """As `replace_store`, from the backups only. `problem` is why the leader sent no store."""
        if self._rebuild is None:
            raise StorageError(problem)
        if (began := time.monotonic()) >= self._rebuild_due:
            try:
                return await self._from_backups(self._rebuild)
            except _FAILURES as error:
                now, self._rebuild_problem = time.monotonic(), str(error)
                self._rebuild_due = now + max(PAUSE_SECONDS_MIN, PAUSE_FACTOR * (now - began))
        raise StorageError(f"{problem}; {self._rebuild_problem}")

    def _standbys(self) -> list[Member]:
        registry = self._context.registry
        return [member for member in registry.holders if member.id != registry.own_id]

    async def _from_standby(self, member: int) -> None:
        while member not in self._peers.reached():
            if time.monotonic() > self._connected_by:
                raise StorageError("it is unreachable")
            await asyncio.sleep(POLL_SECONDS)
        last = self._log.status().commit_index
        applied = await compare_logs(self._peers.calls, member, self._log_path, last, last)
        if not applied:
            raise StorageError("it has no data yet")
        if applied > await self._log.read_index():
            raise OtherHistory("it has entries that this member's raft log lacks")
        async with self._held() as held_at:
            await first_of(self._log.adopt_store(held_at), self._request_store(member, held_at))

    async def _request_store(self, member: int, held_at: Index) -> None:
        """Ask for the store, and raise an error when it will no longer arrive."""
        context, peers = self._context, self._peers
        await peers.calls.ask(member, SHARE_STORE, StoreRequest(context.registry.own_id, held_at))
        seconds = IDLE_SECONDS_MAX + context.store.backend.bytes_in_use / SLOW_DISK_BYTES_PER_SECOND
        async with asyncio.timeout(seconds) as deadline:
            while member in peers.reached():
                if peers.transport.is_receiving_snapshot():
                    deadline.reschedule(asyncio.get_running_loop().time() + seconds)
                await asyncio.sleep(POLL_SECONDS)
        raise StorageError("it is unreachable")

    async def _from_backups(self, rebuild: Rebuild) -> str:
        context, machine = self._context, self._machine
        draft = context.data_dir / "kv-rebuild.tmp"
        try:
            await rebuild(self._log_path, context.cluster_id, machine.applied_index(), draft)
            async with self._held() as held_at:
                snapshot = await asyncio.to_thread(replay_log, draft, self._log_path, held_at)
                generation = await asyncio.to_thread(machine.accept, draft, snapshot)
                await self._log.adopt_store(held_at, accepted=(snapshot, generation))
        finally:
            await asyncio.to_thread(remove_own, context.data_dir, REBUILD_DRAFT)
        return "rebuilt the store from the backups and the raft log"

    @asynccontextmanager
    async def _held(self) -> AsyncIterator[Index]:
        try:
            yield await asyncio.to_thread(self._machine.hold)
        finally:
            self._machine.release()
