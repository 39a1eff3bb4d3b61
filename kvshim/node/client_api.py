"""The methods that clients can call: the services of `kvshim.serving.api`, made for one node.

Event loop.
"""

from kvshim.base.errors import MemberWithdrawn, NotSupportedForLearner
from kvshim.base.rpc import Method
from kvshim.cluster.membership.timing import lease_ttl_min_seconds
from kvshim.node.components import Components
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.serving.api.auth import AuthService
from kvshim.serving.api.authorization import Authorizer
from kvshim.serving.api.client_proposals import ClientProposals
from kvshim.serving.api.cluster import ClusterService
from kvshim.serving.api.election import ElectionService
from kvshim.serving.api.header import Headers
from kvshim.serving.api.health import HealthService
from kvshim.serving.api.interceptors import intercept
from kvshim.serving.api.kv import KVService
from kvshim.serving.api.lease import LeaseService
from kvshim.serving.api.local_client import LocalClient
from kvshim.serving.api.lock import LockService
from kvshim.serving.api.maintenance import MaintenanceService
from kvshim.serving.api.range_stream import RangeStreamService
from kvshim.serving.api.reflection import ReflectionService, service_names
from kvshim.serving.api.snapshots import Snapshots
from kvshim.serving.api.watch import WatchService
from kvshim.serving.transport.options import GRPC_OVERHEAD_BYTES


class ClientApi:
    """etcd's services on one node. `health` is the service that reports a stop."""

    def __init__(self, parts: Components) -> None:
        self._parts = parts
        context = parts.context
        self._headers = Headers(
            context.cluster_id, context.registry.own_id, context.store, context.log
        )
        self.health = HealthService()
        self._serving: Member | None = None
        """This member's entry, once it serves clients. It is checked again when it changes."""

    def methods(self) -> list[Method]:
        """Make all methods, with the checks that apply to every call. Called once."""
        parts, context, headers = self._parts, self._parts.context, self._headers
        config, reader, gate = context.config, context.reader, context.write_gate
        changes = ClientProposals(context.proposer, parts.delivery.quota, headers, parts.auth, gate)
        access = Authorizer(parts.auth, reader, config.max_txn_ops)
        has_failed = parts.integrity.corruption_handler.has_failed
        can_rebuild = bool(config.datastore_endpoint) and not has_failed
        services = (
            KVService(
                changes=changes,
                reader=reader,
                hub=parts.delivery.hub,
                physical=parts.delivery.physical,
                headers=headers,
                txn_ops_max=config.max_txn_ops,
                verifies_values=not can_rebuild,
            ),
            RangeStreamService(reader, headers),
            self._watches(access),
            self._leases(changes, access),
            AuthService(changes, reader, parts.auth, headers),
            ClusterService(context.registry, reader, headers, gate),
            self._maintenance(changes),
            self.health,
        )
        methods = [method for service in services for method in service.methods()]
        methods = access.restrict(methods)
        own = LocalClient(methods)
        methods += LockService(own).methods() + ElectionService(own).methods()
        methods += ReflectionService(service_names(methods)).methods()
        slow_seconds = config.warning_unary_request_duration_s
        return intercept(methods, context.leadership, context.logger, slow_seconds, self._refuses)

    def check_again(self) -> None:
        """The member may no longer serve clients, although its entry is the same."""
        self._serving = None

    def _refuses(self) -> bool:
        """Are clients refused as by etcd's learners?

        A member without data refuses all calls, even those that a learner serves. Calls reach it
        after `member add`, on connections from before it became a spare, and through grpcio, which
        cannot forward them.
        """
        registry = self._parts.context.registry
        if registry.own is not None and registry.own is self._serving:  # asked for every call
            return False
        dataless = self._parts.membership.dataless
        if dataless.forwards or dataless.lacks_data:
            raise NotSupportedForLearner
        if self._parts.integrity.corruption_handler.is_withdrawn:
            raise MemberWithdrawn
        if registry.refuses_clients():
            return True
        self._serving = registry.own
        return False

    def _maintenance(self, changes: ClientProposals) -> MaintenanceService:
        context, metrics = self._parts.context, self._parts.metrics
        store, config = context.store, context.config
        return MaintenanceService(
            store=store,
            log=context.log,
            changes=changes,
            reader=context.reader,
            alarms=context.alarms,
            headers=self._headers,
            snapshots=Snapshots(
                store,
                context.reader,
                config.data_dir,
                lambda: store.backend.bytes_in_use,
                context.logger,
                on_sent=metrics.disk.backup_seconds.observe,
            ),
            version=context.version,
            sizes=lambda: store.backend.sizes(),  # noqa: PLW0108 - snapshots replace it
            quota_bytes=config.quota_backend_bytes,
            reserve=self._parts.upkeep.reserve,
            physical=self._parts.delivery.physical,
            metrics=metrics.mvcc,
        )

    def _leases(self, changes: ClientProposals, access: Authorizer) -> LeaseService:
        parts, context = self._parts, self._parts.context
        config = context.config
        service = LeaseService(
            calls=parts.leases.calls,
            changes=changes,
            reader=context.reader,
            lessor=parts.delivery.lessor,
            headers=self._headers,
            access=access,
            ttl_min_seconds=lease_ttl_min_seconds(config.heartbeat_ms, config.election_ms),
        )
        context.leadership.on_leaderless(service.leader_lost)
        return service

    def _watches(self, access: Authorizer) -> WatchService:
        context = self._parts.context
        service = WatchService(
            self._parts.delivery.hub,
            self._headers.encode,
            context.config.max_request_bytes + GRPC_OVERHEAD_BYTES,
            lambda: context.leadership.has_leader,
            access,
            metrics=self._parts.metrics.watch,
        )
        context.leadership.on_leaderless(service.leader_lost)
        return service
