"""Splits received bytes into frames, and encodes the frames that a server sends.

A frame costs less than a microsecond, which is most of what makes this transport faster than a
library of objects. The only state is the bytes of an unfinished frame.
"""

from collections.abc import Iterator, Mapping
from struct import Struct
from typing import Final

from kvshim.serving.transport.http2.wire import (
    ACK,
    FRAME_BYTES_DEFAULT,
    FRAME_HEADER_BYTES,
    PADDED,
    PREFACE,
    PRIORITY_FLAG,
    STREAM_ID_MASK,
    ErrorCode,
    FrameType,
    Http2ConnectionError,
    Setting,
)

HEADER: Final = Struct(">LBL")
"""Length and type in one number, flags, stream."""
SETTING: Final = Struct(">HL")
WORD: Final = Struct(">L")
TWO_WORDS: Final = Struct(">LL")
WORD_BYTES: Final = 4


def word_at(data: bytes, at: int) -> int:
    """A big-endian number of 32 bits. Compiled, this takes a fraction of `struct`'s time."""
    return data[at] << 24 | data[at + 1] << 16 | data[at + 2] << 8 | data[at + 3]


class Frame:
    """One frame that has come."""

    __slots__ = ("flags", "kind", "payload", "stream_id")

    def __init__(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        self.kind = kind
        self.flags = flags
        self.stream_id = stream_id
        self.payload = payload


class Http2FrameReader:
    """Bytes in, whole frames out. Holds at most one unfinished frame between two calls of `feed`.

    After each `feed`, the caller takes all frames by `next_frame`.
    """

    def __init__(self, frame_bytes_max: int = FRAME_BYTES_DEFAULT) -> None:
        self._frame_bytes_max = frame_bytes_max
        self._data = b""
        self._position = 0
        """Where the next frame begins in `_data`."""
        self._is_preface_read = False

    def feed(self, data: bytes) -> None:
        """Add received bytes."""
        self._data += data

    def next_frame(self) -> Frame | None:
        """The next frame if it is complete. Raises Http2ConnectionError."""
        if not self._is_preface_read and not self._take_preface():
            return None
        data, position = self._data, self._position
        begin, end = position + FRAME_HEADER_BYTES, len(data)
        if begin <= end:
            length_and_kind, flags = word_at(data, position), data[position + 4]
            stream_id = word_at(data, position + 5)
            length = length_and_kind >> 8
            if length > self._frame_bytes_max:
                raise Http2ConnectionError(ErrorCode.FRAME_SIZE_ERROR, "frame too large")
            if begin + length <= end:
                self._position = begin + length
                payload = data[begin : begin + length]
                return Frame(length_and_kind & 0xFF, flags, stream_id & STREAM_ID_MASK, payload)
        self._data, self._position = data[position:], 0
        return None

    def _take_preface(self) -> bool:
        data = self._data
        if not data.startswith(PREFACE):
            if not PREFACE.startswith(data):
                raise Http2ConnectionError(ErrorCode.PROTOCOL_ERROR, "no HTTP/2 preface")
            return False
        self._position = len(PREFACE)
        self._is_preface_read = True
        return True


def frame(kind: int, flags: int, stream_id: int, payload: bytes = b"") -> bytes:
    """One frame as it goes over the wire."""
    return HEADER.pack(len(payload) << 8 | kind, flags, stream_id) + payload


def settings(values: Mapping[Setting, int]) -> bytes:
    payload = b"".join(SETTING.pack(name, value) for name, value in values.items())
    return frame(FrameType.SETTINGS, 0, 0, payload)


SETTINGS_ACK: Final = frame(FrameType.SETTINGS, ACK, 0)


def ping(payload: bytes) -> bytes:
    return frame(FrameType.PING, 0, 0, payload)


def ping_ack(payload: bytes) -> bytes:
    return frame(FrameType.PING, ACK, 0, payload)


def go_away(last_stream_id: int, code: ErrorCode, text: bytes = b"") -> bytes:
    return frame(FrameType.GOAWAY, 0, 0, TWO_WORDS.pack(last_stream_id, code) + text)


def rst_stream(stream_id: int, code: ErrorCode) -> bytes:
    return frame(FrameType.RST_STREAM, 0, stream_id, WORD.pack(code))


def window_update(stream_id: int, increment: int) -> bytes:
    return frame(FrameType.WINDOW_UPDATE, 0, stream_id, WORD.pack(increment))


def parse_settings(payload: bytes) -> Iterator[tuple[int, int]]:
    if len(payload) % SETTING.size:
        raise Http2ConnectionError(ErrorCode.FRAME_SIZE_ERROR, "invalid SETTINGS length")
    return SETTING.iter_unpack(payload)


def parse_word(payload: bytes, what: str) -> int:
    """The only number of a RST_STREAM or WINDOW_UPDATE frame."""
    if len(payload) != WORD_BYTES:
        raise Http2ConnectionError(ErrorCode.FRAME_SIZE_ERROR, f"invalid {what} length")
    return word_at(payload, 0)


def unpad(payload: bytes) -> bytes:
    """The content of a frame with the PADDED flag."""
    if not payload:
        raise Http2ConnectionError(ErrorCode.FRAME_SIZE_ERROR, "padded frame without a length")
    padding = payload[0]
    if padding >= len(payload):
        raise Http2ConnectionError(ErrorCode.PROTOCOL_ERROR, "padding exceeds the frame length")
    return payload[1 : len(payload) - padding]


def header_fragment(flags: int, stream_id: int, payload: bytes) -> bytes:
    """The part of the header block in a HEADERS frame. Priorities are checked, then ignored."""
    if flags & PADDED:
        payload = unpad(payload)
    if flags & PRIORITY_FLAG:
        if len(payload) < 5:
            raise Http2ConnectionError(
                ErrorCode.FRAME_SIZE_ERROR, "HEADERS too short for its priority fields"
            )
        check_dependency(stream_id, payload)
        payload = payload[5:]
    return payload


def check_dependency(stream_id: int, priority: bytes) -> None:
    """Refuse a stream that depends on itself (RFC 7540, 5.3.1); other priorities have no effect."""
    if word_at(priority, 0) & STREAM_ID_MASK == stream_id:
        raise Http2ConnectionError(ErrorCode.PROTOCOL_ERROR, "a stream depends on itself")
