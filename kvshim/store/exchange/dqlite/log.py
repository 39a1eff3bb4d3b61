"""An index of the intact entries in a Dqlite directory. Only one segment is in memory at a time."""

import zlib
from collections.abc import Callable
from pathlib import Path

from kvshim.base.errors import KvshimError
from kvshim.store.exchange.dqlite.directory import ClosedSegment, DqliteFiles, read_file, reading
from kvshim.store.exchange.dqlite.encoding import DqliteDamage, parse_pages, rows_within
from kvshim.store.exchange.dqlite.segment import (
    COMMAND,
    SegmentEnd,
    SegmentEntry,
    closed_entries,
    open_entries,
)


class DqliteLog:
    """Verifies all segments, and calls `on_read` with the size of each. Raises `KvshimError`."""

    def __init__(self, files: DqliteFiles, on_read: Callable[[int], None]) -> None:
        self.entries: dict[int, SegmentEntry] = {}
        self.last = files.last_named
        """The highest index that is known to have existed."""
        self.damaged: list[ClosedSegment] = []
        self.damaged_end: Path | None = None
        """The open segment in which an unknown number of entries is lost."""
        self.interrupted: Path | None = None
        """The open segment whose last write was never completed."""
        self._files = files
        self._on_read = on_read
        self._paths: dict[int, Path] = {}
        self._disputed: dict[int, str] = {}
        for segment in files.closed:
            self._add_closed(segment)
        for path in files.open:
            if self.damaged_end is None:
                self._add_open(path)

    def reach(self, index: int, term: int) -> int:
        """The last index of the unbroken run of entries after this one."""
        while (entry := self.entries.get(index + 1)) and entry.term >= term:
            if index + 1 in self._disputed:
                break
            index, term = index + 1, entry.term
        return index

    def obstacle(self, index: int, revision: int) -> str:
        """Why an entry could not be applied after `revision`; empty if the log ends before it."""
        if index in self._disputed:
            return self._disputed[index]
        if index in self.entries:
            return f"the log from {self._paths[index].name} on does not fit the data before it"
        for first, last, path in self.damaged:
            if first <= index <= last:
                return f"{path.name} is damaged"
        if index <= self.last:
            return f"the segment with entry {index} is missing"
        if self.damaged_end:
            return f"{self.damaged_end.name} is damaged"
        for path, last in self._files.set_aside.items():
            if index <= last or (not last and _may_exceed(path, revision)):
                return f"Dqlite discarded a damaged segment, now named {path.name}"
        return ""

    def payload(self, index: int) -> memoryview:
        """Read an entry again. Raises `KvshimError`, `DqliteDamage`."""
        entry, path = self.entries[index], self._paths[index]
        with reading(path), path.open("rb") as file:
            file.seek(entry.offset)
            payload = file.read(entry.size)
        if zlib.crc32(payload) != entry.digest:
            raise KvshimError(f"{path} changed while it was being read: stop Dqlite, and try again")
        return memoryview(payload)

    def _add_closed(self, segment: ClosedSegment) -> None:
        first, last, path = segment
        try:
            entries = closed_entries(self._read(path), first, last)
        except DqliteDamage:
            entries = {}
        if len(entries) != last - first + 1:
            self.damaged.append(segment)
        for index, entry in entries.items():
            known = self.entries.setdefault(index, entry)
            other = self._paths.setdefault(index, path)
            if (known.term, known.digest) != (entry.term, entry.digest):
                self._disputed[index] = f"{other.name} and {path.name} differ in entry {index}"

    def _add_open(self, path: Path) -> None:
        try:
            entries, end = open_entries(self._read(path))
        except DqliteDamage:
            entries, end = [], SegmentEnd.DAMAGE
        if path in self._files.emptied:
            end = SegmentEnd.DAMAGE
        if (not entries and end is SegmentEnd.UNUSED) or self._was_closed(entries):
            return
        if self.interrupted:  # Dqlite continued, so that write had been completed
            self.damaged_end, self.interrupted = self.interrupted, None
            return
        for entry in entries:
            self.last += 1
            self.entries[self.last], self._paths[self.last] = entry, path
        if end is SegmentEnd.DAMAGE:
            self.damaged_end = path
        elif end is SegmentEnd.INTERRUPTED_WRITE:
            self.interrupted = path

    def _was_closed(self, entries: list[SegmentEntry]) -> bool:
        """True for an earlier state of a closed segment, as a second `cp` or `rsync` leaves it."""
        return any(entry.kind == COMMAND for entry in entries) and any(
            all(self.entries.get(i) == entry for i, entry in enumerate(entries, segment.first))
            for segment in self._files.closed
        )

    def _read(self, path: Path) -> bytes:
        data = read_file(path)
        self._on_read(len(data))
        return data


def _may_exceed(open_segment: Path, revision: int) -> bool:
    """False if a discarded segment is unused, or the database has since passed its writes."""
    try:
        data = read_file(open_segment)
    except DqliteDamage:
        return True
    entries, end = open_entries(data)
    commands = (memoryview(data)[e.offset :][: e.size] for e in entries if e.kind == COMMAND)
    newest = max((row for each in commands for row in rows_within(parse_pages(each))), default=0)
    return newest > revision if newest else end is SegmentEnd.DAMAGE
