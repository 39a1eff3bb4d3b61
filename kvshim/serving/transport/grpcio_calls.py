"""A grpc.aio call as handlers see it: `kvshim.base.rpc.Call` and `BidiCall` on a servicer context.

`grpc` has no type hints; `ServicerContext` declares the used part of its context. Event loop only.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import NoReturn, Protocol
from urllib.parse import unquote

import grpc
from google.protobuf.message import Message

from kvshim.base.rpc import EncodedResponse
from kvshim.metrics.calls import MethodMetrics
from kvshim.serving.transport.codec import decode, encode
from kvshim.serving.transport.tls.client_certs import common_name_of

HALF_CLOSE_GRACE_SECONDS = 0.001
"""grpc reports a stream that its client cancelled as half-closed, a moment before it reports the
cancellation. Waiting once per stream lets the handler see which of the two it was."""


class ServicerContext(Protocol):
    """The used part of `grpc.aio.ServicerContext`."""

    async def read(self) -> object: ...
    async def write(self, message: bytes) -> None: ...
    async def abort(self, code: object, details: str) -> NoReturn: ...
    def invocation_metadata(self) -> Iterable[tuple[str, str | bytes]] | None: ...
    def time_remaining(self) -> float | None: ...
    def peer(self) -> str: ...
    def auth_context(self) -> Mapping[str, Sequence[bytes]]: ...


class GrpcioCall:
    """A unary call or a response stream; see `kvshim.base.rpc.Call`."""

    __slots__ = ("_metadata", "_peer", "context", "is_dead")

    def __init__(self, context: ServicerContext) -> None:
        self.context = context
        # Read at once: grpc crashes the process when the peer is read after the call has ended.
        self._peer = context.peer()
        self.is_dead = False
        """Set when an operation of grpc has failed because the client is gone."""
        self._metadata: Mapping[str, str] | None = None

    @property
    def metadata(self) -> Mapping[str, str]:
        if self._metadata is None:
            self._metadata = _text_metadata(self.context.invocation_metadata())
        return self._metadata

    @property
    def peer(self) -> str:
        """`host:port` or the path of a Unix socket, without grpc's scheme and escapes."""
        _scheme, _, address = unquote(self._peer).partition(":")
        return address

    @property
    def common_name(self) -> str | None:
        certificate = self.peer_certificate()
        return None if certificate is None else common_name_of(certificate)

    def deadline_seconds(self) -> float | None:
        return self.context.time_remaining()

    def is_past_deadline(self) -> bool:
        remaining = self.deadline_seconds()
        return remaining is not None and remaining <= 0

    def is_secure(self) -> bool:
        kinds = self.context.auth_context().get("transport_security_type", ())
        return any(kind != b"insecure" for kind in kinds)

    def peer_certificate(self) -> bytes | None:
        """The client's certificate and the CAs sent with it, as PEM; None without one."""
        known = self.context.auth_context()
        chain = (*known.get("x509_pem_cert", ()), *known.get("x509_pem_cert_chain", ()))
        return b"".join(chain) or None


class GrpcioBidiCall(GrpcioCall):
    """A stream in both directions; grpc allows one write at a time, so writers queue here."""

    __slots__ = ("_metrics", "_request", "_sending", "_size_max")

    def __init__(
        self,
        context: ServicerContext,
        request: type[Message],
        size_max: int,
        metrics: MethodMetrics,
    ) -> None:
        super().__init__(context)
        self._request = request
        self._size_max = size_max
        self._metrics = metrics
        self._sending = asyncio.Lock()

    async def receive(self) -> Message | None:
        try:
            data = await self.context.read()
        except (grpc.aio.InternalError, grpc.aio.UsageError) as error:
            raise self._client_gone() from error
        if data is grpc.aio.EOF:
            await asyncio.sleep(HALF_CLOSE_GRACE_SECONDS)
            return None
        assert isinstance(data, bytes), "no deserializer is registered"
        self._metrics.message_received(len(data))
        return decode(self._request.FromString, data, self._size_max)

    async def send(self, reply: Message | EncodedResponse | bytes) -> None:
        data = encode(reply)
        async with self._sending:
            await write(self, data)
        self._metrics.message_sent(len(data))

    def flush(self) -> None:
        """grpc writes at once."""

    def _client_gone(self) -> asyncio.CancelledError:
        self.is_dead = True
        return asyncio.CancelledError()


async def write(call: GrpcioCall, data: bytes) -> None:
    """Write one message. To the handler, a stream whose client is gone looks cancelled."""
    try:
        await call.context.write(data)
    except (grpc.aio.InternalError, grpc.aio.UsageError) as error:
        call.is_dead = True
        raise asyncio.CancelledError from error


def _text_metadata(pairs: Iterable[tuple[str, str | bytes]] | None) -> Mapping[str, str]:
    """The first value of each name, without binary values."""
    texts: dict[str, str] = {}
    for name, value in pairs or ():
        if isinstance(value, str) and not name.endswith("-bin"):
            texts.setdefault(name, value)
    return texts
