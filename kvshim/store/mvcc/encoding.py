"""The wire form of a version, encoded once when it is written.

A pair is three consecutive pieces: `head` (the tag and length that frame it as field 2 of a
message, KeyValue's fields 1 to 4, the tag and length of field 5), the value itself, and `tail`
(field 6, the lease). Fields that are zero or empty are left out, as every protobuf encoder does, so
the bytes are those that etcd stores and hashes. Pure; see protobuf's encoding specification.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Final

import google_crc32c

checksum_of: Final[Callable[[bytes], int]] = google_crc32c.value
extend: Final[Callable[[int, bytes], int]] = google_crc32c.extend
"""As constants, since compiled code looks up an imported name at each call."""

_U64: Final = (1 << 64) - 1

PAIR_TAG: Final = b"\x12"
"""Field 2, length-delimited: `RangeResponse.kvs`, `PutResponse.prev_kv`, `Event.kv`."""

_KEY_TAG: Final = b"\x0a"
_VALUE_TAG: Final = b"\x2a"
_LEASE_TAG: Final = b"\x30"

_CREATE: Final = 2
_MOD: Final = 3
_VERSION: Final = 4
"""KeyValue's numeric fields."""


_LAST: Final = tuple(bytes([number]) for number in range(0x80))
_CONTINUED: Final = tuple(bytes([0x80 | number]) for number in range(0x80))
_WORD_BITS: Final = 49
"""The encoding of this many bits fits into a compiled integer."""
_KEY_OPENINGS: Final = tuple(PAIR_TAG + size + _KEY_TAG for size in _LAST)
_SHORT_FIELDS: Final = tuple(
    bytes([field << 3, number]) for field in (_CREATE, _MOD, _VERSION) for number in range(0x80)
)


def varint(number: int) -> bytes:
    """An int64 or uint64 in protobuf's encoding. Negative numbers take ten bytes."""
    if number >= 1 << _WORD_BITS:
        return _CONTINUED[number & 0x7F] + _upper(number >> 7)
    if number < 0:
        return varint(number & _U64)
    if number < 0x80:
        return _LAST[number]
    if number < 1 << 14:
        return _CONTINUED[number & 0x7F] + _LAST[number >> 7]
    return _varint_after(0, 0, number)


_upper: Final = lru_cache(maxsize=256)(varint)
"""Ids count up, so all their bytes but the first seldom change."""


def _varint_after(encoded: int, size: int, number: int) -> bytes:
    """The `size` bytes of `encoded`, and a number that is not negative."""
    while number >= 0x80:
        encoded = encoded << 8 | 0x80 | number & 0x7F
        number >>= 7
        size += 1
    return (encoded << 8 | number).to_bytes(size + 1, "big")


def _field(field: int, number: int) -> bytes:
    """One of KeyValue's numeric fields, with its tag."""
    if 0 <= number < 0x80:
        return _SHORT_FIELDS[(field - _CREATE) * 0x80 + number]
    return _varint_after(field << 3, 1, number if number > 0 else number & _U64)


def encode_put(  # noqa: PLR0917
    key: bytes, create_revision: int, mod_revision: int, version: int, value: bytes, lease: int
) -> tuple[bytes, bytes]:
    """(head, tail) of a version."""
    return encode_around(key, create_revision, mod_revision, version, len(value), lease)


def encode_around(  # noqa: PLR0917
    key: bytes, create_revision: int, mod_revision: int, version: int, value_bytes: int, lease: int
) -> tuple[bytes, bytes]:
    """(head, tail) of a version whose value has this length."""
    before_value = _VALUE_TAG + varint(value_bytes) if value_bytes else b""
    tail = _LEASE_TAG + varint(lease) if lease else b""
    rest_bytes = len(before_value) + value_bytes + len(tail)
    pieces = key_pieces(key, create_revision, mod_revision, version, rest_bytes)
    return b"".join(pieces) + before_value, tail


def encode_pair(  # noqa: PLR0917
    key: bytes, create_revision: int, mod_revision: int, version: int, value: bytes, lease: int
) -> bytes:
    """A complete framed pair."""
    head, tail = encode_put(key, create_revision, mod_revision, version, value, lease)
    return head + value + tail


def key_pieces(
    key: bytes, create_revision: int, mod_revision: int, version: int, rest_bytes: int
) -> tuple[bytes, ...]:
    """A framed pair up to its version. `rest_bytes` is the length of the later fields."""
    key_length = varint(len(key))
    create, mod = _field(_CREATE, create_revision), _field(_MOD, mod_revision)
    last = _field(_VERSION, version)
    size = 1 + len(key_length) + len(key) + len(create) + len(mod) + len(last) + rest_bytes
    opening = _KEY_OPENINGS[size] if size < 0x80 else PAIR_TAG + varint(size) + _KEY_TAG
    return (opening, key_length, key, create, mod, last)


def encode_deletion(key: bytes, revision: int) -> bytes:
    """The framed pair of a DELETE event: key and revision only."""
    fields = _KEY_TAG + varint(len(key)) + key + _field(_MOD, revision)
    return PAIR_TAG + varint(len(fields)) + fields


def encode_tombstone(key: bytes) -> bytes:
    """A deletion as etcd stores and hashes it, unframed: the key alone."""
    return _KEY_TAG + varint(len(key)) + key


def checksum(head: bytes, tail: bytes, value: bytes) -> int:
    """The CRC-32C of a stored version."""
    return extend(checksum_of(head + tail if tail else head), value)


def unframe(head: bytes) -> bytes:
    """A head without the leading tag and length."""
    end = 1
    while head[end] & 0x80:
        end += 1
    return head[end + 1 :]


def header_at(revision: int) -> bytes:
    """A response's header, framed as its field 1, with only a revision."""
    encoded = varint(revision)
    return b"\x0a" + varint(1 + len(encoded)) + b"\x18" + encoded


def frame(tag: bytes, *pieces: bytes) -> bytes:
    """A length-delimited field."""
    return b"".join((tag, varint(length_of(pieces)), *pieces))


def length_of(pieces: tuple[bytes, ...]) -> int:
    """The total length of the pieces."""
    length = 0
    for piece in pieces:
        length += len(piece)
    return length
