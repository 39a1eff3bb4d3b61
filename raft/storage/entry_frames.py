"""The bytes of `raft.db-entries`: frames, each with the entries of one write. Pure.

    frame   tag (8 bytes), CRC-32C of all that follows (4), first index (8), number of entries (4),
            bytes of the entries (4), entries
    entry   term (8), kind (1), bytes of the data (4), data

Numbers are little-endian. The tag is that of the frame's extent (`raft.storage.extents`).
`raft.storage.entry_layout` says how frames are stored.
"""

from collections.abc import Sequence
from struct import Struct
from typing import Final

from google_crc32c import value as crc32c

from raft.interface import Entry, EntryKind, Index, Term
from raft.types import data_bytes

TAG_BYTES: Final = 8

_CHECK: Final = Struct(f"<{TAG_BYTES}sI")
_COUNTS: Final = Struct("<QII")
_ENTRY: Final = Struct("<QBI")
_CHECK_BYTES: Final = _CHECK.size
_HEADER_BYTES: Final = _CHECK.size + _COUNTS.size
_ENTRY_BYTES: Final = _ENTRY.size
_pack_entry: Final = _ENTRY.pack


class EntryFrame:
    """A frame whose checksum is right: the entries `first`..`last`, at the bytes `begin`..`end`."""

    def __init__(self, first: int, last: int, begin: int, end: int) -> None:
        self.first = first
        self.last = last
        self.begin = begin
        self.end = end


def frame_bytes(entries: Sequence[Entry]) -> int:
    """Return the length of the frame for these entries."""
    return _HEADER_BYTES + _ENTRY_BYTES * len(entries) + data_bytes(entries)


def encode_frame(tag: bytes, entries: Sequence[Entry]) -> bytes:
    """Return the frame for consecutive entries."""
    size = frame_bytes(entries) - _HEADER_BYTES
    pieces = [_COUNTS.pack(entries[0].index, len(entries), size)]
    for entry in entries:
        pieces.append(_pack_entry(entry.term, entry.kind, len(entry.data)))
        pieces.append(entry.data)
    checked = b"".join(pieces)
    return _CHECK.pack(tag, crc32c(checked)) + checked


def frames_in(data: bytes, tag: bytes, first: int, alignment: int) -> list[EntryFrame]:
    """Return the valid frames with which `data` begins, from entry `first` on.

    Each begins at a multiple of `alignment`.
    """
    frames: list[EntryFrame] = []
    at = 0
    while (frame := frame_at(data, at, tag)) is not None and frame.first == first:
        frames.append(frame)
        first, at = frame.last + 1, frame.end + -frame.end % alignment
    return frames


def intact_frames(data: bytes, tag: bytes) -> list[EntryFrame]:
    """Return all valid frames in `data`, including those after an invalid one."""
    frames: list[EntryFrame] = []
    at = data.find(tag)
    while at >= 0:
        frame = frame_at(data, at, tag)
        if frame is not None:
            frames.append(frame)
        at = data.find(tag, at + 1 if frame is None else frame.end)
    return frames


def frame_at(data: bytes, at: int, tag: bytes) -> EntryFrame | None:
    """Return the frame that begins at this byte, if it has this tag and is valid."""
    if at + _HEADER_BYTES > len(data):
        return None
    found, crc = _CHECK.unpack_from(data, at)
    first, count, size = _COUNTS.unpack_from(data, at + _CHECK_BYTES)
    end = at + _HEADER_BYTES + size
    if found != tag or end > len(data) or crc != crc32c(data[at + _CHECK_BYTES : end]):
        return None
    return EntryFrame(first, first + count - 1, at, end)


def decode_frame(data: bytes, frame: EntryFrame) -> list[Entry]:
    """Return the entries of a frame in `data`. Raises `ValueError` for an unknown kind."""
    entries: list[Entry] = []
    at = frame.begin + _HEADER_BYTES
    for index in range(frame.first, frame.last + 1):
        term, kind, size = _ENTRY.unpack_from(data, at)
        at += _ENTRY_BYTES + size
        entries.append(Entry(Index(index), Term(term), data[at - size : at], EntryKind(kind)))
    return entries
