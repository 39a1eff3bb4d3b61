"""Events of a connection for its driver.

The two that every call has are plain classes, which are the fastest to make when compiled.
"""

from typing import NamedTuple

from kvshim.base.errors import RequestError
from kvshim.limits import Limit
from kvshim.serving.transport.http2.stream import Stream
from kvshim.serving.transport.http2.wire import ErrorCode


class CallOpened:
    """The headers of a call have come; its messages follow."""

    __slots__ = ("stream", "timeout_seconds")

    def __init__(self, stream: Stream, timeout_seconds: float | None) -> None:
        self.stream = stream
        self.timeout_seconds = timeout_seconds


class MessageReceived:
    """One whole request message, decompressed; `is_last` if the client ended the stream with it."""

    __slots__ = ("data", "is_last", "stream")

    def __init__(self, stream: Stream, data: bytes, *, is_last: bool) -> None:
        self.stream = stream
        self.data = data
        self.is_last = is_last


class HalfClosed(NamedTuple):
    """The client ended the stream, apart from its last message."""

    stream: Stream


class RequestRefused(NamedTuple):
    """The rest of the request cannot be read: the call has to end with this error."""

    stream: Stream
    error: RequestError


class CallReset(NamedTuple):
    """The stream is closed, by the client or because of its protocol error: the handler has to be
    cancelled.

    The driver calls `Http2Connection.handler_ended` when the handler has ended.
    """

    stream: Stream
    code: ErrorCode | int


class ConnectionFailed(NamedTuple):
    """GOAWAY is written and nothing more is read. The driver writes the output, then closes."""

    code: ErrorCode
    text: str


class LimitReached(NamedTuple):
    """A limit has refused a call or ended the connection: the driver records that."""

    limit: Limit


class Drained(NamedTuple):
    """The client knows that it has to use another server; its further calls are refused."""


type Event = (
    CallOpened
    | MessageReceived
    | HalfClosed
    | RequestRefused
    | CallReset
    | ConnectionFailed
    | LimitReached
    | Drained
)
