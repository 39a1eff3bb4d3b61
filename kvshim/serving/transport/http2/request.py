"""Parses and checks a call's request headers, once per distinct set. No I/O.

Clients repeat their headers with every call, except for the timeout. Parsed headers are therefore
cached by the fields themselves, in a table of bounded size that all connections of a server share.
"""

import base64
import binascii
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Final

from kvshim.serving.transport.http2.fields import Field
from kvshim.serving.transport.http2.wire import ErrorCode, Http2StreamError

HEADS_REMEMBERED_MAX: Final = 1024
HEAD_BYTES_CACHED_MAX: Final = 4096
"""Longer headers are parsed each time, so that the table stays below 4 MiB."""

TIMEOUT: Final = b"grpc-timeout"
TIMEOUT_UNITS: Final = {
    ord("H"): 3600.0,
    ord("M"): 60.0,
    ord("S"): 1.0,
    ord("m"): 1e-3,
    ord("u"): 1e-6,
    ord("n"): 1e-9,
}
TIMEOUT_DIGITS_MAX: Final = 8

PSEUDO: Final = frozenset({b":method", b":scheme", b":path", b":authority"})
REQUIRED: Final = (b":method", b":scheme", b":path")
OF_HTTP1: Final = frozenset(
    {b"connection", b"proxy-connection", b"keep-alive", b"transfer-encoding", b"upgrade"}
)
"""Fields that belong to a connection of HTTP/1.1 and make an HTTP/2 request malformed."""

_NAME_BYTES: Final = frozenset(b"!#$%&'*+-.^_`|~0123456789abcdefghijklmnopqrstuvwxyz")


class HttpRefusal(Enum):
    """Why a well-formed HTTP request is not a gRPC call: HTTP status, gRPC status and text."""

    METHOD = (405, 13, "grpc: the HTTP method must be POST")
    CONTENT_TYPE = (415, 13, "grpc: the content type must start with application/grpc")
    TIMEOUT = (400, 13, "malformed grpc-timeout")

    @property
    def http_status(self) -> int:
        return self.value[0]

    @property
    def code(self) -> int:
        return self.value[1]

    @property
    def text(self) -> str:
        return self.value[2]


@dataclass(frozen=True, slots=True)
class RequestHead:
    """The parsed headers of a call, without its timeout."""

    path: str
    metadata: dict[str, str]
    """Text metadata by name, the first value of each."""
    binary: Mapping[str, bytes] = field(default_factory=dict)
    """Metadata whose names end in -bin, decoded."""
    encoding: str = "identity"
    content_length: int | None = None
    refusal: HttpRefusal | None = None
    method: str = "POST"
    authority: str = ""

    @property
    def is_http(self) -> bool:
        """Whether the request is plain HTTP, which an application may answer, rather than gRPC."""
        return self.refusal in (HttpRefusal.METHOD, HttpRefusal.CONTENT_TYPE)


class HeadTable:
    """A cache of request heads by their fields."""

    def __init__(self) -> None:
        self._heads: dict[tuple[Field, ...], RequestHead] = {}

    def parse(self, stream_id: int, fields: Sequence[Field]) -> RequestHead:
        """The head of a request with these fields; Http2StreamError if they are malformed."""
        key = tuple(fields)
        head = self._heads.get(key)
        if head is None:
            head = parse_head(stream_id, key)
            if sum(len(name) + len(value) for name, value in key) <= HEAD_BYTES_CACHED_MAX:
                if len(self._heads) >= HEADS_REMEMBERED_MAX:
                    self._heads.clear()
                self._heads[key] = head
        return head


def without_timeout(fields: list[Field]) -> tuple[list[Field], bytes | None]:
    """The fields without grpc-timeout, and its value if there is one."""
    timeout = None
    kept = []
    for item in fields:
        if item[0] == TIMEOUT:
            timeout = item[1]
        else:
            kept.append(item)
    return kept, timeout


def parse_head(stream_id: int, fields: Sequence[Field]) -> RequestHead:
    """Parse one set of fields by RFC 9113, 8.2 and 8.3, and gRPC over HTTP/2."""
    pseudo, regular = _split(stream_id, fields)
    values: dict[bytes, bytes] = {}
    for name, value in regular:
        values.setdefault(name, value)
    metadata, binary = _metadata(stream_id, regular)
    return RequestHead(
        path=pseudo[b":path"].decode("latin-1"),
        metadata=metadata,
        binary=binary,
        encoding=values.get(b"grpc-encoding", b"identity").decode("latin-1"),
        content_length=_content_length(stream_id, values),
        refusal=_refusal(pseudo, values),
        method=pseudo[b":method"].decode("latin-1"),
        authority=pseudo.get(b":authority", b"").decode("latin-1"),
    )


def check_trailers(stream_id: int, fields: Sequence[Field]) -> None:
    """Check a client's trailers, which have no meaning but must be valid fields."""
    for name, _ in fields:
        if name.startswith(b":"):
            raise _malformed(stream_id, "pseudo-header in trailers")
        _check_name(stream_id, name)


def parse_timeout(value: bytes) -> float:
    """Seconds; ValueError unless it is up to eight digits and a unit."""
    digits = len(value) - 1
    number = at = 0
    while at < min(digits, TIMEOUT_DIGITS_MAX) and 0x30 <= value[at] <= 0x39:
        number = 10 * number + value[at] - 0x30
        at += 1
    if not 0 < at == digits or (unit := TIMEOUT_UNITS.get(value[at])) is None:
        raise ValueError(f"malformed grpc-timeout: {value!r}")
    return number * unit


def _malformed(stream_id: int, why: str) -> Http2StreamError:
    return Http2StreamError(stream_id, ErrorCode.PROTOCOL_ERROR, why)


def _split(stream_id: int, fields: Sequence[Field]) -> tuple[dict[bytes, bytes], list[Field]]:
    pseudo: dict[bytes, bytes] = {}
    regular: list[Field] = []
    for name, value in fields:
        if name.startswith(b":"):
            if regular or name in pseudo or name not in PSEUDO:
                raise _malformed(stream_id, "pseudo-header unknown, repeated or late")
            pseudo[name] = value
        else:
            _check_name(stream_id, name)
            if b"\0" in value or b"\r" in value or b"\n" in value:
                raise _malformed(stream_id, "control character in a header")
            regular.append((name, value))
    if not all(pseudo.get(name) for name in REQUIRED):
        raise _malformed(stream_id, "pseudo-header missing")
    return pseudo, regular


def _check_name(stream_id: int, name: bytes) -> None:
    if not name or not _NAME_BYTES.issuperset(name):
        raise _malformed(stream_id, "bad header name")
    if name in OF_HTTP1:
        raise _malformed(stream_id, "connection-specific header")


def _metadata(stream_id: int, fields: Sequence[Field]) -> tuple[dict[str, str], dict[str, bytes]]:
    texts: dict[str, str] = {}
    binary: dict[str, bytes] = {}
    for name, value in fields:
        key = name.decode("ascii")
        if key == "te" and value != b"trailers":
            raise _malformed(stream_id, "te header must be trailers")
        if key.endswith("-bin"):
            binary.setdefault(key, _binary(stream_id, value))
        else:
            texts.setdefault(key, value.decode("latin-1"))
    return texts, binary


def _binary(stream_id: int, value: bytes) -> bytes:
    """Decode base64, padded or not; the first of several values joined by commas."""
    first = value.split(b",", 1)[0].strip().rstrip(b"=")
    try:
        return base64.b64decode(first + b"=" * (-len(first) % 4), validate=True)
    except binascii.Error, ValueError:
        raise _malformed(stream_id, "binary metadata is not base64") from None


def _content_length(stream_id: int, values: Mapping[bytes, bytes]) -> int | None:
    value = values.get(b"content-length")
    if value is None:
        return None
    if not value.isdigit() or len(value) > 19:
        raise _malformed(stream_id, "bad content-length")
    return int(value)


def _refusal(pseudo: Mapping[bytes, bytes], values: Mapping[bytes, bytes]) -> HttpRefusal | None:
    if pseudo[b":method"] != b"POST":
        return HttpRefusal.METHOD
    kind = values.get(b"content-type", b"")
    if kind == b"application/grpc" or kind.startswith((b"application/grpc+", b"application/grpc;")):
        return None
    return HttpRefusal.CONTENT_TYPE
