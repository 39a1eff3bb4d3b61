"""Verifies the rows that a read returns. Pure.

A row has the columns of `statements.GET_LIVE_ROW`. Damage can give a column any type, and a version
that is missing has NULL in them.

docs/design/repair.md has the reasons.
"""

from typing import Final

from kvshim.base.errors import CorruptStore, DamagedRow
from kvshim.store.backend.session import Row
from kvshim.store.backend.statements import (
    CRC,
    CREATE_ID,
    DELETED,
    HEAD,
    ID,
    KEY,
    LEASE,
    TAIL,
    VALUE,
    VERSION,
)
from kvshim.store.backend.version_ids import revision_of
from kvshim.store.mvcc.encoding import checksum, checksum_of, encode_around, encode_deletion

WITHHELD: Final = bytes(bytearray(b"withheld"))
"""Stands for a damaged value within apply. Compare it by identity."""

_VALUE_TAG: Final = 0x2A
_LEASE_TAG: Final = 0x30
_NUMBER_FIELDS: Final = 3
"""Between a pair's key and its value: two revisions and the version."""


def damaged(key: object, version_id: object) -> DamagedRow:
    """The error for a row with these columns."""
    return DamagedRow(
        key if isinstance(key, bytes) else b"",
        revision_of(version_id) if isinstance(version_id, int) else 0,
    )


def of_type(kind: type, row: Row) -> Row:
    """A row of a small table, which has no checksum. Raises `CorruptStore` for another type."""
    for column in row:
        if type(column) is not kind:
            raise CorruptStore("the store is corrupt: a column of a row has the wrong type")
    return row


def matches_checksum(value: object, head: object, tail: object, crc: object) -> bool:
    """True if the pieces of a pair are as they were written."""
    return (
        isinstance(value, bytes)
        and isinstance(head, bytes)
        and isinstance(tail, bytes)
        and checksum(head, tail, value) == crc
    )


def verified_pair(key: bytes, pieces: Row) -> bytes:
    """The framed pair from a row of `statements.GET_PAIR`. Raises `DamagedRow`."""
    value, head, tail, crc, version_id = pieces
    if not matches_checksum(value, head, tail, crc):
        raise damaged(key, version_id)
    return b"".join((head, value, tail))


def has_numbers(row: Row) -> bool:
    """True if the ids, the version and the lease are integers."""
    return (
        isinstance(row[CREATE_ID], int)
        and isinstance(row[ID], int)
        and isinstance(row[VERSION], int)
        and isinstance(row[LEASE], int)
    )


def matches_encoding(row: Row, value_bytes: object) -> bool:
    """True if the key and the numbers, which the checksum does not cover, are those of the pair."""
    if not (has_numbers(row) and isinstance(row[KEY], bytes) and isinstance(value_bytes, int)):
        return False
    create, mod = revision_of(row[CREATE_ID]), revision_of(row[ID])
    head, tail = encode_around(row[KEY], create, mod, row[VERSION], value_bytes, row[LEASE])
    return bool(head == row[HEAD] and tail == row[TAIL])


def is_intact_put(row: Row) -> bool:
    """True if a version with a value is as it was written."""
    value = row[VALUE]
    return matches_checksum(value, row[HEAD], row[TAIL], row[CRC]) and matches_encoding(
        row, len(value)
    )


def verified(row: Row) -> Row:
    """The row of a version with a value. Raises `DamagedRow`."""
    if not is_intact_put(row):
        raise damaged(row[KEY], row[ID])
    return row


def is_intact_change(row: Row) -> bool:
    """The same for a row that may be a deletion."""
    if not row[DELETED]:
        return is_intact_put(row)
    return (
        matches_checksum(row[VALUE], row[HEAD], row[TAIL], row[CRC])
        and has_numbers(row)
        and isinstance(row[KEY], bytes)
        and encode_deletion(row[KEY], revision_of(row[ID])) == row[HEAD]
    )


def sum_of_checksums(pairs: bytes) -> int | None:
    """The sum of the checksums of framed pairs that lie end to end; None if they are malformed."""
    total = start = 0
    size = len(pairs)
    try:
        while start < size:
            fields, end = _content(pairs, start)
            if end > size:
                return None
            if _may_have_lease(pairs, end):
                total += _checksum_with_lease(pairs, start, fields, end)
            else:
                total += checksum_of(pairs[start:end])
            start = end
    except IndexError:
        return None
    return total


def _may_have_lease(pairs: bytes, end: int) -> bool:
    """True if a pair ends with the lease's tag and a number, as some values do too."""
    at = end - 2
    while pairs[at] >= 0x80 and at > end - 11:  # a number has ten bytes at most
        at -= 1
    return pairs[at] == _LEASE_TAG


def _checksum_with_lease(pairs: bytes, start: int, fields: int, end: int) -> int:
    """The checksum has the lease before the value, so the value must be found."""
    _, at = _content(pairs, fields)
    for _ in range(_NUMBER_FIELDS):
        at += 2
        while pairs[at - 1] >= 0x80:
            at += 1
    value, tail = _content(pairs, at) if at < end and pairs[at] == _VALUE_TAG else (at, at)
    return checksum(pairs[start:value], pairs[tail:end], pairs[value:tail])


def _content(pairs: bytes, tag_at: int) -> tuple[int, int]:
    """Start and end of the content of a length-delimited field. Raises `IndexError`."""
    length, factor = 0, 1
    for at in range(tag_at + 1, tag_at + 6):
        byte = pairs[at]
        length += (byte & 0x7F) * factor
        if byte < 0x80:
            return at + 1, at + 1 + length
        factor *= 0x80
    raise IndexError
