"""Answers HTTP requests by the handlers of gRPC, with grpc-gateway's statuses. Event loop only.

A unary answer is one JSON value with its length. A stream's answers are lines `{"result":...}`, and
its error is the last line. Calls count in the same metrics as those of gRPC.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.message import Message

from kvshim.base.component import cancel_and_wait
from kvshim.base.errors import (
    BodyTooLarge,
    Code,
    DeadlineExceeded,
    OutOfResources,
    RequestError,
    ResponseTooLarge,
    ServerStopped,
    client_error,
)
from kvshim.base.rpc import (
    AnyRequest,
    Bidi,
    EncodedResponse,
    Method,
    Reply,
    ServerStream,
    SlicedBody,
    Unary,
    reader_of,
    service_of,
)
from kvshim.limits import LimitHits
from kvshim.logs import LogEvent, Logger
from kvshim.metrics.calls import CallMetrics, MethodMetrics
from kvshim.serving.gateway.calls import GatewayCall, GatewayStream
from kvshim.serving.gateway.mapping import compact, parse, refuse_long_txn, to_json
from kvshim.serving.gateway.routes import method_at
from kvshim.serving.gateway.values import NotJson, ValueReader
from kvshim.serving.transport.codec import CLIENT_API_VERSION, decode, encode, kind_of, unknown_path
from kvshim.serving.transport.http2.request import parse_timeout
from kvshim.serving.transport.http2.streaming import close
from kvshim.serving.transport.http_exchange import ClientGone, Exchange, HeaderList
from kvshim.serving.transport.inflight import InFlight
from raft.aio.tracebacks import drop_tracebacks

BODY_SECONDS_MAX = 60.0
"""For the body of a unary request to arrive."""

ON_LOOP_BYTES_MAX = 32 * 1024
"""Longer messages are converted to or from JSON on a thread, since that takes milliseconds."""

JSON_MEMORY_FACTOR = 8
"""An answer as JSON takes about this many times the memory of its message."""

HTTP_STATUS = {
    Code.OK: 200,
    Code.CANCELLED: 499,
    Code.UNKNOWN: 500,
    Code.INVALID_ARGUMENT: 400,
    Code.DEADLINE_EXCEEDED: 504,
    Code.NOT_FOUND: 404,
    Code.ALREADY_EXISTS: 409,
    Code.PERMISSION_DENIED: 403,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.FAILED_PRECONDITION: 400,
    Code.ABORTED: 409,
    Code.OUT_OF_RANGE: 400,
    Code.UNIMPLEMENTED: 501,
    Code.INTERNAL: 500,
    Code.UNAVAILABLE: 503,
    Code.DATA_LOSS: 500,
    Code.UNAUTHENTICATED: 401,
}

JSON = ("Content-Type", "application/json")
OF_GRPC = ("Grpc-Metadata-Content-Type", "application/grpc")


class NoSuchPath(RequestError):
    code, text = Code.NOT_FOUND, "Not Found"


class MethodNotAllowed(RequestError):
    code, text = Code.UNIMPLEMENTED, "Method Not Allowed"


class NoMethod(RequestError):
    code = Code.UNIMPLEMENTED


class BadTimeout(RequestError):
    code = Code.INVALID_ARGUMENT


class Gateway:
    """The application behind `/v3/`."""

    def __init__(
        self,
        methods: Sequence[Method],
        metrics: CallMetrics,
        message_bytes_max: int,
        inflight: InFlight,
        log: Logger,
        *,
        hits: LimitHits,
        buffer_bytes_max: int,
        txn_ops_max: int,
    ) -> None:
        self._txn_ops_max = txn_ops_max
        self._response_bytes_max = buffer_bytes_max // JSON_MEMORY_FACTOR
        self._hits = hits
        self._methods = {method.path: method for method in methods}
        self._services = frozenset(map(service_of, methods))
        self._metrics = metrics
        self._message_bytes_max = message_bytes_max
        self._body_bytes_max = 2 * message_bytes_max
        """Base64 adds a third, and slightly too large requests should get etcd's own error."""
        self._inflight = inflight
        self._log = log

    async def answer(self, exchange: Exchange) -> None:
        """Answer one request; raises only ClientGone and cancellation."""
        request = exchange.request
        try:
            method = self._find(request.target.partition("?")[0], request.method)
            seconds = _timeout(request.headers.get("grpc-timeout"))
            match method:
                case Unary():
                    await self._unary(exchange, method, seconds)
                case ServerStream():
                    await self._server_stream(exchange, method, seconds)
                case Bidi():
                    await self._bidi(exchange, method, seconds)
        except RequestError as error:
            self._hits.call_failed(error, request.peer)
            await _refuse(exchange, error)

    def _find(self, path: str, verb: str) -> Method:
        found = method_at(path)
        if found is None:
            raise NoSuchPath
        if verb != "POST":
            raise MethodNotAllowed
        method = self._methods.get(found)
        if method is None:
            raise NoMethod(unknown_path(found, self._services))
        return method

    async def _unary(self, exchange: Exchange, method: Unary, seconds: float | None) -> None:
        request, size = await self._request(exchange, method)
        call = GatewayCall(exchange.request, seconds)
        async with self._counted(method, call) as counts:
            with self._inflight.unary() as task:
                counts.message_received(size)
                work: Awaitable[Reply] = method.ask(request, call)
                if method.waits:
                    work = _unless_client_leaves(work, exchange.gone())
                reply = await self._limited(work, call, task)
                data = await _whole(reply, self._response_bytes_max)
                counts.message_sent(len(data))
        body = await _as_json(method, data)
        length = ("Content-Length", str(len(body)))
        await exchange.begin(200, (JSON, OF_GRPC, length))
        await exchange.send(body)

    async def _server_stream(
        self, exchange: Exchange, method: ServerStream, seconds: float | None
    ) -> None:
        request, size = await self._request(exchange, method)
        call = GatewayCall(exchange.request, seconds)

        async def serve() -> None:
            replies = method.handler(request, call)
            try:
                async for reply in replies:
                    await send(reply)
            finally:
                await close(replies)

        try:
            async with self._counted(method, call) as counts:
                counts.message_received(size)
                send = _LineSender(exchange, method, counts).send
                with self._inflight.stream() as task:
                    await self._limited(_unless_client_leaves(serve(), exchange.gone()), call, task)
        except RequestError as error:
            self._hits.call_failed(error, exchange.request.peer)
            await _last_line(exchange, error)
        else:
            await _end_lines(exchange)

    async def _bidi(self, exchange: Exchange, method: Bidi, seconds: float | None) -> None:
        counts = self._metrics.method(kind_of(method), method.path)
        stream = GatewayStream(
            exchange.request, seconds, _LineSender(exchange, method, counts).send
        )
        try:
            async with self._counted(method, stream):
                with self._inflight.stream() as task:
                    reading = self._read_values(exchange, method, stream, counts)
                    work = _unless_client_leaves(method.handler(stream), reading)
                    await self._limited(work, stream, task)
        except RequestError as error:
            self._hits.call_failed(error, exchange.request.peer)
            await _last_line(exchange, error)
        else:
            await _end_lines(exchange)

    async def _read_values(
        self, exchange: Exchange, method: Bidi, stream: GatewayStream, counts: MethodMetrics
    ) -> None:
        """Feed a stream's handler; return when the client has left.

        As in etcd, invalid JSON ends the requests but not the stream.
        """
        reader = ValueReader(self._body_bytes_max)
        try:
            while data := await exchange.receive():
                for value in reader.read(data):
                    message = await _converted(len(value), partial(parse, method.request, value))
                    counts.message_received(message.ByteSize())
                    await stream.push(message)
        except NotJson:
            await stream.push(None)
            while await exchange.receive():
                pass
        else:
            await stream.push(None)
        await exchange.gone()

    async def _request(self, exchange: Exchange, method: Method) -> tuple[AnyRequest, int]:
        """The request as the handler takes it, and its length as a message."""
        body = await read_body(exchange, self._body_bytes_max, BODY_SECONDS_MAX)
        if method.path == "/etcdserverpb.KV/Txn":
            await _converted(len(body), partial(refuse_long_txn, body, self._txn_ops_max))
        data = await _converted(len(body), lambda: parse(method.request, body).SerializeToString())
        return decode(reader_of(method), data, self._message_bytes_max), len(data)

    async def _limited[T](
        self, work: Awaitable[T], call: GatewayCall, task: asyncio.Task[Any]
    ) -> T:
        """The result of a handler. Its failures and the reasons to end it are RequestErrors."""
        try:
            async with asyncio.timeout(call.deadline_seconds()) as limit:
                return await work
        except TimeoutError:
            if limit.expired():
                raise DeadlineExceeded from None
            raise
        except asyncio.CancelledError:
            if self._inflight.was_stopped(task):
                task.uncancel()
                raise ServerStopped from None
            raise

    @asynccontextmanager
    async def _counted(self, method: Method, call: GatewayCall) -> AsyncIterator[MethodMetrics]:
        counts = self._metrics.method(kind_of(method), method.path)
        counts.call_started(call.metadata.get(CLIENT_API_VERSION))
        code = Code.CANCELLED
        try:
            yield counts
            code = Code.OK
        except RequestError as error:
            code = error.code
            raise
        except (ClientGone, TimeoutError) as error:
            raise ClientGone from error
        except Exception as failure:
            refusal = client_error(failure)
            code = refusal.code
            self._log.error(LogEvent.HANDLER_FAILED, method=method.path, exc_info=failure)
            raise refusal from None
        finally:
            counts.call_ended(code, asyncio.get_running_loop().time() - call.began)


class _LineSender:
    """Sends the answers of a stream, one a line."""

    def __init__(self, exchange: Exchange, method: Method, counts: MethodMetrics) -> None:
        self._exchange = exchange
        self._method = method
        self._counts = counts

    async def send(self, reply: Message | EncodedResponse | bytes) -> None:
        data = encode(reply)
        exchange = self._exchange
        self._counts.message_sent(len(data))
        result = await _as_json(self._method, data)
        if not exchange.has_begun:
            await exchange.begin(200, (JSON, OF_GRPC))
        await exchange.send(b'{"result":%b}\n' % result)


async def read_body(exchange: Exchange, bytes_max: int, seconds_max: float) -> bytes:
    """The whole body; BodyTooLarge, or ClientGone if it does not come in time."""
    parts = []
    size = 0
    try:
        async with asyncio.timeout(seconds_max):
            while data := await exchange.receive():
                size += len(data)
                if size > bytes_max:
                    raise BodyTooLarge
                parts.append(data)
    except TimeoutError:
        raise ClientGone from None
    return b"".join(parts)


async def _unless_client_leaves[T](work: Awaitable[T], leaving: Awaitable[None]) -> T:
    """The result of long work; ClientGone if the client leaves first."""
    working, left = asyncio.ensure_future(work), asyncio.ensure_future(leaving)
    try:
        await asyncio.wait((working, left), return_when=asyncio.FIRST_COMPLETED)
        if not working.done():
            await left
            raise ClientGone
        return await working
    finally:
        await cancel_and_wait(working, left)


async def _whole(reply: Reply, bytes_max: int) -> bytes:
    if not isinstance(reply, SlicedBody):
        data = encode(reply)
        length = len(data)
    else:
        length = reply.length
        data = b""
    if length > bytes_max:
        if isinstance(reply, SlicedBody):
            await close(reply.slices)
        raise ResponseTooLarge(length, bytes_max)
    if isinstance(reply, SlicedBody):
        data = b"".join([part async for part in reply.slices])
    return data


async def _converted[T](size: int, convert: Callable[[], T]) -> T:
    try:
        return convert() if size <= ON_LOOP_BYTES_MAX else await asyncio.to_thread(convert)
    except OSError as error:  # the first conversion loads its library
        raise OutOfResources(error) from error


async def _as_json(method: Method, data: bytes) -> bytes:
    return await _converted(len(data), lambda: to_json(_decoded(method, data)))


def _decoded(method: Method, data: bytes) -> Message:
    name = method.path[1:].replace("/", ".")
    described = descriptor_pool.Default().FindMethodByName(name)
    return message_factory.GetMessageClass(described.output_type).FromString(data)


def _timeout(header: str | None) -> float | None:
    if header is None:
        return None
    try:
        return parse_timeout(header.encode("latin-1"))
    except ValueError:
        raise BadTimeout(f"invalid grpc-timeout: {header}") from None


async def _refuse(exchange: Exchange, error: RequestError) -> None:
    drop_tracebacks(error)
    body = _encoded(_error_body(error))
    headers: HeaderList = (JSON, ("Content-Length", str(len(body))))
    if error.code is Code.UNAUTHENTICATED:
        headers = (*headers, ("WWW-Authenticate", error.message))
    await exchange.begin(HTTP_STATUS[error.code], headers)
    if exchange.request.method != "HEAD":
        await exchange.send(body)


async def _last_line(exchange: Exchange, error: RequestError) -> None:
    """End a stream by its error, which sets the status only if nothing was sent yet."""
    drop_tracebacks(error)
    if not exchange.has_begun:
        await exchange.begin(HTTP_STATUS[error.code], (JSON,))
    await exchange.send(_encoded({"error": _error_body(error)}) + b"\n")


async def _end_lines(exchange: Exchange) -> None:
    """End a stream without an error; one without answers gets an empty response."""
    if not exchange.has_begun:
        await exchange.begin(200, ())


def _encoded(value: dict[str, object]) -> bytes:
    """JSON in UTF-8. The error may quote half of a surrogate pair, which UTF-8 does not have."""
    return compact(value).encode(errors="backslashreplace")


def _error_body(error: RequestError) -> dict[str, object]:
    return {"code": int(error.code), "message": error.message}
