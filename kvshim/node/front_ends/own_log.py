"""A front end's implementation of `kvshim.node.startup.own_log.OwnLog`. Event loop."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from kvshim.admin.status import Cause
from kvshim.cluster.membership.cluster_version import ClusterVersion
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.operator.outage import Outage
from kvshim.node.front_ends.cache import DIFFERS, CacheDiscard
from kvshim.node.front_ends.cache_store import Cache
from kvshim.node.front_ends.damaged_cache import DamagedCache
from kvshim.node.front_ends.peers import FrontEndLink, FrontEndLog, FrontEndPeers
from kvshim.node.startup.own_log import OwnLog
from kvshim.store.apply.machine import ApplyMachine
from pglog.database import Database
from raft.interface import Index, LogError, NoLeader
from raft.transport import TransportOptions

RETRY_SECONDS: Final = 0.1


class FrontEndOwnLog(OwnLog):
    """The log in PostgreSQL. `on_fatal` stops the node, and may be called on any thread."""

    def __init__(
        self,
        log: FrontEndLog,
        *,
        link: FrontEndLink,
        transport: TransportOptions,
        outage: Outage,
        database: Database,
        cache: Cache,
        on_fatal: Callable[[LogError], None],
    ) -> None:
        self._log = log
        self._database = database
        self._cache = cache
        self._on_fatal = on_fatal
        self.handle = log
        self.link = link
        self.open_peers = FrontEndPeers
        self.transport = transport
        self.outage = outage
        self.peer_checks = log.reachability

    def corruption_handler(
        self, context: MemberContext, peers: Peers, machine: ApplyMachine
    ) -> CacheDiscard:
        if obstacle := self._cache.rebuild_obstacle:
            return DamagedCache(
                context, peers, machine.rolling, self._discard, self._log, obstacle=obstacle
            )
        return CacheDiscard(context, peers, machine.rolling, self._discard)

    async def first_index(self) -> Index:
        history = self._database.stamp.history
        index = await self._confirmed_index()
        await asyncio.to_thread(self._cache.record_confirmed, history)
        return index

    def late_heartbeats(self) -> int:
        return 0

    async def debug_status(self) -> Mapping[str, object]:
        status = self._log.status()
        return {
            "id": f"{status.member_id:x}",
            "term": status.term,
            "commit": status.commit_index,
            "lead": f"{status.leader_id:x}",
            "raftState": "StateLeader" if status.leads else "StateFollower",
            "applied": self._cache.store.applied_index,
            "progress": {},
        }

    def stalled_seconds(self) -> float:
        return self._log.delays.stalled_seconds

    def peer_causes(self) -> Sequence[Cause]:
        return [*super().peer_causes(), *self._log.delay_causes()]

    def awaits_refill(self) -> bool:
        return False

    def follow_version(self, version: ClusterVersion) -> None:
        """Do nothing: the format in the database does not depend on the cluster version."""

    async def _confirmed_index(self) -> Index:
        """Wait for an index that a writer has confirmed since this node started."""
        while True:
            try:
                return await self._log.read_index()
            except NoLeader:
                await asyncio.sleep(RETRY_SECONDS)

    def _discard(self, reason: str) -> None:
        if reason == DIFFERS:
            self._cache.invalidate()
        else:
            self._cache.request_rebuild()
        directory = self._cache.data_dir.path
        self._on_fatal(
            LogError(f"the cache in {directory} will be rebuilt at the next start: {reason}")
        )
