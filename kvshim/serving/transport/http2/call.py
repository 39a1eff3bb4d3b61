"""A call as handlers see it: `base.rpc.Call` and `BidiCall` over a stream. Event loop only."""

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Awaitable, Mapping
from typing import Any, Final

from google.protobuf.message import Message

from kvshim.base.errors import RequestError
from kvshim.base.rpc import AnswerListener, EncodedResponse, PendingReply, Reply, SlicedBody
from kvshim.metrics.calls import MethodMetrics
from kvshim.serving.transport.codec import decode, encode
from kvshim.serving.transport.http2.connection import Http2Connection
from kvshim.serving.transport.http2.stream import Stream, StreamState

EARLY_FLUSH_BYTES: Final = 16 << 10
"""Output of a connection that is worth a `send` of its own before the loop iteration ends. Less
shares one `send` with the other streams.
"""


class Driver(ABC):
    """The connection's I/O, as far as calls need it. A base class, since mypyc calls its methods
    directly.
    """

    def __init__(self, connection: Http2Connection) -> None:
        self.connection = connection
        self.peer = ""
        self.is_secure = False
        """Whether the connection is TLS."""
        self.received_at = 0.0
        """When bytes came last (the loop's clock)."""

    @property
    @abstractmethod
    def common_name(self) -> str | None:
        """The name in the client's certificate, if it has shown one."""

    @property
    @abstractmethod
    def is_full(self) -> bool:
        """Whether more waits to be written than the socket takes."""

    @abstractmethod
    def flush(self) -> None:
        """Write what was sent."""

    @abstractmethod
    def flush_soon(self) -> None:
        """Write what was sent at the end of this loop iteration."""

    @abstractmethod
    async def wait_writable(self) -> None:
        """Wait until the socket takes more."""

    @abstractmethod
    def admit(self) -> None:
        """Raise CertificateRefused unless the flags allow the client's certificate."""

    @abstractmethod
    def forget(self, call: Http2Call) -> None:
        """Remove a call that has ended."""


class Http2Call(AnswerListener):
    """A call as its handler sees it, and its state."""

    __slots__ = (
        "began",
        "deadline",
        "driver",
        "has_begun",
        "is_expired",
        "is_over",
        "is_reset",
        "loop",
        "pending",
        "stream",
        "task",
        "timer",
        "work",
        "writable",
    )

    def __init__(
        self,
        driver: Driver,
        stream: Stream,
        timeout_seconds: float | None,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self.driver = driver
        self.stream = stream
        self.loop = loop
        self.began = driver.received_at
        self.deadline: float | None = None
        if timeout_seconds is not None:
            self.deadline = self.began + timeout_seconds
        self.timer: asyncio.TimerHandle | None = None
        """Ends the call at its deadline."""
        self.task: asyncio.Task[Any] | None = None
        self.pending: PendingReply | None = None
        """The outstanding answer of a call without a task."""
        self.has_begun = False
        """Whether the task took its first step; one that is cancelled earlier never does."""
        self.work: SlicedBody | Awaitable[Reply] | None = None
        """What the handler of a unary call returned, until the call's task awaits it."""
        self.is_over = False
        self.is_reset = False
        self.is_expired = False
        self.writable: asyncio.Event | None = None
        """Set when the stream's queue has become short; made when a handler waits for that."""

    @property
    def metadata(self) -> Mapping[str, str]:
        return self.stream.head.metadata

    @property
    def peer(self) -> str:
        return self.driver.peer

    @property
    def common_name(self) -> str | None:
        return self.driver.common_name

    @property
    def is_served(self) -> bool:
        """Whether a handler has the request and will answer."""
        return self.task is not None or self.pending is not None

    def deadline_seconds(self) -> float | None:
        return None if self.deadline is None else self.deadline - self.loop.time()

    def cancel(self) -> None:
        """Cancel the handler: the client is gone or the deadline has passed."""
        if self.task is not None and self.has_begun:
            self.task.cancel()

    async def send_message(self, data: bytes) -> None:
        """Send one message; waits while too much is unsent."""
        self.driver.connection.sender.message(self.stream, data)
        if not self._leaves_now():
            await self._wait_until_sent()

    async def send_part(self, data: bytes) -> None:
        """Send some bytes of a message that was begun; waits while too much is unsent."""
        self.driver.connection.sender.part(self.stream, data)
        if not self._leaves_now():
            await self._wait_until_sent()

    def _leaves_now(self) -> bool:
        """Whether all that was sent leaves in this loop iteration, without waiting."""
        driver, stream = self.driver, self.stream
        driver.flush_soon()
        return not (
            driver.is_full
            or stream.queued > driver.connection.sender.send_queue_bytes
            or stream.state == StreamState.CLOSED
        )

    async def _wait_until_sent(self) -> None:
        driver, stream = self.driver, self.stream
        while driver.is_full:
            await driver.wait_writable()
        queue_max = driver.connection.sender.send_queue_bytes
        while stream.queued > queue_max:
            if self.writable is None:
                self.writable = asyncio.Event()
            self.writable.clear()
            stream.is_waited_for = True
            await self.writable.wait()
        if stream.state == StreamState.CLOSED:
            # The client is gone; the cancellation may be on its way to another task.
            raise asyncio.CancelledError


class Http2BidiCall(Http2Call):
    """A stream in both directions."""

    __slots__ = ("_arrived", "_incoming", "_message_bytes_max", "_metrics", "_request")

    def __init__(
        self,
        driver: Driver,
        stream: Stream,
        timeout_seconds: float | None,
        loop: asyncio.AbstractEventLoop,
        codec: tuple[type[Message], int, MethodMetrics],
    ) -> None:
        super().__init__(driver, stream, timeout_seconds, loop)
        self._request, self._message_bytes_max, self._metrics = codec
        self._incoming: deque[bytes | RequestError | None] = deque()
        self._arrived: asyncio.Future[None] | None = None

    def push(self, item: bytes | RequestError | None) -> None:
        """Queue a message, the reason why there will be none, or the end."""
        self._incoming.append(item)
        if self._arrived is not None and not self._arrived.done():
            self._arrived.set_result(None)

    async def receive(self) -> Message | None:
        while not self._incoming:
            self._arrived = self.loop.create_future()
            await self._arrived
        item = self._incoming[0]
        if item is None:
            return None
        if isinstance(item, RequestError):
            raise item
        self._incoming.popleft()
        self._metrics.message_received(len(item))
        self.driver.connection.consumed(self.stream, len(item))
        self.driver.flush_soon()
        return decode(self._request.FromString, item, self._message_bytes_max)

    async def send(self, reply: Message | EncodedResponse | bytes) -> None:
        sender = self.driver.connection.sender
        if isinstance(reply, EncodedResponse):
            length = len(reply.header) + sum(map(len, reply.pieces))
            sender.begin_message(self.stream, length)
            for piece in (reply.header, *reply.pieces):
                sender.part(self.stream, piece)
        else:
            data = encode(reply)
            length = len(data)
            sender.message(self.stream, data)
        # As `send_message`, whose coroutine would cost as much as a good part of an event.
        if not self._leaves_now():
            await self._wait_until_sent()
        self._metrics.message_sent(length)

    def flush(self) -> None:
        if self.driver.connection.sender.output_bytes >= EARLY_FLUSH_BYTES:
            self.driver.flush()
