"""HPACK: decodes header blocks, and encodes the few blocks that a gRPC server answers with.

Decoding uses the `hpack` library, except for the two kinds of field that calls repeat, which are
looked up in its table directly: clients send a call's headers as ten or so one-byte indices and
perhaps a new timeout. That takes a quarter of the library's time. Encoded blocks use static entries
and literals alone, so they depend on no table of the client's and are made once.
"""

from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Final

from hpack import Decoder, HPACKError, OversizedHeaderListError
from hpack.huffman_table import decode_huffman
from hpack.table import HeaderTable

from kvshim.limits import Limit
from kvshim.serving.transport.http2.wire import ErrorCode, Http2ConnectionError

Field = tuple[bytes, ...]
"""Name and value. mypyc would copy a tuple of a known length each time that it is passed on."""

STATIC: Final[list[Field]] = [(b"", b""), *HeaderTable.STATIC_TABLE]
STATIC_COUNT: Final = len(STATIC)
INDEXED: Final = 0x80
FIRST_DYNAMIC: Final = INDEXED + STATIC_COUNT
INDEX_IN_MORE_BYTES: Final = 0xFF
NAMED: Final = 0x40
HUFFMAN: Final = 0x80
NAME_IN_MORE_BYTES: Final = 0x7F
FIELD_OVERHEAD_BYTES: Final = 32
FAST_PATH_FIELDS_MAX: Final = 16
"""Blocks with more fields are decoded by the library, which counts their bytes. The fields of
shorter ones cannot be too long together: an entry of the table has 4 KiB at most."""

SIZE_UPDATES_MAX: Final = 2
"""Changes of the table's size in one block (RFC 7541, 4.2); the library accepts any number."""

_decode_short: Final = lru_cache(maxsize=1024)(decode_huffman)
"""For values of at most 126 bytes. Most are timeouts, of which there are few."""


class FieldDecoder:
    """The decoding half of a connection's HPACK state."""

    def __init__(self, list_bytes_max: int) -> None:
        self._list_bytes_max = list_bytes_max
        self._decoder = Decoder(max_header_list_size=list_bytes_max)
        self._table = self._decoder.header_table
        self._dynamic: Sequence[Field] = self._table.dynamic_entries

    def decode(self, block: bytes) -> list[Field]:
        """The fields of a block. A malformed one raises Http2ConnectionError: the state is lost."""
        fields = self._leading_indexed(block)
        position, end = len(fields), len(block)
        for _ in range(FAST_PATH_FIELDS_MAX - position):
            if position == end:
                return fields
            byte = block[position]
            if INDEXED < byte < INDEX_IN_MORE_BYTES:
                fields.append(self._field(byte - INDEXED))
                position += 1
                continue
            if byte == INDEX_IN_MORE_BYTES and position + 1 < end and block[position + 1] < 0x80:
                # Timeouts push repeated fields down the table, beyond the reach of one byte.
                fields.append(self._field(INDEX_IN_MORE_BYTES - INDEXED + block[position + 1]))
                position += 2
                continue
            stop = end_of_named(block, position)
            if not stop:
                break
            fields.append(self._decode_named(block, position, stop))
            position = stop
        if position == end:
            return fields
        if fields and is_size_update(block[position]):
            raise Http2ConnectionError(
                ErrorCode.COMPRESSION_ERROR, "table size changed inside a block"
            )
        fields += self._decode_by_library(block[position:])
        if sum(len(name) + len(value) + FIELD_OVERHEAD_BYTES for name, value in fields) > (
            self._list_bytes_max
        ):
            raise self._too_long()
        return fields

    def _leading_indexed(self, block: bytes) -> list[Field]:
        """The fields of the one-byte indices with which a block begins: nearly all of a call's."""
        fields: list[Field] = []
        dynamic = self._dynamic
        beyond = min(INDEX_IN_MORE_BYTES, FIRST_DYNAMIC + len(dynamic))
        for byte in block[:FAST_PATH_FIELDS_MAX]:
            if FIRST_DYNAMIC <= byte < beyond:
                fields.append(dynamic[byte - FIRST_DYNAMIC])
            elif INDEXED < byte < FIRST_DYNAMIC:
                fields.append(STATIC[byte - INDEXED])
            else:
                break
        return fields

    def _field(self, index: int) -> Field:
        if index < STATIC_COUNT:
            return STATIC[index]
        try:
            return self._dynamic[index - STATIC_COUNT]
        except IndexError:
            raise Http2ConnectionError(
                ErrorCode.COMPRESSION_ERROR, "no such header index"
            ) from None

    def _decode_named(self, block: bytes, position: int, stop: int) -> Field:
        name = self._field(block[position] - NAMED)[0]
        value = block[position + 2 : stop]
        if block[position + 1] & HUFFMAN:
            try:
                value = _decode_short(value)
            except HPACKError as error:
                raise Http2ConnectionError(
                    ErrorCode.COMPRESSION_ERROR, "bad Huffman code"
                ) from error
        self._table.add(name, value)
        return name, value

    def _decode_by_library(self, block: bytes) -> list[Field]:
        if block and is_size_update(block[0]):
            check_size_updates(block)
        try:
            return list(self._decoder.decode(block, raw=True))
        except OversizedHeaderListError:
            raise self._too_long() from None
        except (HPACKError, IndexError, ValueError) as error:
            raise Http2ConnectionError(ErrorCode.COMPRESSION_ERROR, "bad header block") from error

    def _too_long(self) -> Http2ConnectionError:
        text = f"headers over {self._list_bytes_max} bytes"
        return Http2ConnectionError(ErrorCode.ENHANCE_YOUR_CALM, text, Limit.HEADER_BYTES)


def end_of_named(block: bytes, position: int) -> int:
    """The end of a field with an indexed name and a short value that enters the table; else 0.

    A call's timeout is such a field, and the only one that differs from the previous call.
    """
    if not NAMED < block[position] < NAME_IN_MORE_BYTES or position + 1 == len(block):
        return 0
    length = block[position + 1] & 0x7F
    stop = position + 2 + length
    return stop if length < 0x7F and stop <= len(block) else 0


def is_size_update(byte: int) -> bool:
    return byte & 0xE0 == 0x20


def check_size_updates(block: bytes) -> None:
    """Raise Http2ConnectionError if a block begins with too many changes of the table's size."""
    position = updates = 0
    while position < len(block) and is_size_update(block[position]):
        updates += 1
        if updates > SIZE_UPDATES_MAX:
            raise Http2ConnectionError(ErrorCode.COMPRESSION_ERROR, "too many table size changes")
        more = block[position] & 0x1F == 0x1F
        position += 1
        while more and position < len(block):
            more = block[position] >= 0x80
            position += 1


def encode_length(length: int) -> bytes:
    """A string's length with a prefix of 7 bits, without Huffman coding."""
    if length < 0x7F:
        return bytes([length])
    encoded = bytearray([0x7F])
    length -= 0x7F
    while length >= 0x80:
        encoded.append(length & 0x7F | 0x80)
        length >>= 7
    encoded.append(length)
    return bytes(encoded)


def literal(name: bytes, value: bytes) -> bytes:
    """A field that enters no table."""
    return b"\x00" + encode_length(len(name)) + name + encode_length(len(value)) + value


TABLE_SIZE_ZERO: Final = b"\x20"
"""Begins the next block after the client lowered the size of the server's unused table."""

STATUS_INDEX: Final = {200: b"\x88", 404: b"\x8d", 400: b"\x8c"}


def status(code: int) -> bytes:
    known = STATUS_INDEX.get(code)
    return known if known is not None else b"\x08" + encode_length(3) + b"%d" % code


CONTENT_TYPE: Final = b"\x0f\x10" + encode_length(16) + b"application/grpc"
RESPONSE: Final = status(200) + CONTENT_TYPE
TRAILERS_OK: Final = literal(b"grpc-status", b"0")


def trailers(code: int, text: str) -> bytes:
    """The block that ends a call; the text is percent-encoded UTF-8."""
    block = literal(b"grpc-status", b"%d" % code)
    return block + literal(b"grpc-message", encode_text(text)) if text else block


def response(http_status: int, headers: Iterable[tuple[str, str]]) -> bytes:
    """The block that begins a response of plain HTTP."""
    pairs = [(name.lower().encode("ascii"), value.encode("latin-1")) for name, value in headers]
    return status(http_status) + b"".join(literal(name, value) for name, value in pairs)


def refusal(http_status: int, code: int, text: str) -> bytes:
    """The block that answers a request which is not a gRPC call."""
    return status(http_status) + CONTENT_TYPE + trailers(code, text)


def encode_text(text: str) -> bytes:
    """`grpc-message`: percent signs, and all but printable ASCII, as %XX."""
    data = text.encode("utf-8", "replace")
    return b"".join(
        bytes([byte]) if 0x20 <= byte <= 0x7E and byte != 0x25 else b"%%%02X" % byte
        for byte in data
    )
