"""The seam between transports and handlers: calls as messages, independent of any RPC library.

A service is a table of `Method`s. A transport decodes frames to request messages, runs the
handler on the event loop and sends what it returns; `base.errors.RequestError` is the only way
a handler fails a call. Everything here belongs to the event loop.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Final, Protocol

from google.protobuf.message import Message

from kvshim.base.errors import RequestError
from kvshim.base.requests import Request

MESSAGE_BYTES_MAX: Final = (1 << 32) - 1
"""The longest message that a gRPC frame can hold."""


@dataclass(frozen=True, slots=True)
class SlicedBody:
    """One response message of known length that is sent in slices, so it is never all in memory.

    `length` is in bytes; `slices` yields exactly that many and raises `RequestError` if it
    cannot, upon which the transport resets the stream: it never pads.
    """

    length: int
    slices: AsyncIterator[bytes]


class EncodedResponse:
    """A response in pieces: a large one of a watch, or a write's, whose header the server adds.

    `revision` is the header's revision. The concatenated `pieces` are the fields after the header.
    """

    __slots__ = ("header", "pieces", "revision")

    def __init__(self, revision: int, pieces: list[bytes]) -> None:
        self.revision = revision
        self.pieces = pieces
        self.header = b""
        """The framed field, once it is known."""

    def encode(self) -> bytes:
        """The whole message."""
        return b"".join((self.header, *self.pieces))


type Reply = Message | bytes | SlicedBody
"""A response: a message, its encoded bytes, or its bytes in slices."""

type AnyRequest = Message | Request
"""A request as its handler takes it: KV's are plain classes."""

type Reads = Callable[[bytes], AnyRequest]
"""Parses a request from its bytes. Raises protobuf's `DecodeError`."""

type Answer = Message | EncodedResponse | RequestError
"""The outcome of a call that changes something."""


class Call(Protocol):
    """What a handler may know of the call it serves."""

    @property
    def metadata(self) -> Mapping[str, str]:
        """Request metadata by lower-case name; the first value of each; no binary headers."""

    @property
    def peer(self) -> str:
        """The client's address, for logs."""

    @property
    def common_name(self) -> str | None:
        """The name in the client's verified certificate; None without one, and for the gateway."""

    def deadline_seconds(self) -> float | None:
        """Seconds left until the client's deadline, or None when it set none."""


class BidiCall(Call, Protocol):
    """A bidirectional stream, used by one reader and any number of ordered writers."""

    async def receive(self) -> Message | None:
        """The next request message, or None once the client has half-closed.

        Raises `asyncio.CancelledError` in the handler when the client is gone.
        """

    async def send(self, reply: Message | EncodedResponse | bytes) -> None:
        """Send one response message, waiting while the client's window is closed."""

    def flush(self) -> None:
        """Nothing more follows for now: a large backlog need not wait for the loop iteration to
        end."""


class AnswerListener:
    """Receives the answer to a call. A base class, since mypyc calls its methods directly."""

    __slots__ = ()

    def on_answer(self, answer: Answer) -> None:
        """Called with the answer, or with the call's error."""
        raise NotImplementedError


class PendingReply:
    """The answer to a unary call in progress, for callers that need no task to wait in.

    The side that makes the answer calls `resolve` once. `then` adds listeners, which `resolve`
    calls in order; one added after that is called at once. The side that waits calls `cancel` when
    it no longer wants the answer. Event loop.
    """

    __slots__ = ("_answer", "_listeners")

    def __init__(self) -> None:
        self._answer: Answer | None = None
        self._listeners: list[AnswerListener] = []

    def then(self, listener: AnswerListener) -> None:
        if self._answer is None:
            self._listeners.append(listener)
        else:
            listener.on_answer(self._answer)

    def resolve(self, answer: Answer) -> None:
        """Pass the answer to all listeners."""
        self._answer = answer
        for listener in self._listeners:
            listener.on_answer(answer)

    def cancel(self) -> None:
        """Forget the listeners, and tell the other side that the answer is not wanted."""
        self._listeners.clear()
        self.on_cancel()

    def on_cancel(self) -> None:
        """Called when the answer is no longer wanted. For the side that makes it."""

    def future(self) -> asyncio.Future[Message | EncodedResponse]:
        """A future with the answer, or with the call's error."""
        future: asyncio.Future[Message | EncodedResponse]
        future = asyncio.get_running_loop().create_future()
        self.then(_FutureSetter(future))
        return future

    async def wait(self) -> Message | EncodedResponse:
        """The answer, for callers that have a task; cancelled with that task."""
        try:
            return await self.future()
        finally:
            self.cancel()


class _FutureSetter(AnswerListener):
    __slots__ = ("_future",)

    def __init__(self, future: asyncio.Future[Message | EncodedResponse]) -> None:
        self._future = future

    def on_answer(self, answer: Answer) -> None:
        if self._future.done():
            return
        if isinstance(answer, RequestError):
            self._future.set_exception(answer)
        else:
            self._future.set_result(answer)


type Served = Reply | PendingReply | Awaitable[Reply]
"""What a unary handler returns: the reply, or something that yields it. An awaitable needs a task,
which costs more than a short read or a write."""

UnaryHandler = Callable[..., Served]
StreamHandler = Callable[..., AsyncIterator["Message | bytes"]]
BidiHandler = Callable[[BidiCall], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Unary:
    """`handler(request, call)`, most of them `async`."""

    path: str
    request: type[Message]
    handler: UnaryHandler
    read: Reads | None = None
    """For handlers that take another form of the request than `request`, as KV's do."""
    waits: bool = False
    """It may block indefinitely on other clients, so its client's disconnect must be noticed."""

    async def ask(self, request: AnyRequest, call: Call) -> Reply:
        """The handler's reply, for callers that have a task."""
        return await reply_of(self.handler(request, call))


@dataclass(frozen=True, slots=True)
class ServerStream:
    """`async def handler(request, call)` yielding one response message after another."""

    path: str
    request: type[Message]
    handler: StreamHandler
    read: Reads | None = None
    """As in `Unary`."""


@dataclass(frozen=True, slots=True)
class Bidi:
    """`async handler(call)`; returning ends the stream with OK."""

    path: str
    request: type[Message]
    handler: BidiHandler


type Method = Unary | ServerStream | Bidi
"""`path` is the HTTP/2 path, such as `/etcdserverpb.KV/Range`."""


async def reply_of(served: Served) -> Reply:
    """Wait for the reply that a unary handler has returned."""
    if isinstance(served, PendingReply):
        answer = await served.wait()
        return answer.encode() if isinstance(answer, EncodedResponse) else answer
    return served if isinstance(served, (Message, bytes, SlicedBody)) else await served


def reader_of(method: Method) -> Reads:
    """The parser for the request type that the method's handler takes."""
    read = None if isinstance(method, Bidi) else method.read
    return read or method.request.FromString


def service_of(method: Method) -> str:
    """The full name of the service that a method belongs to, such as `etcdserverpb.KV`."""
    return method.path.split("/")[1]
