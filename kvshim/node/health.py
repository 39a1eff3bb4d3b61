"""The health of a node, for the health pages."""

from kvshim.advice.detection import is_kubeadm_pod
from kvshim.base.errors import ClusterHasNoLeader, CorruptCluster, MemberWithdrawn
from kvshim.node.components import Components
from kvshim.pb.etcd import rpc_pb2

PROBE_KEY = b"health"
"""A key that need not exist: reading it proves that reads work."""


class NodeHealth:
    """Implements `kvshim.serving.http.health.HealthSource`. Event loop."""

    def __init__(self, parts: Components) -> None:
        self._parts = parts

    async def linearizable_read(self) -> None:
        """Make a linearizable read; raises the error that a client would get.

        Also fails if writes would, which a read alone misses: it needs neither the writer nor all
        privileges. A member without data only needs a leader, since another member serves its
        clients.
        """
        if self._parts.integrity.corruption_handler.is_rebuilding():
            raise CorruptCluster
        # kubeadm's startup probe would end a long check of the store, at every start.
        if self._parts.integrity.corruption_handler.is_withdrawn and not is_kubeadm_pod():
            raise MemberWithdrawn
        self._parts.context.write_gate.check()
        dataless = self._parts.membership.dataless
        if dataless.forwards:
            if not dataless.leader_id:
                raise ClusterHasNoLeader
            return
        await self._parts.own_log.peer_checks.first_result()
        await self._parts.context.reader.confirmed()
        if self._parts.own_log.obstacle() is not None:
            raise ClusterHasNoLeader
        await self.serializable_read()

    async def serializable_read(self) -> None:
        """Read this member's own store."""
        await self._parts.context.reader.read_short(lambda view: view.get(PROBE_KEY))

    def alarms(self) -> list[int]:
        """Types of the active alarms. Known damage counts as CORRUPT, even without the alarm.

        Not during a rebuild, which a liveness probe of /health?serializable=true would then kill.
        """
        handler = self._parts.integrity.corruption_handler
        own = [rpc_pb2.CORRUPT] if handler.is_damaged and not handler.is_rebuilding() else []
        return [*own, *(alarm for _, alarm in self._parts.membership.alarms())]

    def has_leader(self) -> bool:
        """True while a leader is known that can write."""
        return self._parts.peers.leader_id() != 0 and self._parts.own_log.obstacle() is None

    def why_leaderless(self) -> str:
        """The reason, as `kvshim status` shows it."""
        parts = self._parts
        return (parts.own_log.obstacle() or parts.operator.status.why_leaderless()).text

    def is_learner(self) -> bool:
        """Is this a member that refuses clients, as etcd's learners do?"""
        return self._parts.context.registry.refuses_clients()
