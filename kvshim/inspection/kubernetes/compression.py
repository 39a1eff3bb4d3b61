"""Reads values that the API server compressed (`--storage-compression-config`, KEP-6264).

It compresses before it encrypts. A frame is `MAGIC`, a byte that names the algorithm, the CRC32C of
all other bytes in little-endian order, and then, by algorithm:

    0   the plain value
    1   its length as a varint, and a raw DEFLATE stream
"""

import zlib
from typing import Final

from google_crc32c import value as checksum_of

MAGIC: Final = b"\0k8s"
PLAIN_BYTES_MAX: Final = 1472 * 1024
"""The API server compresses no larger value, and refuses to read one."""

_STORED: Final = 0
_DEFLATE: Final = 1
_CHECKSUM_AT: Final = 5
_BODY_AT: Final = 9
_DAMAGED: Final = "damaged: it begins like a compressed object, but cannot be decompressed"


class CannotDecompress(Exception):
    """The message is for the user."""


def decompress(value: bytes) -> bytes:
    """The plain value of a frame; any other value as it is. Raises `CannotDecompress`."""
    if not value.startswith(MAGIC):
        return value
    head, checksum, body = value[:_CHECKSUM_AT], value[_CHECKSUM_AT:_BODY_AT], value[_BODY_AT:]
    if checksum != checksum_of(head + body).to_bytes(4, "little"):
        raise CannotDecompress(_DAMAGED)
    algorithm = head[-1]
    if algorithm == _STORED:
        return body
    if algorithm == _DEFLATE:
        return _inflate(body)
    raise CannotDecompress(f"compressed with the unknown algorithm {algorithm}: upgrade kvshim")


def _inflate(body: bytes) -> bytes:
    from kvshim.base.requests import NotPlain, varint_at  # it loads all messages of etcd

    stream = zlib.decompressobj(-zlib.MAX_WBITS)
    try:
        length, start = varint_at(body, 0, len(body))
        plain = stream.decompress(body[start:], PLAIN_BYTES_MAX + 1)
    except NotPlain, zlib.error:
        raise CannotDecompress(_DAMAGED) from None
    if len(plain) != length or length > PLAIN_BYTES_MAX or not stream.eof or stream.unused_data:
        raise CannotDecompress(_DAMAGED)
    return plain
