"""Streams of one connection: their states (RFC 9113, 5.1), windows and queues.

        +------ HEADERS ------+
        v                     |
      OPEN -- client ends --> HALF_CLOSED_REMOTE
        |                     |
    server ends           server ends
        v                     v
    HALF_CLOSED_LOCAL ----> CLOSED <-- RST_STREAM from any state
                 client ends

A server never waits in HALF_CLOSED_LOCAL: it tells a client that has its answer to send no more.
"""

from collections import deque
from collections.abc import Iterator
from typing import Final

from kvshim.serving.transport.http2.messages import BodyReader, MessageReader
from kvshim.serving.transport.http2.request import RequestHead

RESET_REMEMBERED_MAX: Final = 1024
"""Streams that this side reset. Their frames may still be under way, which is not an error."""


class StreamState:
    """Plain numbers, since each call passes through several."""

    OPEN: Final = 1
    HALF_CLOSED_REMOTE: Final = 2
    HALF_CLOSED_LOCAL: Final = 3
    CLOSED: Final = 4


CLIENT_ENDS: Final[dict[int, int]] = {
    StreamState.OPEN: StreamState.HALF_CLOSED_REMOTE,
    StreamState.HALF_CLOSED_LOCAL: StreamState.CLOSED,
}
SERVER_ENDS: Final[dict[int, int]] = {
    StreamState.OPEN: StreamState.HALF_CLOSED_LOCAL,
    StreamState.HALF_CLOSED_REMOTE: StreamState.CLOSED,
}


class Stream:
    """One call on the wire. Only this package's sans-I/O part writes it."""

    __slots__ = (
        "end_block",
        "has_headers",
        "head",
        "held",
        "id",
        "is_discarding",
        "is_in_backlog",
        "is_waited_for",
        "opened_at",
        "progress",
        "queue",
        "queued",
        "reader",
        "receive_window",
        "received",
        "refusal",
        "seen_progress",
        "send_window",
        "stalled_since",
        "state",
        "upload_bytes",
        "withheld",
        "withholds",
    )

    def __init__(
        self,
        stream_id: int,
        head: RequestHead,
        reader: MessageReader | BodyReader,
        windows: tuple[int, int],
    ) -> None:
        self.id = stream_id
        self.head = head
        self.state: int = StreamState.OPEN
        self.opened_at = 0.0
        self.reader = reader
        self.receive_window, self.send_window = windows
        self.received = 0
        """Bytes of DATA so far, for content-length."""
        self.withholds = False
        """Whether the handler takes messages one by one, so that the window waits for it."""
        self.withheld = 0
        """Bytes of messages that the handler has not taken yet."""
        self.held = 0
        """Received bytes that no handler has yet, as far as the limits count them."""
        self.upload_bytes = 0
        """The size of a large request, once its window is replenished."""
        self.is_discarding = False
        """The request is already answered: further data is dropped."""
        self.refusal: bytes | None = None
        """The header block that answers a request which is not a gRPC call."""

        self.has_headers = False
        """Whether the response's headers are sent."""
        self.queue: deque[bytes | memoryview] | None = None
        """Data that waits for the windows; made for the first of it, since most streams need none.
        """
        self.queued = 0
        """Bytes in `queue`."""
        self.end_block: bytes | None = None
        """The trailers that follow the queue; empty ends the stream without trailers."""
        self.is_in_backlog = False
        self.is_waited_for = False
        """Whether a handler waits for the queue to become short."""
        self.progress = 0
        """Total bytes that have left the queue."""
        self.seen_progress = 0
        self.stalled_since = 0.0


class StreamTable:
    """The open streams, and what must be known of closed ones."""

    def __init__(self) -> None:
        self.open: dict[int, Stream] = {}
        self.highest_id = 0
        self.queued = 0
        """Bytes in the queues of all streams."""
        self.held = 0
        """Received bytes of all streams that no handler has yet."""
        self.upload_bytes = 0
        """The sum of the streams' `upload_bytes`."""
        self.waiting_uploads: dict[Stream, None] = {}
        """Large requests whose windows are not replenished yet, in order."""
        self._reset: dict[int, None] = {}

    def __len__(self) -> int:
        return len(self.open)

    def __iter__(self) -> Iterator[Stream]:
        return iter(self.open.values())

    def get(self, stream_id: int) -> Stream | None:
        return self.open.get(stream_id)

    def add(self, stream: Stream) -> None:
        self.open[stream.id] = stream

    def close(self, stream: Stream) -> None:
        """Remove a stream that has ended, with what it held."""
        stream.state = StreamState.CLOSED
        stream.queue = None
        self.queued -= stream.queued
        stream.queued = 0
        if stream.held:
            self.forget_held(stream)
        self.upload_bytes -= stream.upload_bytes
        stream.upload_bytes = 0
        if self.waiting_uploads:
            self.waiting_uploads.pop(stream, None)
        self.open.pop(stream.id, None)

    def forget_held(self, stream: Stream) -> None:
        """Stop counting what the stream holds: it has ended, or its handler takes it soon."""
        self.held -= stream.held
        stream.held = 0

    def is_idle(self, stream_id: int) -> bool:
        """Whether the client has not opened this stream yet."""
        return stream_id > self.highest_id

    def remember_reset(self, stream_id: int) -> None:
        """Remember a stream that this side ended before the client did; frames may still come."""
        self._reset[stream_id] = None
        if len(self._reset) > RESET_REMEMBERED_MAX:
            del self._reset[next(iter(self._reset))]

    def was_reset(self, stream_id: int) -> bool:
        return stream_id in self._reset

    def forget_reset(self, stream_id: int) -> bool:
        """Forget a reset stream that the client has ended too. False if it is not remembered."""
        if stream_id not in self._reset:
            return False
        del self._reset[stream_id]
        return True
