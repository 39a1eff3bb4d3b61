"""Joins HEADERS and CONTINUATION frames to header blocks (RFC 9113, 4.3), within limits. No I/O."""

from kvshim.limits import Limit
from kvshim.serving.transport.http2.frames import header_fragment
from kvshim.serving.transport.http2.limits import Http2Limits
from kvshim.serving.transport.http2.wire import (
    END_HEADERS,
    END_STREAM,
    PADDED,
    PRIORITY_FLAG,
    ErrorCode,
    FrameType,
    Http2ConnectionError,
)


class HeaderBlock:
    """A header block, complete or waiting for its CONTINUATION frames.

    Not a dataclass, since there is one for each call and mypyc does not compile a dataclass's
    constructor.
    """

    __slots__ = ("data", "ends_stream", "frames", "stream_id")

    def __init__(self, stream_id: int, ends_stream: bool, data: bytes) -> None:  # noqa: FBT001
        self.stream_id = stream_id
        self.ends_stream = ends_stream
        self.data = data
        self.frames = 1


class BlockReader:
    """Collects the frames of one block at a time."""

    def __init__(self, limits: Http2Limits) -> None:
        self._limits = limits
        self._unfinished: HeaderBlock | None = None

    @property
    def is_inside(self) -> bool:
        """Whether only a CONTINUATION frame of the block may come."""
        return self._unfinished is not None

    def headers(self, flags: int, stream_id: int, payload: bytes) -> HeaderBlock | None:
        """The block if this frame completes it."""
        if not stream_id & 1:
            raise Http2ConnectionError(ErrorCode.PROTOCOL_ERROR, "HEADERS on an even stream ID")
        if flags & (PADDED | PRIORITY_FLAG):
            payload = header_fragment(flags, stream_id, payload)
        block = HeaderBlock(stream_id, bool(flags & END_STREAM), payload)
        if flags & END_HEADERS:
            return block
        self._unfinished = block
        return None

    def inside(self, kind: int, flags: int, stream_id: int, payload: bytes) -> HeaderBlock | None:
        """The block if this CONTINUATION completes it; Http2ConnectionError for any other frame."""
        block = self._unfinished
        if block is None or kind != FrameType.CONTINUATION or stream_id != block.stream_id:
            raise Http2ConnectionError(ErrorCode.PROTOCOL_ERROR, "a header block is interrupted")
        block.data += payload
        block.frames += 1
        limits = self._limits
        if (
            block.frames > limits.continuations_max
            or len(block.data) > limits.header_block_bytes_max
        ):
            raise Http2ConnectionError(
                ErrorCode.ENHANCE_YOUR_CALM, "header block too large", Limit.HEADER_BYTES
            )
        if not flags & END_HEADERS:
            return None
        self._unfinished = None
        return block
