"""The entries in `raft.db-entries`, and the rows of `raft.db` that say where they are.

An *extent* is a run of frames with one tag. The newest may be open: appends add frames to it
without a change of its row. All others are sealed. No byte of an extent that has a row is written
again, except with the same value. docs/design/log.md has the rules and their reasons.

The thread that owns the connection owns the object. Errors are `LogError`, or apsw's.
"""

import errno
import os
import struct
import zlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import apsw

from raft.interface import Entry, Index, LogDamaged, LogError, Term
from raft.paths import exists
from raft.storage import format as form
from raft.storage.database import LogOptions
from raft.storage.entry_file import EntryFile, entries_path
from raft.storage.entry_frames import (
    TAG_BYTES,
    EntryFrame,
    decode_frame,
    encode_frame,
    frame_at,
    frame_bytes,
    frames_in,
    intact_frames,
)
from raft.storage.entry_layout import (
    BLANK_SECTOR,
    PLAIN,
    SECTOR_BYTES,
    SECTORS,
    Layout,
    LogEnd,
    sector_header,
)
from raft.storage.unreadable import erase_unreadable, is_unreadable, pages
from raft.storage.witness import Witness, load_witness


class EntriesDamaged(LogDamaged):
    """The file lacks entries that a row names, or the rows lack entries of the file.

    `raft.storage.salvage` keeps what is left.
    """


class Extent:
    """The entries `first`..`last` in `size` bytes from `offset` on.

    An open extent reserves more: `capacity` bytes. That of a sealed one is 0.
    """

    def __init__(
        self, first: int, last: int, offset: int, size: int, tag: bytes, *, layout: Layout
    ) -> None:
        self.first = first
        self.last = last
        self.offset = offset
        self.size = size
        self.tag = tag
        self.layout = layout
        self.capacity = 0

    def row(self) -> tuple[Any, ...]:
        """Return the columns of `extents`. An open extent has no last index."""
        last, size = (0, self.capacity) if self.capacity else (self.last, self.size)
        tag = self.layout.name + self.tag
        crc = zlib.crc32(struct.pack(">4Q", self.first, last, self.offset, size) + tag)
        return self.first, last or None, self.offset, size, tag, crc


class _Content:
    """An extent as it was read: its `stored` bytes, their `data`, and its whole frames in that."""

    def __init__(self, extent: Extent, stored: bytes) -> None:
        self.stored = stored
        self.data = extent.layout.unpack(stored)
        self.frames = frames_in(self.data, extent.tag, extent.first, extent.layout.alignment)
        self.last = self.frames[-1].last if self.frames else extent.first - 1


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
        self._capacity = options.extent_bytes
        self._rows: set[tuple[Any, ...]] = set(db.execute(form.ALL_EXTENTS))
        self._extents = [_checked_extent(row, path) for row in self._rows]
        self._extents.sort(key=lambda extent: extent.first)
        has_sectors = db.pragma("user_version") >= form.SECTORS_VERSION
        self._witness = load_witness(db, path) if has_sectors else None
        self._layout = SECTORS if has_sectors else PLAIN
        """That of new extents."""
        self._written = bytearray()
        """For each sector of the file, 1 if this object has written it."""
        self._inherited: _Content | None = None
        """An open extent that another object has begun."""
        self._met_unreadable = False
        self._file: EntryFile | None = None
        if flags == os.O_RDWR and not self._extents:
            flags |= os.O_CREAT
        elif not self._extents and not exists(self._path):
            return
        try:
            self._file = options.open_entries(self._path, flags)
        except OSError as error:
            raise _describe(error, self._path, "open") from error
        try:
            if (extent := self._open_extent) is not None:
                self._inherited = found = _Content(
                    extent, self._read(extent.offset, extent.capacity)
                )
                if found.frames:
                    extent.last = found.last
                    extent.size = extent.layout.stored_bytes(found.frames[-1].end)
        except BaseException:
            self.close()
            raise

    @property
    def first_index(self) -> Index | None:
        """The index of the oldest entry here, which may already be compacted; None without any."""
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
            content = self._whole(extent)
            for frame in content.frames:
                if frame.last < first or frame.first > last:
                    continue
                for entry in self._decode(content.data, frame):
                    if first <= entry.index <= min(last, extent.last):
                        yield entry

    def intact(self) -> Iterator[Entry]:
        """Yield the entries of all valid frames, also after damaged ones."""
        for extent in self._extents:
            data = self._content(extent).data
            for frame in intact_frames(data, extent.tag):
                for entry in self._decode(data, frame):
                    if extent.capacity or entry.index <= extent.last:
                        yield entry

    def in_all_sectors(self) -> Iterator[Entry]:
        """Yield the entries of every frame in the file, whether or not a row names it."""
        try:
            stored = self._read(0, self._path.stat().st_size)
        except OSError as error:
            raise _describe(error, self._path, "read") from error
        data = SECTORS.unpack(stored)
        for number, at in enumerate(range(0, len(stored), SECTOR_BYTES)):
            header = sector_header(stored[at : at + SECTOR_BYTES])
            if header is not None and header[1] == 0:
                frame = frame_at(data, number * SECTORS.alignment, header[0])
                if frame is not None:
                    yield from self._decode(data, frame)

    def check_end(self) -> LogEnd:
        """Say how the log ends. Raises `EntriesDamaged` unless a crash can have left it so.

        Only for a log that does not run.
        """
        if self.is_behind_witness():
            raise EntriesDamaged(
                f"{self._path.with_name(self._log_name)} is missing its latest transactions: its"
                f" WAL is damaged, or the file is older than {self._path.name}"
            )
        if self._met_unreadable:  # even without entries there: a write to that page would fail
            raise EntriesDamaged(f"{self._path} has a sector that the disk cannot read")
        if self._inherited is None:
            return LogEnd.WHOLE
        extent = self._extents[-1]
        rest = self._whole(extent).stored[extent.size :]
        end = extent.layout.judge_end(rest, extent.capacity - extent.size, extent.tag)
        if end is LogEnd.DAMAGED:
            raise self._damaged(extent.last + 1)
        return end

    def is_behind_witness(self) -> bool:
        """Has `raft.db` lost transactions that were durable?"""
        return self._witness is not None and self.witnessed()[0] > self._witness.transactions

    def witnessed(self) -> tuple[int, Term]:
        """Return the transactions and the term that the witness has seen; zeros if unknown."""
        if self._witness is None or self._file is None:
            return 0, Term(0)
        return self._witness.read(self._read(self._witness.offset, SECTOR_BYTES))

    def use_sectors(self) -> None:
        """Write further extents in sectors. Call it in the transaction that raises the format."""
        self._layout = SECTORS
        self._witness = Witness(self._free(SECTOR_BYTES), os.urandom(TAG_BYTES), 0)
        self._witness.count(self._db)

    def accept_damage(self) -> None:
        """Prepare to replace all extents. The damage stays on the disk until `save` commits."""
        assert self._witness is not None
        if (extent := self._open_extent) is not None:
            extent.size = extent.capacity
        self._witness.transactions = max(self._witness.transactions, self.witnessed()[0])
        assert self._file is not None
        try:
            erase_unreadable(self._file, self._path.stat().st_size)
        except OSError as error:
            raise _describe(error, self._path, "write") from error

    def append(self, entries: Sequence[Entry]) -> bool:
        """Add entries to the open extent, durably; False if there is none with space for them."""
        extent, layout = self._open_extent, self._layout
        if extent is None or self._inherited is not None or extent.layout is not layout:
            return False
        if extent.size + layout.stored_bytes(frame_bytes(entries)) > extent.capacity:
            return False
        stored = layout.pack(extent.tag, encode_frame(extent.tag, entries))
        self._write(extent.offset + extent.size, stored)
        extent.size += len(stored)
        extent.last = entries[-1].index
        return True

    def write_extent(self, entries: Sequence[Entry]) -> Extent:
        """Write entries durably into free space. They are part of the log after `save`."""
        tag, layout = os.urandom(TAG_BYTES), self._layout
        stored = layout.pack(tag, encode_frame(tag, entries))
        capacity = layout.rounded(max(self._capacity, len(stored)))
        offset = self._free(capacity)
        extent = Extent(
            entries[0].index, entries[-1].index, offset, len(stored), tag, layout=layout
        )
        extent.capacity = capacity
        if layout is SECTORS and self._first_use(offset, capacity):
            stored += BLANK_SECTOR * ((capacity - len(stored)) // SECTOR_BYTES)
        self._write(offset, stored)
        return extent

    def sync_last_frame(self) -> None:
        """Write the last frame of the open extent again: its `fsync` may have failed, or not begun.

        Syncing alone is not enough: Linux marks pages as clean even if writing them failed.
        """
        if self._inherited is not None:
            extent = self._extents[-1]
            begin = extent.layout.stored_bytes(self._inherited.frames[-1].begin)
            self._write(extent.offset + begin, self._inherited.stored[begin : extent.size])

    def seal(self, last: Index) -> None:
        """Keep the entries up to `last`, and let no extent be open. It takes effect with `save`."""
        self._extents = [extent for extent in self._extents if extent.first <= last]
        if self._extents:
            newest = self._extents[-1]
            newest.last, newest.capacity = min(newest.last, last), 0

    def save(self, compacted: Index, added: Extent | None) -> None:
        """Write the rows, within the transaction that saves the `compacted` index."""
        self._extents = [extent for extent in self._extents if extent.last > compacted]
        if added is not None:
            self._extents.append(added)
        if added is not None or self._open_extent is None:
            self._inherited = None
        rows = {extent.row() for extent in self._extents}
        self._db.executemany(form.DELETE_EXTENT, [row[:1] for row in self._rows - rows])
        self._db.executemany(form.INSERT_EXTENT, list(rows - self._rows))
        self._rows = rows
        if self._witness is not None:
            self._witness.count(self._db)

    def saved(self, term: Term) -> None:
        """Tell the witness that the transaction of `save` is durable, and the term after it."""
        if self._witness is not None:
            assert self._file is not None
            try:
                self._file.write_unsynced(self._witness.offset, self._witness.sector(term))
            except OSError as error:
                raise _describe(error, self._path, "write") from error

    def sync(self) -> None:
        """Make the witness durable. Call this before acknowledging what `save` added."""
        if self._witness is not None:
            assert self._file is not None
            try:
                self._file.sync()
            except OSError as error:
                raise _describe(error, self._path, "write") from error

    def close(self) -> None:
        """Close the file."""
        if self._file is not None:
            with suppress(OSError):  # every entry was synced, or has failed
                self._file.close()

    @property
    def _open_extent(self) -> Extent | None:
        return self._extents[-1] if self._extents and self._extents[-1].capacity else None

    def _free(self, size: int) -> int:
        """Return the lowest aligned offset from which on `size` bytes are not in use."""
        used = [(extent.offset, extent.size) for extent in self._extents]
        if self._witness is not None:
            used.append((self._witness.offset, SECTOR_BYTES))
        offset = 0
        for begin, length in sorted(used):
            if begin - offset >= size:
                break
            offset = self._layout.rounded(begin + length)
        return offset

    def _first_use(self, offset: int, size: int) -> bool:
        """Note these bytes as written; True if some were not, and so may be invalid sectors."""
        first, end = offset // SECTOR_BYTES, (offset + size) // SECTOR_BYTES
        self._written.extend(bytes(max(0, end - len(self._written))))
        is_new = 0 in self._written[first:end]
        self._written[first:end] = b"\x01" * (end - first)
        return is_new

    def _content(self, extent: Extent) -> _Content:
        if extent.capacity and self._inherited is not None:
            return self._inherited
        return _Content(extent, self._read(extent.offset, extent.size))

    def _whole(self, extent: Extent) -> _Content:
        """Read an extent. Raises `EntriesDamaged` if an entry is missing."""
        content = self._content(extent)
        if content.last < extent.last:
            raise self._damaged(content.last + 1)
        return content

    def _decode(self, data: bytes, frame: EntryFrame) -> list[Entry]:
        try:
            return decode_frame(data, frame)
        except ValueError:
            raise LogError(
                f"{self._path} contains an entry of an unknown type: upgrade to a newer version"
            ) from None

    def _read(self, offset: int, size: int) -> bytes:
        """Unreadable pages become zeros, unless format 3 could take those for a torn write."""
        assert self._file is not None
        try:
            return self._file.read(offset, size)
        except OSError as error:
            extent = self._open_extent
            if not is_unreadable(error) or (extent is not None and extent.layout is PLAIN):
                raise _describe(error, self._path, "read") from error
        try:
            found = list(pages(self._file, offset, size))
        except OSError as error:
            raise _describe(error, self._path, "read") from error
        if not all(is_readable for _, is_readable in found):
            self._met_unreadable = True
        return b"".join([data for data, _ in found])

    def _write(self, offset: int, stored: bytes) -> None:
        assert self._file is not None
        try:
            self._file.write(offset, stored)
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
        layout = SECTORS if len(tag) > TAG_BYTES else PLAIN
        extent = Extent(first, last or first, offset, size, tag[-TAG_BYTES:], layout=layout)
        extent.capacity = 0 if last else size
        if extent.row() == row:
            return extent
    raise LogDamaged(f"{path} has a checksum mismatch in an extent record")


def _describe(error: OSError, path: Path, verb: str) -> LogError:
    """Turn the system's error into a message for the operator."""
    if error.errno == errno.ENOENT:
        return LogDamaged(f"{path}, which holds the raft log's entries, is missing")
    reason = "the disk is full" if error.errno == errno.ENOSPC else error.strerror or error
    return LogError(f"cannot {verb} {path}: {reason}")
