"""A gRPC server's side of one HTTP/2 connection, sans I/O: bytes in, typed events out.

`receive` takes bytes from the socket and returns events; `sender` takes the answers of handlers;
the bytes to write come from `sender.pump` and `sender.take`. Time is passed in. A protocol error by
the client never leaves this module as an exception: it becomes RST_STREAM or GOAWAY, and an event.
"""

from collections.abc import Container
from dataclasses import dataclass, field
from typing import Final

from kvshim.base.errors import MalformedMessage, RequestError, TooManyRequests
from kvshim.limits import Limit, share_of
from kvshim.serving.transport.connection_limit import is_probe
from kvshim.serving.transport.http2 import frames
from kvshim.serving.transport.http2.control import ControlFrames, Handle
from kvshim.serving.transport.http2.events import (
    CallOpened,
    CallReset,
    ConnectionFailed,
    Drained,
    Event,
    HalfClosed,
    LimitReached,
    MessageReceived,
    RequestRefused,
)
from kvshim.serving.transport.http2.fields import Field, FieldDecoder, refusal
from kvshim.serving.transport.http2.header_blocks import BlockReader, HeaderBlock
from kvshim.serving.transport.http2.limits import RAPID_RESET_SECONDS, FloodGuard, Http2Limits
from kvshim.serving.transport.http2.messages import BodyReader, MessageReader
from kvshim.serving.transport.http2.pings import PingPolicy
from kvshim.serving.transport.http2.receive_windows import ReceiveWindows
from kvshim.serving.transport.http2.request import (
    HeadTable,
    HttpRefusal,
    RequestHead,
    check_trailers,
    parse_timeout,
    without_timeout,
)
from kvshim.serving.transport.http2.sender import FrameSender
from kvshim.serving.transport.http2.stream import CLIENT_ENDS, Stream, StreamTable
from kvshim.serving.transport.http2.wire import (
    ACK,
    END_STREAM,
    PADDED,
    STREAM_ID_MAX,
    WINDOW_DEFAULT,
    ErrorCode,
    FrameType,
    Http2ConnectionError,
    Http2StreamError,
    Setting,
)
from raft.aio.tracebacks import drop_tracebacks

REFUSED_BYTES_MAX: Final = 64 * 1024
"""A refused HTTP request with a longer body is answered before the body has ended."""

REMEMBERED_BLOCK_BYTES_MAX: Final = 64
"""The fields of a block this short are in the HPACK table, so caching them takes no memory."""

FEW_STREAMS: Final = 100
"""A connection with fewer may use the part of the server's limit that others leave to it."""

FULL_DATA_BYTES: Final = 1024
"""DATA of this size on a reset stream is the rest of a refused request, not a flood."""

DRAIN_PING: Final = b"draining"


@dataclass(frozen=True, slots=True)
class ConnectionOptions:
    """Options that all connections of one server share."""

    message_bytes_max: int
    streams_max: int
    between_pings_seconds: float
    bidi_paths: Container[str]
    """Methods whose handlers take messages one by one, so that their windows wait for them."""
    limits: Http2Limits = field(default_factory=Http2Limits)
    heads: HeadTable = field(default_factory=HeadTable)
    serves_http: bool = False
    """Whether an application answers requests that are not gRPC; otherwise they are refused."""


class Http2Connection:
    """The state of one connection. Bytes come in, events go out, `sender` takes the answers."""

    def __init__(self, options: ConnectionOptions) -> None:
        limits = options.limits
        self._options = options
        self._streams_max = min(options.streams_max, STREAM_ID_MAX)
        """Announced to the client. The server's limit is not: a client would wait at it forever."""
        self._lingering_max = min(options.streams_max, limits.server_streams_max)
        self._server_streams_max = share_of(limits.server_streams_max, holds_little=False)
        self.other_streams = 0
        """Open streams of the server's other connections; the driver sets it."""
        self.streams = StreamTable()
        self.sender = FrameSender(self.streams, limits.send_queue_bytes)
        self._windows = ReceiveWindows(limits, self.streams, self.sender)
        self._reader = frames.Http2FrameReader()
        self._decoder = FieldDecoder(limits.header_list_bytes_max)
        self._blocks = BlockReader(limits)
        self._guard = FloodGuard(limits)
        self._events: list[Event] = []
        self._head_fields: list[Field] = []
        self._head: RequestHead | None = None
        """The newest call's headers, as they came and parsed."""
        self._lingering = 0
        """Number of handlers that still run for closed streams."""
        self._refuses = False
        """Whether new calls are refused."""
        self.is_failed = False
        self.is_established = False
        """Whether the client's preface and settings have come."""
        pings = PingPolicy(limits, options.between_pings_seconds)
        # Of all frames but DATA and HEADERS.
        self._handles: dict[int, Handle] = {
            **ControlFrames(
                self.streams, self.sender, self._guard, pings, self._ping_answered
            ).handles(),
            FrameType.RST_STREAM: self._rst_stream,
        }
        self._greet()

    # --- Called by the driver

    def release(self) -> None:
        """Call when no more bytes can come: the handlers of frames refer back to this object."""
        self._handles.clear()

    def receive(self, data: bytes, now: float) -> list[Event]:
        """The events of these bytes, in order, at monotonic time `now`."""
        if self.is_failed:
            return []
        self._guard.now = now
        events: list[Event] = []
        self._events = events
        reader = self._reader
        reader.feed(data)
        try:
            while (frame := reader.next_frame()) is not None:
                try:
                    self._frame(frame.kind, frame.flags, frame.stream_id, frame.payload)
                except Http2StreamError as stream_error:
                    self._stream_failed(stream_error)
        except Http2ConnectionError as error:
            self.fail(error)
        return events

    def consumed(self, stream: Stream, size: int) -> None:
        """Note that a handler took a message of `size` bytes; the window can be replenished."""
        self._windows.consumed(stream, size)

    def resume_uploads(self) -> None:
        """Let waiting large requests continue. To be called after calls have ended."""
        self._windows.resume_uploads()

    def handler_ended(self) -> None:
        """Note that the handler of a reset call has ended."""
        self._lingering -= 1

    def drain(self) -> None:
        """Ask the client to send its next calls to another server (RFC 9113, 6.8).

        Calls that are already on their way are served. The event `Drained` says that no more
        follow.
        """
        if not self.is_failed:
            self.sender.control(frames.go_away(STREAM_ID_MAX, ErrorCode.NO_ERROR))
            self.sender.control(frames.ping(DRAIN_PING))

    def refuse(self) -> None:
        """Refuse new calls and tell the client which call was the last; open calls continue."""
        if not self._refuses and not self.is_failed:
            self._refuses = True
            self.sender.control(frames.go_away(self.streams.highest_id, ErrorCode.NO_ERROR))

    def fail(self, error: Http2ConnectionError) -> None:
        """End the connection with this error."""
        self.is_failed = True
        text = error.text.encode()
        self.sender.control(frames.go_away(self.streams.highest_id, error.code, text))
        if error.limit is not None:
            self._events.append(LimitReached(error.limit))
        self._events.append(ConnectionFailed(error.code, error.text))

    def reset_stalled(self, now: float) -> list[Event]:
        """Reset streams whose client has opened no window for too long. To be called regularly."""
        stalled = []
        for stream in self.streams:
            if not stream.queued or stream.seen_progress != stream.progress:
                stream.seen_progress, stream.stalled_since = stream.progress, 0.0
            elif not stream.stalled_since:
                stream.stalled_since = now
            elif now - stream.stalled_since > self._options.limits.stall_seconds_max:
                stalled.append(stream)
        for stream in stalled:
            # etcd's client watches again after this code, and gives up after CANCEL.
            self.sender.reset(stream, ErrorCode.INTERNAL_ERROR)
        self._lingering += len(stalled)
        return [CallReset(stream, ErrorCode.INTERNAL_ERROR) for stream in stalled]

    def shed(self, size: int) -> list[Event]:
        """End the calls that hold most, until `size` bytes are free or none holds any."""
        events: list[Event] = []
        for stream in sorted(self.streams.open.values(), key=_bytes_held, reverse=True):
            if size <= 0 or not _bytes_held(stream):
                break
            size -= _bytes_held(stream)
            if stream.has_headers:
                self.sender.reset(stream, ErrorCode.INTERNAL_ERROR)
            else:
                self._too_many_requests(stream)
            self._lingering += 1
            events.append(CallReset(stream, ErrorCode.INTERNAL_ERROR))
        return events

    # --- Frames

    def _greet(self) -> None:
        limits = self._options.limits
        mine = {
            Setting.MAX_CONCURRENT_STREAMS: self._streams_max,
            Setting.INITIAL_WINDOW_SIZE: limits.stream_window_bytes,
            Setting.MAX_HEADER_LIST_SIZE: limits.header_list_bytes_max,
        }
        self.sender.control(frames.settings(mine))
        grown = limits.connection_window_bytes - WINDOW_DEFAULT
        self.sender.control(frames.window_update(0, grown))

    def _frame(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        if self._blocks.is_inside:
            block = self._blocks.inside(kind, flags, stream_id, payload)
            if block is not None:
                self._header_block(block)
            return
        if not self.is_established:
            if kind != FrameType.SETTINGS or flags & ACK:
                raise Http2ConnectionError(
                    ErrorCode.PROTOCOL_ERROR, "the first frame is not SETTINGS"
                )
            self.is_established = True
        if kind == FrameType.DATA:
            self._data(flags, stream_id, payload)
        elif kind == FrameType.HEADERS:
            self._headers(flags, stream_id, payload)
        elif kind in self._handles:
            self._handles[kind](flags, stream_id, payload)
        else:
            self._guard.idle_frame()

    def _stream_failed(self, error: Http2StreamError) -> None:
        self._guard.reset()
        stream = self.streams.get(error.stream_id)
        if stream is None:
            self.sender.control(frames.rst_stream(error.stream_id, error.code))
            self.streams.remember_reset(error.stream_id)
        else:
            self.sender.reset(stream, error.code)
            self._reset(stream, error.code)

    def _reset(self, stream: Stream, code: ErrorCode | int) -> None:
        self._lingering += 1
        self._events.append(CallReset(stream, code))

    def _ping_answered(self, payload: bytes) -> None:
        if payload == DRAIN_PING:
            self.refuse()
            self._events.append(Drained())

    def _data(self, flags: int, stream_id: int, payload: bytes) -> None:
        size = len(payload)
        ends = flags & END_STREAM
        self._windows.received(size)
        if flags & PADDED:
            payload = frames.unpad(payload)
        if not payload and not ends:
            self._guard.idle_frame()
        stream = self.streams.get(stream_id)
        if stream is None:
            self._data_on_closed(stream_id, ends, len(payload))
            return
        if stream.state not in CLIENT_ENDS:
            raise Http2StreamError(stream_id, ErrorCode.STREAM_CLOSED, "DATA after END_STREAM")
        self._windows.received_on(stream, size)
        stream.received += len(payload)
        messages = self._messages(stream, payload)
        if ends:
            self._client_ends(stream, messages)
            return
        if stream.refusal is not None and stream.received > REFUSED_BYTES_MAX:
            self.sender.end_with_block(stream, stream.refusal)
            return
        for message in messages:
            self._events.append(MessageReceived(stream, message, is_last=False))
            if stream.withholds:
                self._windows.withhold(stream, len(message))
        self._windows.replenish(stream)

    def _messages(self, stream: Stream, payload: bytes) -> list[bytes]:
        if stream.is_discarding or not payload:
            return []
        try:
            return stream.reader.read(payload)
        except RequestError as error:
            self._refuse(stream, error)
            return []

    def _refuse(self, stream: Stream, error: RequestError) -> None:
        stream.is_discarding = True
        drop_tracebacks(error)
        self._events.append(RequestRefused(stream, error))

    def _client_ends(self, stream: Stream, messages: list[bytes]) -> None:
        expected = stream.head.content_length
        if expected is not None and expected != stream.received:
            raise Http2StreamError(
                stream.id, ErrorCode.PROTOCOL_ERROR, "body does not match content-length"
            )
        stream.state = CLIENT_ENDS[stream.state]
        if stream.held:
            self.streams.forget_held(stream)
        if stream.is_discarding:
            if stream.refusal is not None:
                self.sender.end_with_block(stream, stream.refusal)
            return
        if stream.reader.held:
            self._refuse(stream, MalformedMessage("unexpected EOF"))
        elif messages:
            last = messages.pop()
            for message in messages:
                self._events.append(MessageReceived(stream, message, is_last=False))
            self._events.append(MessageReceived(stream, last, is_last=True))
        else:
            self._events.append(HalfClosed(stream))

    def _data_on_closed(self, stream_id: int, ends: int, size: int) -> None:
        if self.streams.is_idle(stream_id) or not stream_id:
            raise Http2ConnectionError(ErrorCode.PROTOCOL_ERROR, "DATA on an idle stream")
        if ends and self.streams.forget_reset(stream_id):
            return
        if size < FULL_DATA_BYTES:
            self._guard.late_frame()
        if not self.streams.was_reset(stream_id):
            raise Http2StreamError(stream_id, ErrorCode.STREAM_CLOSED, "DATA on a closed stream")

    def _headers(self, flags: int, stream_id: int, payload: bytes) -> None:
        block = self._blocks.headers(flags, stream_id, payload)
        if block is not None:
            self._header_block(block)

    def _header_block(self, block: HeaderBlock) -> None:
        # Always decoded: decoding changes the table that later blocks rely on.
        fields = self._decoder.decode(block.data)
        stream_id = block.stream_id
        stream = self.streams.get(stream_id)
        if stream is not None:
            self._trailers(stream, block, fields)
        elif self.streams.is_idle(stream_id):
            self._new_stream(block, fields)
        elif self.streams.was_reset(stream_id):
            self._guard.idle_frame()
        else:
            raise Http2ConnectionError(ErrorCode.STREAM_CLOSED, "HEADERS on a closed stream")

    def _trailers(self, stream: Stream, block: HeaderBlock, fields: list[Field]) -> None:
        if stream.state not in CLIENT_ENDS:
            raise Http2StreamError(stream.id, ErrorCode.STREAM_CLOSED, "HEADERS after END_STREAM")
        if not block.ends_stream:
            raise Http2StreamError(
                stream.id, ErrorCode.PROTOCOL_ERROR, "trailers without END_STREAM"
            )
        check_trailers(stream.id, fields)
        self._client_ends(stream, [])

    def _new_stream(self, block: HeaderBlock, fields: list[Field]) -> None:
        stream_id = block.stream_id
        self.streams.highest_id = stream_id
        if self._refuses:
            # The client learns from GOAWAY that it has to use another server.
            self.streams.remember_reset(stream_id)
            return
        if len(self.streams.open) >= self._streams_max or self._lingering >= self._lingering_max:
            self._events.append(LimitReached(Limit.CONNECTION_STREAMS))
            raise Http2StreamError(stream_id, ErrorCode.REFUSED_STREAM, "too many streams")
        self._guard.stream_opened()
        options = self._options
        kept, timeout = without_timeout(fields)
        # Mostly the same objects as in the call before, which compare faster than they hash.
        head = self._head if kept == self._head_fields else None
        if head is None:
            head = options.heads.parse(stream_id, kept)
            if len(block.data) <= REMEMBERED_BLOCK_BYTES_MAX:
                self._head, self._head_fields = head, kept
        is_http = head.refusal is not None and head.is_http and options.serves_http
        reader: MessageReader | BodyReader
        if is_http:
            reader = BodyReader()
        else:
            reader = MessageReader(options.message_bytes_max, head.encoding)
        windows = options.limits.stream_window_bytes, self.sender.initial_window
        stream = Stream(stream_id, head, reader, windows)
        stream.withholds = is_http or head.path in options.bidi_paths
        stream.opened_at = self._guard.now
        self.streams.add(stream)
        if self._is_server_full(head):
            self._events.append(LimitReached(Limit.STREAMS))
            if block.ends_stream:
                stream.state = CLIENT_ENDS[stream.state]
            self._too_many_requests(stream)
            return
        seconds = None
        why = None if is_http else head.refusal
        if timeout is not None and not is_http:
            try:
                seconds = parse_timeout(timeout)
            except ValueError:
                why = why or HttpRefusal.TIMEOUT
        if why is None:
            self._events.append(CallOpened(stream, seconds))
        else:
            # Answered when the request has ended, as HTTP requires: until then the request may turn
            # out to be malformed, or the client may cancel it.
            stream.is_discarding = True
            stream.refusal = refusal(why.http_status, why.code, why.text)
        if block.ends_stream:
            self._client_ends(stream, [])

    def _is_server_full(self, head: RequestHead) -> bool:
        """Whether the newest stream is above the limit of all connections together."""
        own = len(self.streams.open)
        total = self.other_streams + own
        if total <= self._server_streams_max:
            return False
        if own <= FEW_STREAMS and total <= self._options.limits.server_streams_max:
            return False
        return not (own == 1 and is_probe(head.method, head.path))

    def _too_many_requests(self, stream: Stream) -> None:
        code, text = TooManyRequests.code, TooManyRequests.text
        if stream.head.is_http:
            self.sender.end_with_block(stream, refusal(429, code, text))
        else:
            self.sender.end(stream, code, text)

    def _rst_stream(self, _flags: int, stream_id: int, payload: bytes) -> None:
        code = frames.parse_word(payload, "RST_STREAM")
        if self.streams.is_idle(stream_id) or not stream_id:
            raise Http2ConnectionError(ErrorCode.PROTOCOL_ERROR, "RST_STREAM on an idle stream")
        stream = self.streams.get(stream_id)
        if stream is None:
            if not self.streams.forget_reset(stream_id):
                self._guard.late_frame()
            return
        if not stream.has_headers and self._guard.now - stream.opened_at < RAPID_RESET_SECONDS:
            self._guard.reset()
        self.streams.close(stream)
        self._reset(stream, code)


def _bytes_held(stream: Stream) -> int:
    return stream.held + stream.queued
