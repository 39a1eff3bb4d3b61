"""A client of this server inside the server: the base of etcd's Lock and Election services.

Requests go to the same handlers as clients' requests, checks included, on behalf of the call that
asked for the lock. Errors look as they do to a program that uses etcd's Go client. Event loop.
"""

import asyncio
from collections.abc import AsyncGenerator, Mapping, Sequence

from google.protobuf.message import Message

from kvshim.base.component import cancel_and_wait
from kvshim.base.errors import Code, DeadlineExceeded, RequestError, RevisionCompacted
from kvshim.base.rpc import (
    Bidi,
    BidiHandler,
    Call,
    EncodedResponse,
    Method,
    SlicedBody,
    Unary,
    reader_of,
)
from kvshim.pb.etcd import kv_pb2, rpc_pb2

QUEUED_RESPONSES_MAX = 8
"""Watch responses that may be queued. Beyond that the watch waits."""


class ClientSideError(RequestError):
    """An error as etcd's client reports it: with its text and without its code."""

    code = Code.UNKNOWN


class WatchCanceled(RequestError):
    """The text is the server's reason."""

    code = Code.FAILED_PRECONDITION


class LocalClient:
    """Calls `methods`, which must be those of KV, Lease and Watch."""

    def __init__(self, methods: Sequence[Method]) -> None:
        self._unary = {method.path: method for method in methods if isinstance(method, Unary)}
        [self._watch] = [
            method.handler
            for method in methods
            if isinstance(method, Bidi) and method.path == "/etcdserverpb.Watch/Watch"
        ]

    async def range(self, request: rpc_pb2.RangeRequest, call: Call) -> rpc_pb2.RangeResponse:
        return await self._call_unary("KV/Range", request, rpc_pb2.RangeResponse, call)

    async def delete(
        self, request: rpc_pb2.DeleteRangeRequest, call: Call
    ) -> rpc_pb2.DeleteRangeResponse:
        return await self._call_unary("KV/DeleteRange", request, rpc_pb2.DeleteRangeResponse, call)

    async def txn(self, request: rpc_pb2.TxnRequest, call: Call) -> rpc_pb2.TxnResponse:
        return await self._call_unary("KV/Txn", request, rpc_pb2.TxnResponse, call)

    async def grant(
        self, request: rpc_pb2.LeaseGrantRequest, call: Call
    ) -> rpc_pb2.LeaseGrantResponse:
        return await self._call_unary("Lease/LeaseGrant", request, rpc_pb2.LeaseGrantResponse, call)

    async def events(
        self, request: rpc_pb2.WatchCreateRequest, call: Call
    ) -> AsyncGenerator[tuple[rpc_pb2.ResponseHeader, kv_pb2.Event]]:
        """The events of one watcher, each with its response's header.

        Close the generator when done. It never ends by itself, and raises `RequestError` when the
        watcher ends.
        """
        stream = _WatchCall(call, request)
        task = asyncio.ensure_future(stream.serve(self._watch))
        try:
            while not isinstance(response := await stream.responses.get(), Exception):
                if response.canceled:
                    raise _cancel_error(response)
                for event in response.events:
                    yield response.header, event
            raise response
        finally:
            await cancel_and_wait(task)

    async def _call_unary[M: Message](
        self, path: str, request: Message, response: type[M], call: Call
    ) -> M:
        try:
            method = self._unary[f"/etcdserverpb.{path}"]
            reply = await method.ask(reader_of(method)(request.SerializeToString()), call)
            if isinstance(reply, SlicedBody):
                reply = b"".join([part async for part in reply.slices])
        except DeadlineExceeded:
            raise
        except RequestError as error:
            raise ClientSideError(error.message) from None
        if isinstance(reply, bytes):
            return response.FromString(reply)
        assert isinstance(reply, response)
        return reply


class _WatchCall:
    """A stream of Watch with one request: a `base.rpc.BidiCall` on behalf of another call."""

    def __init__(self, call: Call, request: rpc_pb2.WatchCreateRequest) -> None:
        self._parent = call
        self._requests = [rpc_pb2.WatchRequest(create_request=request)]
        self.responses: asyncio.Queue[rpc_pb2.WatchResponse | Exception] = asyncio.Queue(
            QUEUED_RESPONSES_MAX
        )

    async def serve(self, handler: BidiHandler) -> None:
        """Serve the stream. An exception that ends it becomes its last response."""
        try:
            await handler(self)
        except Exception as failure:
            await self.responses.put(failure)

    @property
    def metadata(self) -> Mapping[str, str]:
        return self._parent.metadata

    @property
    def peer(self) -> str:
        return self._parent.peer

    @property
    def common_name(self) -> str | None:
        return self._parent.common_name

    def deadline_seconds(self) -> float | None:
        return self._parent.deadline_seconds()

    async def receive(self) -> Message | None:
        return self._requests.pop() if self._requests else None

    async def send(self, reply: Message | EncodedResponse | bytes) -> None:
        reply = reply.encode() if isinstance(reply, EncodedResponse) else reply
        data = reply if isinstance(reply, bytes) else reply.SerializeToString()
        await self.responses.put(rpc_pb2.WatchResponse.FromString(data))

    def flush(self) -> None:
        """Do nothing, since every response is delivered at once."""


def _cancel_error(response: rpc_pb2.WatchResponse) -> RequestError:
    if response.compact_revision:
        return ClientSideError(RevisionCompacted.text)
    return WatchCanceled(response.cancel_reason)
