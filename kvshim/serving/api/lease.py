"""etcdserverpb.Lease: granting, renewing, revoking and listing leases."""

import asyncio
from collections.abc import Sequence

from kvshim.base.errors import LeaseNotFound
from kvshim.base.rpc import Bidi, BidiCall, Call, Method, Reply, Unary
from kvshim.base.types import LeaseID
from kvshim.cluster.leases.calls import LeaseCalls
from kvshim.cluster.leases.lessor import Lessor
from kvshim.cluster.reads.reader import Reader
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.api.authorization import Authorizer
from kvshim.serving.api.client_proposals import ClientProposals
from kvshim.serving.api.header import Headers
from kvshim.serving.api.leader_streams import LeaderStreams
from kvshim.serving.api.renewal_queue import RenewalQueue, renewal_response
from kvshim.store.apply.commands import Command
from raft.aio.futures import retrieve_error


class LeaseService:
    """Handlers of Lease. Event loop.

    `ttl_min_seconds` is the shortest time to live: one and a half election timeouts. `calls`
    reaches the leader; without it this member is the only one.
    """

    def __init__(
        self,
        *,
        changes: ClientProposals,
        reader: Reader,
        lessor: Lessor,
        headers: Headers,
        ttl_min_seconds: int,
        access: Authorizer,
        calls: LeaseCalls | None = None,
    ) -> None:
        self._proposals = changes
        self._reader = reader
        self._lessor = lessor
        self._headers = headers
        self._calls = calls or LeaseCalls(lessor, reader)
        self._access = access
        self._ttl_min_seconds = ttl_min_seconds
        self._leader_streams = LeaderStreams()
        self.leader_lost = self._leader_streams.leader_lost
        """Call it when there was no leader for three election timeouts."""

    def methods(self) -> list[Method]:
        """The service's table. LeaseLeases has an equivalent older name in etcd's API."""
        lease = "/etcdserverpb.Lease/"
        return [
            Unary(lease + "LeaseGrant", rpc_pb2.LeaseGrantRequest, self.grant),
            Unary(lease + "LeaseRevoke", rpc_pb2.LeaseRevokeRequest, self.revoke),
            Bidi(lease + "LeaseKeepAlive", rpc_pb2.LeaseKeepAliveRequest, self.keep_alive),
            Unary(lease + "LeaseTimeToLive", rpc_pb2.LeaseTimeToLiveRequest, self.time_to_live),
            Unary(lease + "LeaseLeases", rpc_pb2.LeaseLeasesRequest, self.leases),
        ]

    async def grant(self, request: rpc_pb2.LeaseGrantRequest, call: Call) -> Reply:
        """Create a lease. Its id and the raised time to live are chosen before proposing."""
        granted = rpc_pb2.LeaseGrantRequest(
            ID=request.ID or self._proposals.new_id(),
            TTL=max(request.TTL, self._ttl_min_seconds),
        )
        command = Command("lease_grant", granted)
        return await self._proposals.propose(command, rpc_pb2.LeaseGrantResponse, call)

    async def revoke(self, request: rpc_pb2.LeaseRevokeRequest, call: Call) -> Reply:
        """End a lease now and delete its keys."""
        command = Command("lease_revoke", request)
        return await self._proposals.propose(command, rpc_pb2.LeaseRevokeResponse, call)

    async def keep_alive(self, call: BidiCall) -> None:
        """Renew each lease that the client names.

        An unknown or expired one is answered with TTL 0. Requests that arrive while earlier ones
        are answered share the next confirmation of the leader; answers keep their order.
        """
        async with self._leader_streams.of(call):
            await self._keep_alive(call)

    async def _keep_alive(self, call: BidiCall) -> None:
        queue = RenewalQueue()
        reading = asyncio.create_task(queue.fill(call))
        reading.add_done_callback(retrieve_error)
        try:
            while leases := await queue.take():
                while leases:
                    allowed = await self._access.check_renewals(call, leases)
                    await self._renew(call, leases[:allowed])
                    leases = leases[allowed:]
            await reading
        finally:
            reading.cancel()
            del reading  # its error's traceback holds this frame, which would be a cycle

    async def _renew(self, call: BidiCall, leases: Sequence[LeaseID]) -> None:
        # Created before the renewal: no client sees a lease alive at the revision that ended it.
        header = self._headers.encode_present()
        for lease, ttl in zip(leases, await self._calls.keep_alive(leases), strict=True):
            await call.send(renewal_response(header, lease, ttl))

    async def time_to_live(self, request: rpc_pb2.LeaseTimeToLiveRequest, _call: Call) -> Reply:
        """Seconds left, -1 for an unknown lease, and the attached keys if asked for."""
        response = rpc_pb2.LeaseTimeToLiveResponse(ID=request.ID, TTL=-1)
        lease = LeaseID(request.ID)
        try:
            response.TTL, response.grantedTTL = await self._calls.time_to_live(lease)
        except LeaseNotFound:
            response.header.CopyFrom(self._headers.make())
            return response
        if request.keys:
            # The leader may know a lease that is not applied here yet.
            await self._reader.linearizable()
            response.keys.extend(await self._reader.read(lambda view: view.lease_keys(lease)))
        response.header.CopyFrom(self._headers.make())
        return response

    async def leases(self, _request: rpc_pb2.LeaseLeasesRequest, _call: Call) -> Reply:
        """All leases, in order of expiry."""
        statuses = [rpc_pb2.LeaseStatus(ID=lease) for lease in self._lessor.leases()]
        return rpc_pb2.LeaseLeasesResponse(header=self._headers.make(), leases=statuses)
