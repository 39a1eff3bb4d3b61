"""Constants of HTTP/2 (RFC 9113), and the two kinds of protocol violation. Pure data."""

from enum import IntEnum
from typing import Final

from kvshim.limits import Limit

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
FRAME_HEADER_BYTES: Final = 9
FRAME_BYTES_DEFAULT: Final = 16_384
"""The limit before settings change it, and the smallest one that is allowed."""
FRAME_BYTES_MOST: Final = 2**24 - 1
WINDOW_DEFAULT: Final = 65_535
WINDOW_MAX: Final = 2**31 - 1
STREAM_ID_MASK: Final = 2**31 - 1
STREAM_ID_MAX: Final = STREAM_ID_MASK
HEADER_TABLE_DEFAULT: Final = 4096


# Types and flags are tested on every frame, so they are plain numbers, which mypyc compiles well.
class FrameType:
    DATA: Final = 0
    HEADERS: Final = 1
    PRIORITY: Final = 2
    RST_STREAM: Final = 3
    SETTINGS: Final = 4
    PUSH_PROMISE: Final = 5
    PING: Final = 6
    GOAWAY: Final = 7
    WINDOW_UPDATE: Final = 8
    CONTINUATION: Final = 9


ACK: Final = 0x1
END_STREAM: Final = 0x1
END_HEADERS: Final = 0x4
PADDED: Final = 0x8
PRIORITY_FLAG: Final = 0x20


class Setting(IntEnum):
    HEADER_TABLE_SIZE = 1
    ENABLE_PUSH = 2
    MAX_CONCURRENT_STREAMS = 3
    INITIAL_WINDOW_SIZE = 4
    MAX_FRAME_SIZE = 5
    MAX_HEADER_LIST_SIZE = 6


class ErrorCode(IntEnum):
    NO_ERROR = 0
    PROTOCOL_ERROR = 1
    INTERNAL_ERROR = 2
    FLOW_CONTROL_ERROR = 3
    SETTINGS_TIMEOUT = 4
    STREAM_CLOSED = 5
    FRAME_SIZE_ERROR = 6
    REFUSED_STREAM = 7
    CANCEL = 8
    COMPRESSION_ERROR = 9
    CONNECT_ERROR = 10
    ENHANCE_YOUR_CALM = 11
    INADEQUATE_SECURITY = 12
    HTTP_1_1_REQUIRED = 13


class Http2ConnectionError(Exception):
    """A violation of the protocol, or of a `limit`, that ends the connection with GOAWAY."""

    def __init__(self, code: ErrorCode, text: str, limit: Limit | None = None) -> None:
        super().__init__(text)
        self.limit = limit
        self.code = code
        self.text = text


class Http2StreamError(Exception):
    """A violation of the protocol on one stream, which ends with RST_STREAM."""

    def __init__(self, stream_id: int, code: ErrorCode, text: str) -> None:
        super().__init__(text)
        self.stream_id = stream_id
        self.code = code
        self.text = text
