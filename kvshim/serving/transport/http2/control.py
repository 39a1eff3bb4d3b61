"""Frames about the connection itself: SETTINGS, PING, GOAWAY, WINDOW_UPDATE, PRIORITY. No I/O."""

from collections.abc import Callable
from typing import Final

from kvshim.serving.transport.http2 import frames
from kvshim.serving.transport.http2.limits import FloodGuard
from kvshim.serving.transport.http2.pings import PingPolicy
from kvshim.serving.transport.http2.sender import FrameSender
from kvshim.serving.transport.http2.stream import StreamTable
from kvshim.serving.transport.http2.wire import (
    ACK,
    FRAME_BYTES_DEFAULT,
    FRAME_BYTES_MOST,
    ErrorCode,
    FrameType,
    Http2ConnectionError,
    Http2StreamError,
    Setting,
)

Handle = Callable[[int, int, bytes], None]
"""Flags, stream id and payload of a frame."""

PING_BYTES: Final = 8
PRIORITY_BYTES: Final = 5
GOAWAY_BYTES_MIN: Final = 8


class ControlFrames:
    """Handles these frames for one connection."""

    def __init__(
        self,
        streams: StreamTable,
        sender: FrameSender,
        guard: FloodGuard,
        pings: PingPolicy,
        on_ping_ack: Callable[[bytes], None],
    ) -> None:
        self._streams = streams
        self._sender = sender
        self._guard = guard
        self._pings = pings
        self._on_ping_ack = on_ping_ack

    def handles(self) -> dict[int, Handle]:
        return {
            FrameType.PRIORITY: self._priority,
            FrameType.SETTINGS: self._settings,
            FrameType.PUSH_PROMISE: self._push_promise,
            FrameType.PING: self._ping,
            FrameType.GOAWAY: self._go_away,
            FrameType.WINDOW_UPDATE: self._window_update,
            FrameType.CONTINUATION: self._continuation,
        }

    def _priority(self, _flags: int, stream_id: int, payload: bytes) -> None:
        self._guard.idle_frame()
        if not stream_id:
            raise _protocol_error("PRIORITY without a stream")
        if len(payload) != PRIORITY_BYTES:
            raise Http2StreamError(stream_id, ErrorCode.FRAME_SIZE_ERROR, "invalid PRIORITY length")
        frames.check_dependency(stream_id, payload)

    def _settings(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id:
            raise _protocol_error("SETTINGS on a stream")
        if flags & ACK:
            if payload:
                raise Http2ConnectionError(ErrorCode.FRAME_SIZE_ERROR, "SETTINGS ACK with content")
            self._guard.idle_frame()
            return
        self._guard.settings()
        for name, value in frames.parse_settings(payload):
            self._apply(name, value)
        self._sender.control(frames.SETTINGS_ACK)

    def _apply(self, name: int, value: int) -> None:
        match name:
            case Setting.HEADER_TABLE_SIZE:
                self._sender.set_table_bytes(value)
            case Setting.ENABLE_PUSH:
                if value > 1:
                    raise _protocol_error("ENABLE_PUSH must be 0 or 1")
            case Setting.INITIAL_WINDOW_SIZE:
                self._sender.set_initial_window(value)
            case Setting.MAX_FRAME_SIZE:
                if not FRAME_BYTES_DEFAULT <= value <= FRAME_BYTES_MOST:
                    raise _protocol_error("MAX_FRAME_SIZE out of range")
                self._sender.set_frame_bytes_max(value)
            case _:
                # Pushes, header lists, of which the server's are short, and unknown settings.
                pass

    def _push_promise(self, _flags: int, _stream_id: int, _payload: bytes) -> None:
        raise _protocol_error("PUSH_PROMISE from a client")

    def _ping(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id:
            raise _protocol_error("PING on a stream")
        if len(payload) != PING_BYTES:
            raise Http2ConnectionError(ErrorCode.FRAME_SIZE_ERROR, "invalid PING length")
        if flags & ACK:
            self._guard.idle_frame()
            self._on_ping_ack(payload)
            return
        self._sender.ping_ack(payload)
        self._pings.received(self._guard.now, has_sent=self._sender.has_sent)
        self._sender.has_sent = False

    def _go_away(self, _flags: int, stream_id: int, payload: bytes) -> None:
        """The client opens no more streams; open streams continue."""
        if stream_id:
            raise _protocol_error("GOAWAY on a stream")
        if len(payload) < GOAWAY_BYTES_MIN:
            raise Http2ConnectionError(ErrorCode.FRAME_SIZE_ERROR, "invalid GOAWAY length")
        self._guard.idle_frame()

    def _window_update(self, _flags: int, stream_id: int, payload: bytes) -> None:
        increment = frames.parse_word(payload, "WINDOW_UPDATE") & 0x7FFFFFFF
        if not stream_id:
            if not increment:
                raise _protocol_error("WINDOW_UPDATE with a zero increment")
            self._sender.open_window(increment)
            return
        if self._streams.is_idle(stream_id):
            raise _protocol_error("WINDOW_UPDATE on an idle stream")
        stream = self._streams.get(stream_id)
        if stream is None:
            return
        if not increment:
            raise Http2StreamError(
                stream_id, ErrorCode.PROTOCOL_ERROR, "WINDOW_UPDATE with a zero increment"
            )
        self._sender.open_stream_window(stream, increment)

    def _continuation(self, _flags: int, _stream_id: int, _payload: bytes) -> None:
        raise _protocol_error("CONTINUATION without HEADERS")


def _protocol_error(text: str) -> Http2ConnectionError:
    return Http2ConnectionError(ErrorCode.PROTOCOL_ERROR, text)
