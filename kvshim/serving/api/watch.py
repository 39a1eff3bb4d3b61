"""The Watch service: passes requests to a stream's watchers, and responses to the client.

Each stream has one reader task and one sender task, in one task group. Both end with the call.
Event loop.
"""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from kvshim.base import errors
from kvshim.base.rpc import Bidi, BidiCall, Method
from kvshim.base.types import EventKind, KeyRange, Revision
from kvshim.metrics.storage import WatchMetrics
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.api.authorization import Authorizer
from kvshim.serving.api.interceptors import requires_leader
from kvshim.store.watch.encode import HeaderOf
from kvshim.store.watch.hub import Hub
from kvshim.store.watch.sender import send_all
from kvshim.store.watch.stream import WatchStream
from kvshim.store.watch.watcher import WatchSpec
from raft.aio.tracebacks import drop_tracebacks

_EXCLUDED_BY_FILTER = {
    rpc_pb2.WatchCreateRequest.NOPUT: EventKind.PUT,
    rpc_pb2.WatchCreateRequest.NODELETE: EventKind.DELETE,
}


class WatchService:
    """`/etcdserverpb.Watch`.

    `max_response_bytes` is etcd's limit for fragments: the largest request plus 512 KiB.
    """

    def __init__(
        self,
        hub: Hub,
        header: HeaderOf,
        max_response_bytes: int,
        has_leader: Callable[[], bool] = lambda: True,
        access: Authorizer | None = None,
        *,
        metrics: WatchMetrics | None = None,
    ) -> None:
        self._hub = hub
        self._header = header
        self._max_response_bytes = max_response_bytes
        self._has_leader = has_leader
        self._access = access
        self._metrics = metrics
        self._leader_streams: set[WatchStream] = set()

    def methods(self) -> list[Method]:
        """The methods of the service, for a transport."""
        return [Bidi("/etcdserverpb.Watch/Watch", rpc_pb2.WatchRequest, self.watch)]

    def leader_lost(self) -> None:
        """End the streams that require a leader.

        Called after three election timeouts without one.
        """
        for stream in self._leader_streams:
            stream.fail(errors.ClusterHasNoLeader())

    async def watch(self, call: BidiCall) -> None:
        """Serve one stream until the client leaves or the stream fails."""
        leader_required = requires_leader(call)
        if leader_required and not self._has_leader():
            raise errors.ClusterHasNoLeader
        stream = self._hub.open_stream(call.peer)
        if leader_required:
            self._leader_streams.add(stream)
        failure: BaseException | None = None
        try:
            await self._serve(call, stream)
        except BaseExceptionGroup as group:
            failure = _first(group)
            drop_tracebacks(group)
        except asyncio.CancelledError as cancelled:
            drop_tracebacks(cancelled)  # a frame of the task group holds it
            raise
        finally:
            self._leader_streams.discard(stream)
            stream.close()
        if failure is not None:
            try:
                raise failure  # inside `except` it would refer to the group, which refers to it
            finally:
                del failure  # its traceback refers to this frame

    async def _serve(self, call: BidiCall, stream: WatchStream) -> None:
        async with asyncio.TaskGroup() as tasks:
            sending = send_all(call, stream, self._header, self._max_response_bytes, self._metrics)
            for work in (self._receive(call, stream), sending):
                tasks.create_task(work).add_done_callback(partial(_end_if_cancelled, stream))
            # A client that half-closes still gets its events, so only a failure ends the stream.
            await stream.failure

    async def _receive(self, call: BidiCall, stream: WatchStream) -> None:
        while (request := await call.receive()) is not None:
            assert isinstance(request, rpc_pb2.WatchRequest)
            match request.WhichOneof("request_union"):
                case "create_request":
                    await self._create(call, stream, _spec(request.create_request))
                case "cancel_request":
                    stream.cancel(request.cancel_request.watch_id)
                case "progress_request":
                    stream.request_progress()
                    stream.subscribe_to_progress()
                case None:
                    pass  # etcd ignores unknown requests
            await stream.outbox.wait_for_capacity()

    async def _create(self, call: BidiCall, stream: WatchStream, spec: WatchSpec) -> None:
        """Create a watcher. Unlike etcd's, it ends with its permission."""
        if self._access is not None and spec.start_revision >= 0:
            permit = await self._access.permit_watch(call, spec.keys)
            if isinstance(permit, str):
                stream.refuse(permit)
                return
            spec = replace(spec, permit=permit)
        stream.create(spec)


def _end_if_cancelled(stream: WatchStream, task: asyncio.Task[None]) -> None:
    """End the stream of a cancelled task.

    A task group ignores that; here it means that the client left.
    """
    if task.cancelled():
        stream.failure.cancel()


def _spec(request: rpc_pb2.WatchCreateRequest) -> WatchSpec:
    return WatchSpec(
        keys=KeyRange.of(request.key or b"\x00", request.range_end),
        start_revision=Revision(request.start_revision),
        watch_id=request.watch_id,
        excluded=frozenset(
            _EXCLUDED_BY_FILTER[kind] for kind in request.filters if kind in _EXCLUDED_BY_FILTER
        ),
        prev_kv=request.prev_kv,
        fragment=request.fragment,
        progress_notify=request.progress_notify,
    )


def _first(group: BaseExceptionGroup[BaseException]) -> BaseException:
    """The error that ended the stream; the others only followed from it."""
    first = group.exceptions[0]
    return _first(first) if isinstance(first, BaseExceptionGroup) else first
