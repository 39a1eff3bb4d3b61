"""The sending half of a connection: flow control, queues, and bytes ready for the socket.

A message that fits into the windows is encoded at once; the rest waits in its stream. Streams with
data to send are served round-robin, a frame each. Owns `output`; no I/O.
"""

from collections import deque
from struct import Struct
from typing import Final

from kvshim.serving.transport.http2 import frames
from kvshim.serving.transport.http2.fields import RESPONSE, TABLE_SIZE_ZERO, TRAILERS_OK, trailers
from kvshim.serving.transport.http2.messages import PREFIX, PREFIX_BYTES
from kvshim.serving.transport.http2.stream import SERVER_ENDS, Stream, StreamState, StreamTable
from kvshim.serving.transport.http2.wire import (
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES_DEFAULT,
    HEADER_TABLE_DEFAULT,
    WINDOW_DEFAULT,
    WINDOW_MAX,
    ErrorCode,
    FrameType,
    Http2ConnectionError,
    Http2StreamError,
)

FRAME_BYTES_SENT_MAX: Final = 64 * 1024
"""Larger frames save nothing and delay other streams."""

BACKLOG_SLACK: Final = 64

GO_PROBE: Final = bytes((2, 4, 16, 16, 9, 14, 7, 7))
"""The ping by which grpc-go sizes its windows. It sends one whenever it gets data, unless the last
one is unanswered, and nothing waits for the answer."""

PROBE_BYTES: Final = 32 * 1024
"""The probe is answered in the first write that completes this much data since the last answer.
Until then the client's window is large enough, and its calls cost no extra read and write."""

MESSAGE: Final = Struct(">LBLBL")
"""A DATA frame's header and a message's prefix."""
REPLY: Final = Struct(f">LBL{len(RESPONSE)}sLBLBL")
"""A HEADERS frame, then the parts of MESSAGE."""
OK: Final = Struct(f">LBL{len(TRAILERS_OK)}s")
"""The trailers of a successful call."""
_END_BOTH: Final = END_HEADERS | END_STREAM
_RESPONSE_HEADERS: Final = len(RESPONSE) << 8 | FrameType.HEADERS
_OK_HEADERS: Final = len(TRAILERS_OK) << 8 | FrameType.HEADERS
_pack_reply: Final = REPLY.pack
_pack_ok: Final = OK.pack


class FrameSender:
    """Everything that one connection sends. Data for closed streams is dropped."""

    def __init__(self, streams: StreamTable, send_queue_bytes: int) -> None:
        self._streams = streams
        self.send_queue_bytes = send_queue_bytes
        self.output: list[bytes | memoryview] = []
        self.output_bytes = 0
        """Bytes of DATA in `output`, roughly; limits how much one loop iteration writes."""
        self._holds_probe = False
        self._bytes_since_probe = 0
        self.window = WINDOW_DEFAULT
        self.initial_window = WINDOW_DEFAULT
        self.frame_bytes_max = FRAME_BYTES_DEFAULT
        self.has_sent = False
        """Whether headers or data were sent since the ping policy cleared this flag."""
        self._backlog: deque[Stream] = deque()
        self._table_bytes = HEADER_TABLE_DEFAULT
        self._block_prefix = b""

    def control(self, frame: bytes) -> None:
        """Send a frame that needs no window."""
        self.output.append(frame)

    def ping_ack(self, payload: bytes) -> None:
        """Answer a ping; grpc-go's probe in a later write."""
        if payload == GO_PROBE and not self._holds_probe:
            self._holds_probe = True
        else:
            self.output.append(frames.ping_ack(payload))

    def reply(self, stream: Stream, message: bytes) -> None:
        """Send a unary call's answer: headers, the message and an OK."""
        length = len(message) + PREFIX_BYTES
        if (
            length > self.frame_bytes_max
            or length > stream.send_window
            or length > self.window
            or stream.queued
            or stream.has_headers
            or self._block_prefix
        ):
            self.message(stream, message)
            self.end(stream)
            return
        if stream.state == StreamState.CLOSED:
            return
        stream_id = stream.id
        begin = _pack_reply(
            _RESPONSE_HEADERS,
            END_HEADERS,
            stream_id,
            RESPONSE,
            length << 8 | FrameType.DATA,
            0,
            stream_id,
            0,
            length - PREFIX_BYTES,
        )
        output = self.output
        output.append(begin)
        output.append(message)
        output.append(_pack_ok(_OK_HEADERS, _END_BOTH, stream_id, TRAILERS_OK))
        self.output_bytes += length
        self.window -= length
        self.has_sent = True
        self._server_ends(stream)

    def message(self, stream: Stream, message: bytes) -> None:
        """Send one message; the first one is preceded by the response's headers."""
        if stream.state == StreamState.CLOSED:
            return
        self._headers_once(stream)
        length = len(message) + PREFIX_BYTES
        if self._passes(stream, length):
            kind = length << 8 | FrameType.DATA
            self.output.append(MESSAGE.pack(kind, 0, stream.id, 0, len(message)))
            self.output.append(message)
            self._sent(stream, length)
        else:
            self._enqueue(stream, PREFIX.pack(0, len(message)))
            self._enqueue(stream, message)

    def begin_message(self, stream: Stream, length: int) -> None:
        """Send the prefix of a message of `length` bytes, which follow by `part`."""
        if stream.state == StreamState.CLOSED:
            return
        self._headers_once(stream)
        self._enqueue(stream, PREFIX.pack(0, length))

    def part(self, stream: Stream, data: bytes) -> None:
        """Send some bytes of a message that was begun."""
        if stream.state == StreamState.CLOSED:
            return
        self._enqueue(stream, data)

    def end(self, stream: Stream, status: int = 0, text: str = "") -> None:
        """End the call after its queued data; a call without headers ends in one frame."""
        if stream.state == StreamState.CLOSED:
            return
        block = trailers(status, text) if status else TRAILERS_OK
        if not stream.has_headers:
            stream.has_headers = True
            block = RESPONSE + block
        if stream.queued:
            stream.end_block = block
        else:
            self._end(stream, block)

    def end_with_block(self, stream: Stream, block: bytes) -> None:
        """Answer with headers alone, for requests that are not gRPC calls."""
        stream.has_headers = True
        self._end(stream, block)

    def begin(self, stream: Stream, block: bytes) -> None:
        """Send the headers of a plain HTTP response, whose body follows by `part`."""
        if stream.state == StreamState.CLOSED:
            return
        stream.has_headers = True
        self._headers(stream, END_HEADERS, block)

    def finish(self, stream: Stream) -> None:
        """End a plain HTTP response after its queued data."""
        if stream.state == StreamState.CLOSED:
            return
        if stream.queued:
            stream.end_block = b""
        else:
            self._end(stream, b"")

    def reset(self, stream: Stream, code: ErrorCode) -> None:
        """Reset a stream; its queue is dropped."""
        if stream.state == StreamState.CLOSED:
            return
        self.control(frames.rst_stream(stream.id, code))
        self._streams.remember_reset(stream.id)
        self._streams.close(stream)

    def abandon(self, stream: Stream) -> None:
        """Forget a stream without a frame, since its connection is about to end."""
        if stream.state != StreamState.CLOSED:
            self._streams.close(stream)

    def pump(self, bytes_max: int) -> list[Stream]:
        """Encode frames as the windows allow, until `output_bytes` is above `bytes_max`.

        Returns the streams whose queues have become short and whose handlers wait for that.
        """
        ready: list[Stream] = []
        backlog = self._backlog
        while backlog and self.window > 0 and self.output_bytes < bytes_max:
            stream = backlog.popleft()
            stream.is_in_backlog = False
            size = min(stream.queued, stream.send_window, self.window, self.frame_bytes_max)
            if size <= 0:
                continue
            self._frame_of_queue(stream, size)
            if stream.is_waited_for and stream.queued <= self.send_queue_bytes:
                stream.is_waited_for = False
                ready.append(stream)
            if stream.queued:
                self._into_backlog(stream)
            elif stream.end_block is not None:
                self._end(stream, stream.end_block)
        return ready

    @property
    def has_backlog(self) -> bool:
        """Whether `pump` would find something to send."""
        return bool(self._backlog) and self.window > 0

    def take(self) -> list[bytes | memoryview]:
        """The bytes to write, which belong to the caller."""
        output = self.output
        self.output = []
        self._bytes_since_probe += self.output_bytes
        self.output_bytes = 0
        if self._holds_probe and self._bytes_since_probe >= PROBE_BYTES:
            self._holds_probe, self._bytes_since_probe = False, 0
            output.insert(0, frames.ping_ack(GO_PROBE))
        return output

    # --- Settings and window updates of the client

    def open_window(self, increment: int) -> None:
        self.window += increment
        if self.window > WINDOW_MAX:
            raise Http2ConnectionError(ErrorCode.FLOW_CONTROL_ERROR, "connection window overflows")

    def open_stream_window(self, stream: Stream, increment: int) -> None:
        if stream.send_window + increment > WINDOW_MAX:
            raise Http2StreamError(
                stream.id, ErrorCode.FLOW_CONTROL_ERROR, "stream window overflows"
            )
        stream.send_window += increment
        if stream.queued:
            self._into_backlog(stream)

    def set_initial_window(self, size: int) -> None:
        """Set the initial window. It also changes open streams, whose windows may get negative."""
        if size > WINDOW_MAX:
            raise Http2ConnectionError(ErrorCode.FLOW_CONTROL_ERROR, "initial window too large")
        change = size - self.initial_window
        self.initial_window = size
        for stream in self._streams:
            if stream.send_window + change > WINDOW_MAX:
                raise Http2ConnectionError(ErrorCode.FLOW_CONTROL_ERROR, "stream window overflows")
            stream.send_window += change
            if stream.queued:
                self._into_backlog(stream)

    def set_frame_bytes_max(self, size: int) -> None:
        self.frame_bytes_max = min(size, FRAME_BYTES_SENT_MAX)

    def set_table_bytes(self, size: int) -> None:
        """Announce a smaller table if the client's memory for it shrinks; the table is unused."""
        if size < self._table_bytes:
            self._table_bytes = 0
            self._block_prefix = TABLE_SIZE_ZERO

    # --- Internal

    def _passes(self, stream: Stream, length: int) -> bool:
        return (
            not stream.queued
            and length <= stream.send_window
            and length <= self.window
            and length <= self.frame_bytes_max
        )

    def _sent(self, stream: Stream, length: int) -> None:
        stream.send_window -= length
        self.window -= length
        self.output_bytes += length
        self.has_sent = True

    def _headers_once(self, stream: Stream) -> None:
        if not stream.has_headers:
            stream.has_headers = True
            self._headers(stream, END_HEADERS, RESPONSE)

    def _headers(self, stream: Stream, flags: int, block: bytes) -> None:
        if self._block_prefix:
            block, self._block_prefix = self._block_prefix + block, b""
        for begin in range(0, len(block), FRAME_BYTES_DEFAULT):
            part = block[begin : begin + FRAME_BYTES_DEFAULT]
            is_last = begin + len(part) == len(block)
            kind = FrameType.CONTINUATION if begin else FrameType.HEADERS
            here = (flags & END_HEADERS if is_last else 0) | (0 if begin else flags & END_STREAM)
            self.output.append(frames.frame(kind, here, stream.id, part))
        self.has_sent = True

    def _end(self, stream: Stream, block: bytes) -> None:
        if block:
            self._headers(stream, _END_BOTH, block)
        else:
            self.output.append(frames.frame(FrameType.DATA, END_STREAM, stream.id))
        self._server_ends(stream)

    def _server_ends(self, stream: Stream) -> None:
        state = SERVER_ENDS[stream.state]
        if state == StreamState.HALF_CLOSED_LOCAL:
            self.control(frames.rst_stream(stream.id, ErrorCode.NO_ERROR))
            self._streams.remember_reset(stream.id)
        self._streams.close(stream)

    def _enqueue(self, stream: Stream, data: bytes) -> None:
        if not data:
            return
        if stream.queue is None:
            stream.queue = deque()
        stream.queue.append(memoryview(data) if len(data) > self.frame_bytes_max else data)
        stream.queued += len(data)
        self._streams.queued += len(data)
        self._into_backlog(stream)

    def _into_backlog(self, stream: Stream) -> None:
        if not stream.is_in_backlog and stream.send_window > 0:
            stream.is_in_backlog = True
            self._backlog.append(stream)
            if len(self._backlog) > BACKLOG_SLACK + 2 * len(self._streams):
                # Closed streams stay in it while the client keeps the connection's window shut.
                live = [one for one in self._backlog if one.state != StreamState.CLOSED]
                self._backlog.clear()
                self._backlog.extend(live)

    def _frame_of_queue(self, stream: Stream, size: int) -> None:
        """Encode one DATA frame of `size` bytes, which may hold the ends of several messages."""
        self.output.append(frames.HEADER.pack(size << 8 | FrameType.DATA, 0, stream.id))
        left, queue = size, stream.queue
        assert queue is not None
        while left:
            piece = queue[0]
            if len(piece) <= left:
                queue.popleft()
                left -= len(piece)
            else:
                queue[0] = piece[left:]
                piece = piece[:left]
                left = 0
            self.output.append(piece)
        stream.queued -= size
        self._streams.queued -= size
        stream.progress += size
        self._sent(stream, size)
