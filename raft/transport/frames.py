"""Frames: the length of the body in 4 bytes, big-endian, a byte for the kind, and the body.

No I/O. The owner of a connection owns its reader.
"""

import struct
from enum import IntEnum
from typing import Final

from google.protobuf.message import DecodeError, Message

Frame = tuple[int, bytes]
"""The kind (`FrameKind`, or a number that this version does not know) and the body."""

_HEAD: Final = struct.Struct(">IB")
HEAD_BYTES: Final = _HEAD.size


class FrameKind(IntEnum):
    """The type of a frame. A number is a permanent part of the protocol and is never reused."""

    HELLO = 1
    HELLO_ANSWER = 2
    PING = 3
    PONG = 4
    SNAPSHOT_OFFER = 8
    SNAPSHOT_CHUNK = 9
    SNAPSHOT_PROGRESS = 10
    CALL_REQUEST = 12
    CALL_ANSWER = 13
    CLIENT_OFFER = 14
    CLIENT_ANSWER = 15
    PRE_VOTE_REQUEST = 32
    PRE_VOTE_RESPONSE = 33
    VOTE_REQUEST = 34
    VOTE_RESPONSE = 35
    APPEND_REQUEST = 36
    APPEND_RESPONSE = 37
    APPEND_REJECTED = 38
    HEARTBEAT = 39
    HEARTBEAT_RESPONSE = 40
    NEWER_TERM = 41
    TIMEOUT_NOW = 42
    FORWARD = 43
    FORWARD_REFUSED = 44
    READ_INDEX_REQUEST = 45
    READ_INDEX_RESPONSE = 46


class ProtocolError(Exception):
    """The other side violates the protocol."""


def head(kind: int, size: int) -> bytes:
    """The head of a frame whose body has `size` bytes."""
    return _HEAD.pack(size, kind)


def frame(kind: int, body: bytes = b"") -> bytes:
    """A whole frame."""
    return _HEAD.pack(len(body), kind) + body


def parsed[Body: Message](wire: type[Body], kind: int, body: bytes, expected: FrameKind) -> Body:
    """The body of a frame that must be of one kind. Raises `ProtocolError`."""
    if kind != expected:
        raise ProtocolError(f"received a frame of type {kind}, expected {expected.name}")
    message = wire()
    try:
        message.ParseFromString(body)
    except DecodeError:
        raise ProtocolError(f"cannot decode a {expected.name} frame") from None
    return message


class FrameReader:
    """Splits a stream of bytes into frames. `body_bytes_max` may change at any time."""

    def __init__(self, body_bytes_max: int) -> None:
        self.body_bytes_max = body_bytes_max
        self._pieces: list[bytes] = []
        self._have = 0
        self._need = HEAD_BYTES

    @property
    def is_within_frame(self) -> bool:
        """Has only a part of the next frame arrived?"""
        return bool(self._pieces)

    def feed(self, data: bytes) -> list[Frame]:
        """The frames that `data` completes. Raises `ProtocolError` when one is too large."""
        if self._pieces:
            # Pieces are joined once, when the frame is complete: a large frame is copied once.
            self._pieces.append(data)
            self._have += len(data)
            if self._have < self._need:
                return []
            data = b"".join(self._pieces)
            self._pieces = []
        frames: list[Frame] = []
        position, end = 0, len(data)
        while True:
            body = position + HEAD_BYTES
            self._need = HEAD_BYTES
            if body > end:
                break
            size, kind = _HEAD.unpack_from(data, position)
            if size > self.body_bytes_max:
                raise ProtocolError(
                    f"received a frame of {size} bytes, but the limit is {self.body_bytes_max}"
                )
            self._need = HEAD_BYTES + size
            if body + size > end:
                break
            position = body + size
            frames.append((kind, data[body:position]))
        if position < end:
            self._pieces = [data[position:] if position else data]
            self._have = end - position
        return frames
