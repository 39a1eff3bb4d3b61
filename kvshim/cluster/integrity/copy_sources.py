"""The sources of a running member's store. `cluster.integrity.store_search` chooses among them.

Apply is paused while a copy arrives, and the log keeps running. Event loop.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

from kvshim.base.errors import KvshimError, StorageError
from kvshim.base.text import name_or_id
from kvshim.cluster.integrity.log_replay import replay_log
from kvshim.cluster.integrity.own_rows import require_alone, run_salvage
from kvshim.cluster.integrity.store_check import ROWS_DAMAGED
from kvshim.cluster.integrity.store_search import StoreSearch
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.integrity_messages import StoreRequest
from kvshim.cluster.membership.peers import Peers
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.own_files import REBUILD_DRAFT, remove_own
from kvshim.store.backend.repairs import Part, begin_repair, keep_damaged
from kvshim.store.salvage.inputs import Donor, LogTail, SalvageSource
from kvshim.store.salvage.report import Grade, Report
from raft.interface import Index, LogError
from raft.raft_log import RaftLog

CONNECT_SECONDS: Final = 5.0
"""How long after this node's start another member may take to connect."""

LEADER_SECONDS_MAX: Final = 30.0
"""How long a member waits until another member leads and accepts its request."""

LEADER_POLL_SECONDS: Final = 0.05

PAUSE_SECONDS_MIN: Final = 30.0
PAUSE_FACTOR: Final = 10
"""A leader is asked again every few seconds, but failing rebuilds take a tenth of the time."""

WAL_ATTEMPTS: Final = 50
"""Each waits a moment for the reads that keep the WAL from being emptied."""

type Rebuild = Callable[[Path, int, int, Path], Awaitable[None]]
"""`kvshim.backup.work.store_source.rebuild_from_backups`, with this member's settings."""


class CopySources:
    """The other members, the backups, and the own rows. `rebuild` is None without backups."""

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
        return self._rebuild is not None or bool(other_holders(self._context))

    @property
    def has_only_own_rows(self) -> bool:
        """True if no other copy can exist, not even an unreachable one."""
        if self.exist or not self._context.registry.is_sole_voter:
            return False
        status = self._log.status()
        return not (status.membership.ballots or status.refusal or self._machine.log_move)

    @property
    def has_applied_earlier_runs(self) -> bool:
        """For a sole voter that leads, since each of its starts begins a new term."""
        return self._context.store.applied_term == self._log.status().term

    async def from_own_rows(
        self, at_least: Grade, donors: Sequence[Donor] = (), finding: str = ROWS_DAMAGED
    ) -> Report:
        """Replace the store by one that is built from its readable rows, and begin the record.

        Raises `KvshimError`, `LogError`. Nothing is changed before the new store exists.
        """
        from kvshim.store.salvage.rebuild import salvage

        context, machine, may_compact = self._context, self._machine, at_least < Grade.WHOLE
        acknowledged = await self._last_of_earlier_runs() if may_compact else 0
        try:
            async with _held(machine, self._log) as held_at:
                source = await self._at_rest(max(held_at, acknowledged), donors)
                built = await run_salvage(
                    lambda hooks: salvage(source, context.data_dir, at_least=at_least, hooks=hooks)
                )
                if may_compact:
                    require_alone(built.report)
                generation = await asyncio.to_thread(machine.accept, built.path, built.snapshot)
                await asyncio.to_thread(begin_replacing, context, finding)
                await self._log.adopt_store(held_at, accepted=(built.snapshot, generation))
        finally:
            await asyncio.to_thread(remove_own, context.data_dir, REBUILD_DRAFT)
        return built.report

    async def _last_of_earlier_runs(self) -> int:
        """Those entries are replayed first, since a compaction could change their outcome."""
        await self._context.reader.leader_confirmed()
        return 0 if self.has_applied_earlier_runs else await self._log.read_index()

    async def _at_rest(self, last: int, donors: Sequence[Donor]) -> SalvageSource:
        """The held store, with an empty WAL if possible: a checkpoint would interrupt a salvage."""
        context, backend = self._context, self._context.store.backend
        for _ in range(WAL_ATTEMPTS):
            if await asyncio.to_thread(backend.checkpointer.truncate):
                break
        return SalvageSource(
            backend.path,
            LogTail(self._log_path, last),
            cluster_id=context.cluster_id,
            own=context.registry.own,
            donors=donors,
        )

    async def replace_store(self, *, any_source: bool, majority: AbstractSet[int]) -> str:
        """Replace the store, and return what was done. Raises `NoCopy`.

        Without `any_source`, a member that has other voters takes only the leader's store. If a
        `majority` has outvoted it, the leader must be one of those members.
        """
        context, give_up_at = self._context, time.monotonic()
        any_source |= context.registry.is_sole_voter
        if self._can_follow():
            give_up_at += LEADER_SECONDS_MAX
            await self._hand_over_leadership()
        search = _Search(
            context, self._peers, self._machine, self._log, any_source=any_source, majority=majority
        )
        now = time.monotonic()
        return await search.find(
            self._from_backups if any_source and self._rebuild else None,
            connect_seconds=self._connected_by - now if search.has_candidates else 0.0,
            wait_seconds=give_up_at - now,
        )

    def _can_follow(self) -> bool:
        """Could another member lead? Not beside a sole voter, or if the partner is away."""
        pair, registry = self._log.status().membership, self._context.registry
        partners = pair.voters - {registry.own_id}
        if pair.ballots and partners.isdisjoint(self._peers.reached()):
            return False
        return not registry.is_sole_voter

    async def _hand_over_leadership(self) -> None:
        """Resign if this member leads, and wait a while for another leader."""
        leadership = self._context.leadership
        with suppress(TimeoutError):
            async with asyncio.timeout(LEADER_SECONDS_MAX):
                while leadership.leads or not leadership.has_leader:
                    if leadership.leads:
                        await self._log.resign()
                    await asyncio.sleep(LEADER_POLL_SECONDS)

    async def _from_backups(self) -> str:
        context, machine, began = self._context, self._machine, time.monotonic()
        if began < self._rebuild_due and not context.registry.is_sole_voter:
            raise StorageError(self._rebuild_problem)
        assert self._rebuild is not None
        draft = context.data_dir / "kv-rebuild.tmp"
        try:
            await self._rebuild(self._log_path, context.cluster_id, machine.applied_index(), draft)
            async with _held(machine, self._log) as held_at:
                snapshot = await asyncio.to_thread(replay_log, draft, self._log_path, held_at)
                generation = await asyncio.to_thread(machine.accept, draft, snapshot)
                await self._log.adopt_store(held_at, accepted=(snapshot, generation))
        except Exception as error:
            now, self._rebuild_problem = time.monotonic(), str(error)
            self._rebuild_due = now + max(PAUSE_SECONDS_MIN, PAUSE_FACTOR * (now - began))
            raise
        finally:
            await asyncio.to_thread(remove_own, context.data_dir, REBUILD_DRAFT)
        return "rebuilt the store from the backups and the raft log"


class _Search(StoreSearch[str]):
    """A running member's search.

    The log checks and installs a copy as it arrives. The result says what was done.
    """

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        machine: ApplyMachine,
        log: RaftLog,
        *,
        any_source: bool,
        majority: AbstractSet[int],
    ) -> None:
        store_bytes = context.store.backend.bytes_in_use
        super().__init__(peers.calls, peers.transport, context.data_dir / RAFT_NAME, store_bytes)
        self._context, self._peers, self._machine, self._log = context, peers, machine, log
        self._any_source = any_source
        self._majority = majority

    @property
    def has_candidates(self) -> bool:
        return bool(other_holders(self._context).keys() - self._rejected - self._damaged)

    async def _members(self) -> AbstractSet[int]:
        return other_holders(self._context).keys()

    def _name_of(self, member: int) -> str:
        return name_or_id(other_holders(self._context).get(member), member)

    def _may_lead(self, member: int, /) -> bool:
        return member == self._context.leadership.leader_id

    def _may_share(self, member: int, /) -> bool:
        return self._any_source and not self._may_lead(member)

    def _log_bounds(self) -> tuple[int, int]:
        status = self._log.status()
        return status.first_index - 1, status.last_index

    async def _survey(self, member: int) -> int:
        if member not in self._peers.reached():
            raise ConnectionError("it is unreachable")
        if not self._any_source and not self._may_lead(member):
            raise KvshimError("it does not lead")
        if self._majority and member not in self._majority:
            raise KvshimError("its store is not known to equal the majority's")
        committed = self._log.status().commit_index
        applied = await self._compare(member, committed, committed)
        if self._context.registry.is_sole_voter:
            await self._log.read_index()  # then its status has all that it has sent
        return applied

    async def _copy_from(self, member: int, *, as_leader: bool) -> str:
        registry = self._context.registry
        if registry.is_sole_voter:
            self._require_whole_log()
        if not as_leader:
            self._log.expect_shared_store(member)
        async with _held(self._machine, self._log) as held_at:
            request = StoreRequest(registry.own_id, held_at)
            await self._receive(member, request, self._adopt(held_at), as_leader=as_leader)
        return (
            "copied the leader's store"
            if as_leader
            else f"copied the store of {self._name_of(member)}"
        )

    async def _adopt(self, held_at: Index) -> None:
        try:
            await self._log.adopt_store(held_at)
        except LogError as error:
            raise StorageError(str(error)) from error


def begin_replacing(context: MemberContext, finding: str) -> bool:
    """Record a repair of the store, and return whether its files could be kept. Blocks."""
    path = context.store.backend.path
    begin_repair(context.data_dir, Part.STORE, finding)
    return keep_damaged(context.data_dir, Part.STORE, [path]) is not None


def other_holders(context: MemberContext) -> dict[int, str]:
    """The names of the other members that have a store."""
    registry = context.registry
    return {member.id: member.name for member in registry.holders if member.id != registry.own_id}


@asynccontextmanager
async def _held(machine: ApplyMachine, log: RaftLog) -> AsyncIterator[Index]:
    """Pause apply, and yield its last entry. Raises `StorageError` after a fork."""
    if refusal := log.status().refusal:
        raise StorageError(f"this store may be the only copy of some writes: {refusal}")
    try:
        yield await asyncio.to_thread(machine.hold)
    finally:
        machine.release()
