"""The entries in `raft.db-entries`, and the rows of `raft.db` that say where they are.

An *extent* is a run of frames with one tag. The newest may be open: appends add frames to it
without a change of its row. All others are sealed. No byte of an extent that has a row is written
again, except with the same value. docs/adr/0027 has the rules and their reasons.

The thread that owns the connection owns the object. Errors are `LogError`, or apsw's.
"""

from __future__ import annotations

import errno
import os
import struct
import zlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import apsw

from raft import format as form
from raft.database import LogOptions
from raft.entry_file import EntryFile, entries_path
from raft.entry_frames import (
    TAG_BYTES,
    EntryFrame,
    decode_frame,
    encode_frame,
    frame_bytes,
    frames_in,
)
from raft.interface import Entry, Index, LogDamaged, LogError


class EntriesDamaged(LogDamaged):
    """The file lacks entries that a row names."""


class Extent:
    """The entries `first`..`last` in `size` bytes from `offset` on.

    An open extent reserves more: `room` bytes. That of a sealed one is 0.
    """

    def __init__(self, first: int, last: int, offset: int, size: int, tag: bytes) -> None:
        self.first = first
        self.last = last
        self.offset = offset
        self.size = size
        self.tag = tag
        self.room = 0

    def row(self) -> tuple[Any, ...]:
        """Return the columns of `extents`. An open extent has no last index."""
        last, size = (0, self.room) if self.room else (self.last, self.size)
        crc = zlib.crc32(struct.pack(">4Q", self.first, last, self.offset, size) + self.tag)
        return self.first, last or None, self.offset, size, self.tag, crc


class Extents:
    """The extents of one log, oldest first."""

    def __init__(self, db: apsw.Connection, path: Path, options: LogOptions, flags: int) -> None:
        """Read the rows of the log at `path`, and find the end of the open extent.

        `flags` are `os.O_RDONLY` or `os.O_RDWR`. Only the second creates the file, if no row
        names it.
        """
        self._db = db
        self._path = entries_path(path)
        self._log_name = path.name
        self._room = options.extent_bytes
        self._rows: set[tuple[Any, ...]] = set(db.execute(form.ALL_EXTENTS))
        self._extents = [_checked_extent(row, path) for row in self._rows]
        self._extents.sort(key=lambda extent: extent.first)
        self._inherited: tuple[bytes, list[EntryFrame]] | None = None
        """The bytes and frames of an open extent that another object has begun."""
        self._file: EntryFile | None = None
        if flags == os.O_RDWR and not self._extents:
            flags |= os.O_CREAT
        elif not self._extents:
            return
        try:
            self._file = options.open_entries(self._path, flags)
        except OSError as error:
            raise _describe(error, self._path, "open") from error
        try:
            if (extent := self._open_extent) is not None:
                data, frames = self._frames(extent)
                extent.last, extent.size = frames[-1].last, frames[-1].end
                self._inherited = data, frames
        except BaseException:
            self.close()
            raise

    @property
    def first_index(self) -> Index | None:
        """The index of the oldest entry here, which may be cut; None without any."""
        return Index(self._extents[0].first) if self._extents else None

    @property
    def last_index(self) -> Index | None:
        """The index of the newest entry here; None without any."""
        return Index(self._extents[-1].last) if self._extents else None

    @property
    def is_appending(self) -> bool:
        """Has this object begun the open extent? An earlier process's may end in a torn frame."""
        return self._inherited is None and self._open_extent is not None

    def entries(self, first: Index, last: Index) -> Iterator[Entry]:
        """Yield those of the entries first..last that are here."""
        for extent in self._extents:
            if extent.last < first or extent.first > last:
                continue
            data, frames = self._frames(extent)
            for frame in frames:
                if frame.last < first or frame.first > last:
                    continue
                for entry in self._decode(data, frame):
                    if first <= entry.index <= min(last, extent.last):
                        yield entry

    def check_end(self) -> None:
        """Raise `LogError` if the open extent ends at a damaged frame, not at a torn one.

        A frame is written only when the one before it is durable. Only for a log that does not run.
        """
        if self._inherited is not None:
            data, frames = self._inherited
            if self._extents[-1].tag in data[frames[-1].end + 1 :]:
                raise self._damaged(frames[-1].last + 1)

    def append(self, entries: Sequence[Entry]) -> bool:
        """Add entries to the open extent, durably; False if there is none with room for them."""
        extent = self._open_extent
        if extent is None or self._inherited is not None:
            return False
        if extent.size + frame_bytes(entries) > extent.room:
            return False
        frame = encode_frame(extent.tag, entries)
        self._write(extent.offset + extent.size, frame)
        extent.size += len(frame)
        extent.last = entries[-1].index
        return True

    def write_extent(self, entries: Sequence[Entry]) -> Extent:
        """Write entries durably into free space. They are part of the log after `save`."""
        tag = os.urandom(TAG_BYTES)
        frame = encode_frame(tag, entries)
        room = max(self._room, len(frame))
        extent = Extent(entries[0].index, entries[-1].index, self._free(room), len(frame), tag)
        extent.room = room
        self._write(extent.offset, frame)
        return extent

    def sync_last_frame(self) -> None:
        """Write the last frame of the open extent again: its `fsync` may have failed, or not begun.

        Syncing alone does not do: Linux takes pages for clean that it failed to write.
        """
        if self._inherited is not None:
            data, frames = self._inherited
            last = frames[-1]
            self._write(self._extents[-1].offset + last.begin, data[last.begin : last.end])

    def seal(self, last: Index) -> None:
        """Keep the entries up to `last`, and let no extent be open. It takes effect with `save`."""
        self._extents = [extent for extent in self._extents if extent.first <= last]
        if self._extents:
            newest = self._extents[-1]
            newest.last, newest.room = min(newest.last, last), 0

    def save(self, cut: Index, added: Extent | None) -> None:
        """Write the rows, within the transaction that saves `cut`."""
        self._extents = [extent for extent in self._extents if extent.last > cut]
        if added is not None:
            self._extents.append(added)
        if added is not None or self._open_extent is None:
            self._inherited = None
        rows = {extent.row() for extent in self._extents}
        self._db.executemany(form.DELETE_EXTENT, [row[:1] for row in self._rows - rows])
        self._db.executemany(form.INSERT_EXTENT, list(rows - self._rows))
        self._rows = rows

    def close(self) -> None:
        """Close the file."""
        if self._file is not None:
            with suppress(OSError):  # every write was synced, or has failed
                self._file.close()

    @property
    def _open_extent(self) -> Extent | None:
        return self._extents[-1] if self._extents and self._extents[-1].room else None

    def _free(self, size: int) -> int:
        """Return the lowest offset of `size` bytes that hold no frame of an extent."""
        offset = 0
        for begin, length in sorted([(extent.offset, extent.size) for extent in self._extents]):
            if begin - offset >= size:
                break
            offset = begin + length
        return offset

    def _frames(self, extent: Extent) -> tuple[bytes, list[EntryFrame]]:
        """Return the extent's bytes and frames. Raises `LogError` if an entry is missing."""
        if extent.room and self._inherited is not None:
            return self._inherited
        data = self._read(extent)
        frames = frames_in(data, extent.tag, extent.first)
        found = frames[-1].last if frames else extent.first - 1
        if found < extent.last:
            raise self._damaged(found + 1)
        return data, frames

    def _decode(self, data: bytes, frame: EntryFrame) -> list[Entry]:
        try:
            return decode_frame(data, frame)
        except ValueError:
            raise LogError(
                f"{self._path} has an entry of unknown kind: start a newer version"
            ) from None

    def _read(self, extent: Extent) -> bytes:
        assert self._file is not None
        try:
            return self._file.read(extent.offset, extent.room or extent.size)
        except OSError as error:
            raise _describe(error, self._path, "read") from error

    def _write(self, offset: int, frame: bytes) -> None:
        assert self._file is not None
        try:
            self._file.write(offset, frame)
        except OSError as error:
            raise _describe(error, self._path, "write") from error

    def _damaged(self, index: int) -> LogError:
        return EntriesDamaged(
            f"{self._path} is damaged at entry {index}, or does not belong to {self._log_name}"
        )


def _checked_extent(row: tuple[Any, ...], path: Path) -> Extent:
    """Return the extent of a row; of an open one only the first entry is known."""
    first, last, offset, size, tag, _ = row
    with suppress(struct.error, TypeError):
        extent = Extent(first, last or first, offset, size, tag)
        extent.room = 0 if last else size
        if extent.row() == row:
            return extent
    raise LogDamaged(f"{path} has an extent with a wrong checksum")


def _describe(error: OSError, path: Path, verb: str) -> LogError:
    """Turn the system's error into one sentence for the operator."""
    if error.errno == errno.ENOENT:
        return LogDamaged(f"{path}, with the log's entries, is missing")
    reason = "the disk is full" if error.errno == errno.ENOSPC else error.strerror or error
    return LogError(f"cannot {verb} {path}: {reason}")
