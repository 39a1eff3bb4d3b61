"""The wire form of a version, encoded once when it is written.

A pair is three consecutive pieces: `head` (the tag and length that frame it as field 2 of a
message, KeyValue's fields 1 to 4, the tag and length of field 5), the value itself, and `tail`
(field 6, the lease). Fields that are zero or empty are left out, as every protobuf encoder does, so
the bytes are those that etcd stores and hashes. Pure; see protobuf's encoding specification.
"""

from functools import lru_cache
from typing import Final

from google_crc32c import extend
from google_crc32c import value as checksum_of

_U64: Final = (1 << 64) - 1

PAIR_TAG: Final = b"\x12"
"""Field 2, length-delimited: `RangeResponse.kvs`, `PutResponse.prev_kv`, `Event.kv`."""

_KEY_TAG: Final = b"\x0a"
_CREATE_TAG: Final = b"\x10"
_MOD_TAG: Final = b"\x18"
_VERSION_TAG: Final = b"\x20"
_VALUE_TAG: Final = b"\x2a"
_LEASE_TAG: Final = b"\x30"


_LAST: Final = tuple(bytes([number]) for number in range(0x80))
_CONTINUED: Final = tuple(bytes([0x80 | number]) for number in range(0x80))
_KEY_OPENINGS: Final = tuple(PAIR_TAG + size + _KEY_TAG for size in _LAST)


def varint(number: int) -> bytes:
    """An int64 or uint64 in protobuf's encoding. Negative numbers take ten bytes."""
    if number < 0:
        number &= _U64
    elif number < 0x80:
        return _LAST[number]
    elif number < 1 << 14:
        return _CONTINUED[number & 0x7F] + _LAST[number >> 7]
    return _CONTINUED[number & 0x7F] + _upper(number >> 7)


_upper: Final = lru_cache(maxsize=256)(varint)
"""Revisions and ids count up, so all their bytes but the first seldom change."""


def encode_put(  # noqa: PLR0917
    key: bytes, create_revision: int, mod_revision: int, version: int, value: bytes, lease: int
) -> tuple[bytes, bytes]:
    """(head, tail) of a version."""
    return encode_around(key, create_revision, mod_revision, version, len(value), lease)


def encode_around(  # noqa: PLR0917
    key: bytes, create_revision: int, mod_revision: int, version: int, value_bytes: int, lease: int
) -> tuple[bytes, bytes]:
    """(head, tail) of a version whose value has this length."""
    fields = b"".join(
        (
            _KEY_TAG,
            varint(len(key)),
            key,
            _CREATE_TAG,
            varint(create_revision),
            _MOD_TAG,
            varint(mod_revision),
            _VERSION_TAG,
            varint(version),
        )
    )
    if value_bytes:
        fields += _VALUE_TAG + varint(value_bytes)
    tail = _LEASE_TAG + varint(lease) if lease else b""
    return PAIR_TAG + varint(len(fields) + value_bytes + len(tail)) + fields, tail


def encode_pair(  # noqa: PLR0917
    key: bytes, create_revision: int, mod_revision: int, version: int, value: bytes, lease: int
) -> bytes:
    """A complete framed pair."""
    head, tail = encode_put(key, create_revision, mod_revision, version, value, lease)
    return head + value + tail


def encode_key(key: bytes, create_revision: int, mod_revision: int, version: int) -> bytes:
    """`encode_pair` without a value and a lease, from fewer pieces: a list may have a million."""
    key_length, last = varint(len(key)), varint(version)
    create, mod = varint(create_revision), varint(mod_revision)
    size = 4 + len(key_length) + len(key) + len(create) + len(mod) + len(last)  # with four tags
    opening = _KEY_OPENINGS[size] if size < 0x80 else PAIR_TAG + varint(size) + _KEY_TAG
    return b"".join(
        (opening, key_length, key, _CREATE_TAG, create, _MOD_TAG, mod, _VERSION_TAG, last)
    )


def encode_deletion(key: bytes, revision: int) -> bytes:
    """The framed pair of a DELETE event: key and revision only."""
    fields = _KEY_TAG + varint(len(key)) + key + _MOD_TAG + varint(revision)
    return PAIR_TAG + varint(len(fields)) + fields


def encode_tombstone(key: bytes) -> bytes:
    """A deletion as etcd stores and hashes it, unframed: the key alone."""
    return _KEY_TAG + varint(len(key)) + key


def checksum(head: bytes, tail: bytes, value: bytes) -> int:
    """The CRC-32C of a stored version."""
    crc: int = extend(checksum_of(head + tail), value)
    return crc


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
