"""Renews leases and reads their remaining time on any member. Only the leader tracks deadlines.

`LeasePrimacy` makes the lessor primary while this member leads in a confirmed term. `LeaseCalls`
answers from a primary lessor, and otherwise calls the leader. Event loop.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from kvshim.base.errors import (
    ClusterHasNoLeader,
    LeaseNotFound,
    RequestError,
    RequestTimedOut,
    ServerStopped,
)
from kvshim.base.types import LeaseID
from kvshim.cluster.leases.lessor import Lessor, NotPrimary
from kvshim.cluster.membership.member_calls import (
    LEASE_TTL,
    LEASES_KEEPALIVE,
    MemberCalls,
)
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.cluster.reads.reader import Reader
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.member_pb2 import RenewLeasesAnswer, RenewLeasesRequest

RETRY_SECONDS = 0.05
"""The pause between attempts to reach a leader, as in etcd."""


class LeasePrimacy:
    """Promotes the lessor once this member leads in a confirmed term, and demotes it afterwards.

    In a confirmed term the store has applied all entries that earlier leaders committed, including
    the renewals that cleared a checkpoint. Event loop.
    """

    def __init__(self, lessor: Lessor, reader: Reader, leadership: Leadership) -> None:
        self._lessor = lessor
        self._reader = reader
        self._leadership = leadership
        self._task: asyncio.Task[None] | None = None
        self._is_interrupted = False
        lessor.demote()
        leadership.on_change(self._on_leader_change)

    def interrupt(self, is_unavailable: bool) -> None:  # noqa: FBT001
        """Let no lease expire while the log's database is unavailable and no client can renew."""
        self._is_interrupted = is_unavailable
        self._on_leader_change()

    def stop(self) -> None:
        """Cancel a promotion in progress."""
        if self._task is not None:
            self._task.cancel()
            self._task = None

    def _on_leader_change(self) -> None:
        self.stop()
        self._lessor.demote()
        if self._leadership.leads and not self._is_interrupted:
            self._task = asyncio.get_running_loop().create_task(self._promote())

    async def _promote(self) -> None:
        while True:
            try:
                await self._reader.confirmed()
            except ServerStopped:
                return
            except RequestError:
                await asyncio.sleep(RETRY_SECONDS)
            else:
                self._lessor.promote(self._leadership.election_seconds)
                return


class LeaseCalls:
    """`keep_alive` and `time_to_live` on any member; the `handle_` methods answer other members.

    After any error a call to the leader is repeated until the request timeout, since both calls are
    idempotent. Without `leadership` or `calls` a call can only wait until this member's lessor is
    primary.
    """

    def __init__(
        self,
        lessor: Lessor,
        reader: Reader,
        leadership: Leadership | None = None,
        calls: MemberCalls | None = None,
        timeout_seconds: float = 7.0,
    ) -> None:
        self._lessor = lessor
        self._reader = reader
        self._leadership = leadership
        self._calls = calls
        self._timeout_seconds = timeout_seconds
        self._attempts: set[asyncio.Timeout] = set()
        if leadership is not None:
            leadership.on_change(self._on_leader_change)

    async def keep_alive(self, leases: Sequence[LeaseID]) -> Sequence[int]:
        """Renew leases with one confirmation; returns their TTLs in seconds, 0 if a lease is gone.

        After the request timeout it raises `ClusterHasNoLeader` or `RequestTimedOut`.
        """
        return await self._at_leader(
            lambda: self._renew_locally(leases), lambda calls: self._renew_at_leader(calls, leases)
        )

    async def time_to_live(self, lease: LeaseID) -> tuple[int, int]:
        """Return (seconds left, granted seconds). Raises `LeaseNotFound`, and as `keep_alive`."""
        return await self._at_leader(
            lambda: self._ttl_locally(lease), lambda calls: self._ttl_at_leader(calls, lease)
        )

    async def handle_keepalives(self, request: RenewLeasesRequest) -> RenewLeasesAnswer:
        """Answer `LEASES_KEEPALIVE`. Raises `ClusterHasNoLeader` unless this member is primary."""
        try:
            ttls = await self._renew_locally([LeaseID(lease) for lease in request.leases])
        except NotPrimary:
            raise ClusterHasNoLeader from None
        return RenewLeasesAnswer(ttls=ttls)

    async def handle_ttl(
        self, request: rpc_pb2.LeaseTimeToLiveRequest
    ) -> rpc_pb2.LeaseTimeToLiveResponse:
        """Answer `LEASE_TTL`. Raises `ClusterHasNoLeader` when this member is not primary."""
        response = rpc_pb2.LeaseTimeToLiveResponse(ID=request.ID, TTL=-1)
        try:
            response.TTL, response.grantedTTL = await self._ttl_locally(LeaseID(request.ID))
        except LeaseNotFound:
            response.TTL = -1
        except NotPrimary:
            raise ClusterHasNoLeader from None
        return response

    async def _renew_locally(self, leases: Sequence[LeaseID]) -> Sequence[int]:
        self._lessor.extend(leases)  # none expires while the confirmation waits for a slow disk
        if self._lessor.has_all(leases):
            # As in etcd, this does not wait for apply: a long command would let leases expire.
            await self._reader.leader_confirmed()
        else:
            await self._reader.confirmed()  # one may have been granted just before this call
        return await self._lessor.keep_alive(leases)

    async def _renew_at_leader(
        self, calls: MemberCalls, leases: Sequence[LeaseID]
    ) -> Sequence[int]:
        request = RenewLeasesRequest(leases=leases)
        return (await calls.ask_leader(LEASES_KEEPALIVE, request, self._timeout_seconds)).ttls

    async def _ttl_at_leader(self, calls: MemberCalls, lease: LeaseID) -> tuple[int, int]:
        request = rpc_pb2.LeaseTimeToLiveRequest(ID=lease)
        response = await calls.ask_leader(LEASE_TTL, request, self._timeout_seconds)
        if response.grantedTTL == 0:
            raise LeaseNotFound
        return response.TTL, response.grantedTTL

    async def _ttl_locally(self, lease: LeaseID) -> tuple[int, int]:
        if not self._lessor.primary:
            raise NotPrimary
        await self._reader.confirmed()
        return self._lessor.time_to_live(lease)

    async def _at_leader[T](
        self,
        local_call: Callable[[], Awaitable[T]],
        leader_call: Callable[[MemberCalls], Awaitable[T]],
    ) -> T:
        try:
            return await local_call()
        except NotPrimary:
            pass
        leadership, calls = self._leadership, self._calls
        try:
            async with asyncio.timeout(self._timeout_seconds):
                while True:
                    if leadership is not None:
                        await leadership.wait_for_leader()
                    try:
                        if leadership is None or leadership.leads or calls is None:
                            return await local_call()
                        return await self._until_leader_changes(leader_call(calls))
                    except LeaseNotFound, ServerStopped:
                        raise
                    except Exception:
                        await asyncio.sleep(RETRY_SECONDS)
        except TimeoutError:
            has_leader = leadership is not None and leadership.has_leader
            raise (RequestTimedOut if has_leader else ClusterHasNoLeader) from None

    async def _until_leader_changes[T](self, call: Awaitable[T]) -> T:
        """Wait for a slow leader, but not for a replaced one: that raises TimeoutError."""
        async with asyncio.timeout(None) as attempt:
            self._attempts.add(attempt)
            try:
                return await call
            finally:
                self._attempts.discard(attempt)

    def _on_leader_change(self) -> None:
        while self._attempts:
            self._attempts.pop().reschedule(0)
