"""Finds the intact entries in one segment of Dqlite's log. No I/O.

A segment is a format number, then batches (dqlite's `raft/uv_encoding.h`):

    u32 header checksum, u32 payload checksum
    header: u64 count, and for each entry u64 term, u8 type, 3 spare bytes, u32 size
    the payloads

Entries do not hold their index. A closed segment's name has the first and the last one.
"""

import re
import struct
import zlib
from enum import Enum, auto
from typing import Final, NamedTuple

from kvshim.store.exchange.dqlite.encoding import DqliteDamage, checksum, parse_pages, parse_voters

COMMAND: Final = 1
_BARRIER: Final = 2
_CHANGE: Final = 3

_FIRST_BATCH: Final = 8
_BATCH: Final = struct.Struct("<IIQ")
_ENTRY: Final = struct.Struct("<QB3xI")
_SECTOR_BYTES: Final = 512
_LIKELY_HEADER: Final = re.compile(rb"[^\0]\0{7}(?=.{4}\0{4}[\1-\3])", re.DOTALL)
"""A count below 256, a term and a type."""


class SegmentEntry(NamedTuple):
    """A verified entry, and where its payload is."""

    term: int
    kind: int
    offset: int
    size: int
    digest: int
    """zlib's CRC of the payload, for comparing copies and for reading it again."""
    voters: dict[int, str] | None


class SegmentEnd(Enum):
    """What follows the intact entries of an open segment."""

    UNUSED = auto()
    INTERRUPTED_WRITE = auto()
    DAMAGE = auto()


def closed_entries(data: bytes, first: int, last: int) -> dict[int, SegmentEntry]:
    """The intact entries by index. Those after the last damage are counted from the end."""
    head, at = _intact_run(data, _FIRST_BATCH)
    tail: list[SegmentEntry] = []
    while at < len(data) and (found := _LIKELY_HEADER.search(data, at + 9)):
        tail, at = _intact_run(data, found.start() - 8)
    if at != len(data):
        tail = []
    if len(head) + len(tail) > last - first + 1:  # the name is wrong, so no index is known
        return {}
    return dict(enumerate(head, first)) | dict(enumerate(tail, last + 1 - len(tail)))


def open_entries(data: bytes) -> tuple[list[SegmentEntry], SegmentEnd]:
    """The entries before any damage, in a file that was filled with zeros in advance."""
    entries, at = _intact_run(data, _FIRST_BATCH)
    rest = data[at:]
    if not any(rest[: _BATCH.size]) and len(rest.strip(b"\0")) < _BATCH.size:
        return entries, SegmentEnd.UNUSED  # stray bits are too short to be the rest of a batch
    # Disks write whole sectors, so an interrupted batch lacks at least its last one.
    written = -(-(at + len(rest.rstrip(b"\0"))) // _SECTOR_BYTES) * _SECTOR_BYTES
    if written < _batch_end(data, at) <= len(data):
        return entries, SegmentEnd.INTERRUPTED_WRITE
    return entries, SegmentEnd.DAMAGE


def _intact_run(data: bytes, at: int) -> tuple[list[SegmentEntry], int]:
    """The entries of consecutive intact batches, and the offset after them."""
    entries: list[SegmentEntry] = []
    while True:
        try:
            entries += _batch(data, at)
        except DqliteDamage:
            return entries, at
        at = entries[-1].offset + entries[-1].size


def _batch(data: bytes, at: int) -> list[SegmentEntry]:
    described, offset, end = _header(data, at)
    view = memoryview(data)
    if end > len(data) or checksum(view[offset:end]) != _BATCH.unpack_from(data, at)[1]:
        raise DqliteDamage("wrong checksum")
    entries = []
    for term, kind, size in described:
        payload = view[offset : offset + size]
        if kind == COMMAND:
            parse_pages(payload)
        elif kind not in (_BARRIER, _CHANGE):
            raise DqliteDamage("unknown type of entry")
        voters = parse_voters(bytes(payload)) if kind == _CHANGE else None
        entries.append(SegmentEntry(term, kind, offset, size, zlib.crc32(payload), voters))
        offset += size
    return entries


def _header(data: bytes, at: int) -> tuple[list[tuple[int, int, int]], int, int]:
    """The term, type and size of a batch's entries, and where their payloads begin and end."""
    if at + _BATCH.size > len(data):
        raise DqliteDamage("incomplete header")
    expected, _, count = _BATCH.unpack_from(data, at)
    begin = at + _BATCH.size + count * _ENTRY.size
    if not count or begin > len(data) or checksum(data[at + 8 : begin]) != expected:
        raise DqliteDamage("wrong checksum")
    described = list(_ENTRY.iter_unpack(data[at + _BATCH.size : begin]))
    return described, begin, begin + sum(size for _, _, size in described)


def _batch_end(data: bytes, at: int) -> int:
    """Where a batch ends; without an intact header, where the shortest header would."""
    try:
        _, _, end = _header(data, at)
    except DqliteDamage:
        return at + _BATCH.size + _ENTRY.size
    return end
