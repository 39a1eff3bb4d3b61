"""Checks what callers may do while authentication is on.

While it is off, this costs one test of a flag. These are the checks that etcd makes before a
request has any effect: for administrators' calls, and for everything that is answered without the
log. Apply checks what the log carries, by the user and revision that `ClientProposals` adds to each
command. The rules are those of etcd's `server/etcdserver/v3_server.go` and `api/v3rpc`. Event loop.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import replace
from typing import Any

from google.protobuf.message import Message

from kvshim.auth.state import NOBODY, AuthState, CallerIdentity
from kvshim.auth.watch_permit import WatchPermit
from kvshim.base.errors import (
    AuthOldRevision,
    InvalidAuthToken,
    PermissionDenied,
    RequestError,
    UserEmpty,
)
from kvshim.base.requests import Range, Txn
from kvshim.base.rpc import (
    AnyRequest,
    Call,
    Method,
    PendingReply,
    Reply,
    Served,
    ServerStream,
    StreamHandler,
    Unary,
    UnaryHandler,
    reply_of,
)
from kvshim.base.types import KeyRange, LeaseID
from kvshim.cluster.reads.reader import Reader
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.api import validate
from kvshim.serving.api.authenticator import Authenticator
from kvshim.store.apply.permission_checks import check_lease_reads, check_lease_writes, check_txn
from kvshim.store.apply.txn import is_serializable
from kvshim.store.mvcc.view import ReadView
from raft.aio.tracebacks import drop_tracebacks

ADMINS_ONLY = (
    "/etcdserverpb.KV/Compact",
    "/etcdserverpb.Cluster/MemberAdd",
    "/etcdserverpb.Cluster/MemberRemove",
    "/etcdserverpb.Cluster/MemberUpdate",
    "/etcdserverpb.Cluster/MemberPromote",
    "/etcdserverpb.Maintenance/Defragment",
    "/etcdserverpb.Maintenance/Hash",
    "/etcdserverpb.Maintenance/HashKV",
    "/etcdserverpb.Maintenance/Snapshot",
    "/etcdserverpb.Maintenance/MoveLeader",
    "/etcdserverpb.Maintenance/Downgrade",
)
USERS_ONLY = (
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Lease/LeaseGrant",
    "/etcdserverpb.Lease/LeaseRevoke",
)
WAITING_READS = (
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.Lease/LeaseTimeToLive",
    "/etcdserverpb.Cluster/MemberList",
)
"""Methods that may wait for the store and then read it. Authentication may begin meanwhile."""

type _UnaryRule = Callable[[UnaryHandler, Any, Call], Awaitable[Reply]]
type _StreamRule = Callable[[StreamHandler, Any, Call], AsyncIterator[Message | bytes]]

_WATCH_REASONS: Mapping[type[RequestError], str] = {
    InvalidAuthToken: "Unauthenticated",
    AuthOldRevision: "InvalidArgument",
    UserEmpty: "InvalidArgument",
}


class Authorizer:
    """Wraps the methods that need a check."""

    def __init__(self, auth: Authenticator, reader: Reader, txn_ops_max: int) -> None:
        self.registry = auth.registry
        self._auth = auth
        self._reader = reader
        self._txn_ops_max = txn_ops_max
        self._unary: dict[str, _UnaryRule] = {
            **dict.fromkeys(ADMINS_ONLY, self._by_admin),
            **dict.fromkeys(USERS_ONLY, self._by_user),
            "/etcdserverpb.KV/Range": self._range,
            "/etcdserverpb.KV/Txn": self._txn,
            "/etcdserverpb.Lease/LeaseTimeToLive": self._time_to_live,
            "/etcdserverpb.Lease/LeaseLeases": self._leases,
            "/etcdserverpb.Maintenance/Alarm": self._alarm,
        }
        self._streams: dict[str, _StreamRule] = {
            "/etcdserverpb.KV/RangeStream": self._range_stream,
            "/etcdserverpb.Maintenance/Snapshot": self._streamed_by_admin,
        }

    def restrict(self, methods: Sequence[Method]) -> list[Method]:
        """The same methods with their checks."""
        return [self._restricted(method) for method in methods]

    def _restricted(self, method: Method) -> Method:
        registry = self.registry
        match method:
            case Unary(path=path) if path in self._unary:
                handler, rule = method.handler, self._unary[path]

                def serve(request: AnyRequest, call: Call) -> Served:
                    if registry.state.enabled:
                        return rule(handler, request, call)
                    return handler(request, call)

                def serve_read(request: AnyRequest, call: Call) -> Served:
                    if registry.state.enabled:
                        return rule(handler, request, call)
                    served = handler(request, call)
                    if isinstance(served, (bytes, PendingReply)) and not registry.state.enabled:
                        return served
                    return self._unless_enabled(served, method, request, call)

                return replace(method, handler=serve_read if path in WAITING_READS else serve)
            case ServerStream(path=path) if path in self._streams:
                streamed, stream_rule = method.handler, self._streams[path]

                def stream(request: AnyRequest, call: Call) -> AsyncIterator[Message | bytes]:
                    if registry.state.enabled:
                        return stream_rule(streamed, request, call)
                    return self._streamed_unless_enabled(method, request, call)

                return replace(method, handler=stream)
            case _:
                return method

    async def _unless_enabled(
        self, unchecked: Served, method: Unary, request: AnyRequest, call: Call
    ) -> Reply:
        """The answer to a call that came while authentication was off at this member.

        If it is on after a read, the answer may hold what was written under its protection. The
        read is then made again, with its check.
        """
        reply = await reply_of(unchecked)
        if not self.registry.state.enabled or self._writes(request):
            return reply
        return await self._unary[method.path](method.handler, request, call)

    async def _streamed_unless_enabled(
        self, method: ServerStream, request: AnyRequest, call: Call
    ) -> AsyncIterator[Message | bytes]:
        """The same for a stream, whose revision is fixed before its first message."""
        async with _closing(method.handler(request, call)) as replies:
            first = await anext(replies)
            if not self.registry.state.enabled:
                yield first
                del first  # it may be large, and the stream long
                async for reply in replies:
                    yield reply
                return
        async with _closing(self._streams[method.path](method.handler, request, call)) as replies:
            async for reply in replies:
                yield reply

    def _writes(self, request: AnyRequest) -> bool:
        return isinstance(request, Txn) and validate.check_txn(request, self._txn_ops_max)

    # --- for streams in both directions, which check each message -------------------------------

    async def check_renewals(self, call: Call, leases: Sequence[LeaseID]) -> int:
        """Return how many leases, from the first on, the caller may renew; raise if it is none.

        The caller must be allowed to write all keys of a lease. As in etcd, by what this member has
        applied: a renewal must not wait for a long command.
        """
        if not self.registry.state.enabled:
            return len(leases)
        caller = await self._auth.require(call)
        state = self.registry.state
        if state.is_admin(caller):
            return len(leases)
        allowed = await self._reader.read(lambda view: _count_allowed(state, view, caller, leases))
        self._refuse_changed(state)
        return allowed

    async def permit_watch(self, call: Call, keys: KeyRange) -> WatchPermit | str:
        """The caller's permit to watch these keys, or the refusal in etcd's words."""
        try:
            caller = await self._auth.identify(call) or NOBODY
            return WatchPermit(self.registry, caller, keys)
        except RequestError as error:
            drop_tracebacks(error)
            refusal = error if type(error) in _WATCH_REASONS else PermissionDenied()
            code = _WATCH_REASONS.get(type(refusal), "PermissionDenied")
            return f"rpc error: code = {code} desc = {refusal.message}"

    # --- rules ---------------------------------------------------------------------------------

    async def _by_admin(self, handler: UnaryHandler, request: AnyRequest, call: Call) -> Reply:
        await self._auth.require_admin(call)
        return await reply_of(handler(request, call))

    async def _streamed_by_admin(
        self, handler: StreamHandler, request: AnyRequest, call: Call
    ) -> AsyncIterator[Message | bytes]:
        await self._auth.require_admin(call)
        async with _closing(handler(request, call)) as replies:
            async for reply in replies:
                yield reply

    async def _by_user(self, handler: UnaryHandler, request: AnyRequest, call: Call) -> Reply:
        await self._auth.require(call)
        return await reply_of(handler(request, call))

    async def _alarm(
        self, handler: UnaryHandler, request: rpc_pb2.AlarmRequest, call: Call
    ) -> Reply:
        rule = self._by_user if request.action == request.GET else self._by_admin
        return await rule(handler, request, call)

    async def _range(self, handler: UnaryHandler, request: Range, call: Call) -> Reply:
        validate.check_range(request)
        caller = await self._check_read(request, call)
        reply = await reply_of(handler(request, call))
        self._check_unchanged(caller)
        return reply

    async def _range_stream(
        self, handler: StreamHandler, request: Range, call: Call
    ) -> AsyncIterator[Message | bytes]:
        validate.check_range_stream(request)
        caller = await self._check_read(request, call)
        async with _closing(handler(request, call)) as chunks:
            async for chunk in chunks:
                yield chunk
        self._check_unchanged(caller)

    async def _check_read(self, request: Range, call: Call) -> CallerIdentity:
        """The caller, after a check that it may read the range.

        For a linearizable request the check runs at a linearizable point.
        """
        if request.must_wait:
            await self._reader.linearizable()
            request.has_waited = True  # the handler need not wait a second time
        caller = await self._auth.identify(call) or NOBODY
        self.registry.state.check_read(caller, KeyRange.of(request.key, request.range_end))
        return caller

    async def _txn(self, handler: UnaryHandler, request: Txn, call: Call) -> Reply:
        """Check a read-only transaction. Apply checks one that writes."""
        if self._writes(request):
            return await reply_of(handler(request, call))
        if not is_serializable(request):
            await self._reader.linearizable()
        caller = await self._auth.identify(call) or NOBODY
        state = self.registry.state
        await self._reader.read(lambda view: check_txn(state, view, caller, request))
        reply = await reply_of(handler(request, call))
        self._check_unchanged(caller)
        return reply

    async def _time_to_live(
        self, handler: UnaryHandler, request: rpc_pb2.LeaseTimeToLiveRequest, call: Call
    ) -> Reply:
        """Every user may read the remaining time. The keys are for users who may read them."""
        caller = await self._auth.require(call)
        if not request.keys:
            return await reply_of(handler(request, call))
        await self._reader.linearizable()
        state = self.registry.state
        await self._reader.read(lambda view: check_lease_reads(state, view, caller, request.ID))
        reply = await reply_of(handler(request, call))
        self._refuse_changed(state)
        return reply

    async def _leases(
        self, handler: UnaryHandler, request: rpc_pb2.LeaseLeasesRequest, call: Call
    ) -> Reply:
        """Only for users who may read the keys of all leases."""
        caller = await self._auth.require(call)
        state = self.registry.state
        if not state.is_admin(caller):
            await self._reader.read(lambda view: _check_all_leases(state, view, caller))
        self._refuse_changed(state)
        return await reply_of(handler(request, call))

    def _refuse_changed(self, state: AuthState) -> None:
        """Raise when users or permissions have changed since a check by `state`."""
        if self.registry.state.revision != state.revision:
            raise AuthOldRevision

    def _check_unchanged(self, caller: CallerIdentity) -> None:
        """Raise when users or permissions have changed since the check: the answer may not be for
        `caller`.
        """
        if self.registry.state.revision != caller.revision != 0:
            raise AuthOldRevision


def _closing(
    replies: AsyncIterator[Message | bytes],
) -> aclosing[AsyncGenerator[Message | bytes]]:
    """Pass on the end of a stream, so that its handler frees at once what it holds."""
    assert isinstance(replies, AsyncGenerator)
    return aclosing(replies)


def _count_allowed(
    state: AuthState, view: ReadView, caller: CallerIdentity, leases: Sequence[LeaseID]
) -> int:
    for count, lease in enumerate(leases):
        try:
            check_lease_writes(state, view, caller, lease)
        except RequestError:
            if count == 0:
                raise
            return count
    return len(leases)


def _check_all_leases(state: AuthState, view: ReadView, caller: CallerIdentity) -> None:
    for lease in view.leases():
        check_lease_reads(state, view, caller, lease.id)
