"""A disk that loses power: an apsw VFS that distinguishes synced bytes from written ones.

Writes go to real files, which are SQLite's page cache, and into a record: for each file the bytes
at its last xSync, and every later write and truncation, in order. The power fails at a chosen
operation. That operation and all later ones raise `PowerCut`. `surviving` then writes the possible
content of the disk into another directory. Each unsynced write may be there, be missing, or be torn
at sector boundaries, whatever the order of the writes. Bytes beside a write never change (SQLite's
"powersafe overwrite", which its unix VFS assumes too).

A process can also be killed at an operation. That operation does not happen. The next process still
sees everything written before, synced or not, until the power fails: the page cache survives.

Directories are simplified. A new file's name is durable after the first sync of the file or of the
directory; until then the file may be missing. A deletion is durable at once if SQLite asks for
that, else after the next sync of the directory; until then the file may return. As in SQLite's unix
VFS, the first sync of every opened journal or WAL also syncs the directory. Shared memory (`-shm`)
belongs to the process and never survives.

A disk with `room` accepts that many more bytes, and then is full.

Single-threaded. No fsync reaches the real disk.
"""

import errno
import itertools
import os
import random
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import Enum, auto
from pathlib import Path
from typing import Any

import apsw

from raft.storage.database import LogOptions

JOURNALS = apsw.SQLITE_OPEN_MAIN_JOURNAL | apsw.SQLITE_OPEN_WAL

KEPT_SUFFIXES = (".db", ".db-wal", ".db-entries", ".json")

EXTENT_BYTES = 20_000
"""So little that short tests fill extents, and use their space again."""

_NUMBERS = itertools.count()


class PowerCut(Exception):
    """The power has failed."""


class Fate(Enum):
    """The effect of a power cut on unsynced writes. One is drawn for each cut."""

    NONE_SURVIVE = auto()
    ALL_SURVIVE = auto()
    PREFIX_SURVIVES = auto()
    EACH_AS_IT_LIKES = auto()
    EACH_SECTOR_AS_IT_LIKES = auto()


@dataclass(slots=True)
class Write:
    """Bytes at an offset."""

    offset: int
    data: bytes


@dataclass(slots=True)
class Truncate:
    """A new length."""

    size: int


Change = Write | Truncate


@dataclass(slots=True)
class FileRecord:
    """One file. `synced` is None until the file is certain to exist."""

    synced: bytearray | None
    pending: list[Change] = field(default_factory=list)

    def sync(self) -> None:
        """Make everything so far durable."""
        image = self.synced if self.synced is not None else bytearray()
        for change in self.pending:
            perform(image, change)
        self.pending.clear()
        self.synced = image


def perform(image: bytearray, change: Change) -> None:
    """Apply a write or a truncation to a file's bytes."""
    match change:
        case Write(offset, data):
            if len(image) < offset:
                image.extend(bytes(offset - len(image)))
            image[offset : offset + len(data)] = data
        case Truncate(size):
            if len(image) > size:
                del image[size:]
            else:
                image.extend(bytes(size - len(image)))


class Disk(apsw.VFS):
    """The files of one machine until its power fails at operation `cut_at` (None: never).

    The process that uses them is killed at operation `kill_at`. `revive` admits the next process.
    """

    def __init__(
        self, rng: random.Random, cut_at: int | None = None, kill_at: int | None = None
    ) -> None:
        self.name = f"powercut-{next(_NUMBERS)}"
        super().__init__(self.name, "")
        self.rng = rng
        self.cut_at = cut_at
        self.kill_at = kill_at
        self.operations = 0
        self.is_off = False
        self.room: int | None = None
        self.cut_in = ""
        self.before_write: Callable[[str], None] = lambda _: None
        """Gets the name of the file that SQLite is about to write: another thread's moment."""
        self.fate = rng.choice(list(Fate))
        self.sector = rng.choice([512, 4096])
        self.records: dict[str, FileRecord] = {}
        self.unsynced_deletions: dict[str, FileRecord] = {}
        self.unsynced_names: dict[str, str] = {}
        """New name -> the old one, which may come back (`file_operations`)."""
        self.unsynced_replacements: dict[str, FileRecord | None] = {}
        """Name -> the file that had it, which may come back."""

    def log_options(self) -> LogOptions:
        """The options of a log on this disk."""
        return LogOptions(
            extent_bytes=EXTENT_BYTES,
            vfs=self.name,
            open_entries=lambda path, flags: DiskEntryFile(self, path, flags),
        )

    def record(self, path: str) -> FileRecord:
        """The record of a file. A file that exists before its first use is durable."""
        if path not in self.records:
            file = Path(path)
            there = file.exists()
            self.records[path] = FileRecord(bytearray(file.read_bytes()) if there else None)
        return self.records[path]

    def synced(self, path: Path) -> bytes:
        """The bytes of a file if no unsynced write survives; empty if it may be missing."""
        record = self.records.get(str(path)) or self.unsynced_deletions.get(str(path))
        if record is None:
            return path.read_bytes() if path.exists() else b""
        return bytes(record.synced or b"")

    def count_operation(self, what: str) -> bool:
        """Count an operation. True if the power fails during this one."""
        if self.is_off:
            raise PowerCut(what)
        self.operations += 1
        if self.operations not in (self.cut_at, self.kill_at):
            return False
        self.is_off = True
        self.cut_in = what
        if self.operations == self.kill_at:
            raise PowerCut("killed")
        return True

    def take_room(self, size: int) -> None:
        """Raise SQLite's error for a full disk if there is no room for so many bytes."""
        if self.room is None:
            return
        if size > self.room:
            raise apsw.FullError("no room")
        self.room -= size

    def revive(self) -> bool:
        """Admit the next process. False if the power has failed too."""
        if self.operations != self.kill_at:
            return False
        self.kill_at = None
        self.is_off = False
        return True

    def surviving(self, directory: Path) -> None:
        """Write the content of the disk after the cut into `directory`."""
        directory.mkdir()
        for home in {Path(path).parent for path in self.records}:
            for file in home.iterdir():  # files that were not opened since the last power cut
                if str(file) not in self.records and file.suffix in KEPT_SUFFIXES:
                    shutil.copyfile(file, directory / file.name)
        records = {**self.unsynced_deletions, **self.records}
        for path, replaced in self.unsynced_replacements.items():
            if path in self.records and not self._replacement_survives():
                del records[path]
                if replaced is not None:
                    records[path] = replaced
        for path, record in records.items():
            image = self._survivor(record)
            if image is not None:
                name = path if self._name_survives() else self.unsynced_names.get(path, path)
                (directory / Path(name).name).write_bytes(image)

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> apsw.VFSFile:
        path = name.filename() if isinstance(name, apsw.URIFilename) else name
        if path is None:  # a temporary file, which a crash removes
            return apsw.VFSFile("", name, flags)
        self.record(path)
        return DiskFile(self, path, name, flags)

    def xDelete(self, filename: str, syncdir: bool) -> None:
        if self.count_operation(f"delete {Path(filename).name}"):
            raise PowerCut("delete")
        super().xDelete(filename, syncdir)
        record = self.records.pop(filename, None)
        if record is not None and not syncdir:
            self.unsynced_deletions[filename] = record

    def excepthook(self, *_: Any) -> None:
        """Drop errors that SQLite cannot pass on. They are expected after a power cut."""

    def synced_directory(self) -> None:
        """Make all present names durable, even those of files without synced content."""
        self.unsynced_deletions.clear()
        self.unsynced_names.clear()
        self.unsynced_replacements.clear()
        for record in self.records.values():
            if record.synced is None:
                record.synced = bytearray()

    def _replacement_survives(self) -> bool:
        if self.fate is Fate.ALL_SURVIVE:
            return True
        return self.fate is not Fate.NONE_SURVIVE and self.rng.random() < 0.5

    def _name_survives(self) -> bool:
        if not self.unsynced_names or self.fate is Fate.ALL_SURVIVE:
            return True
        return self.fate is not Fate.NONE_SURVIVE and self.rng.random() < 0.5

    def _survivor(self, record: FileRecord) -> bytearray | None:
        if record.synced is None and (
            self.fate is Fate.NONE_SURVIVE
            or (self.fate is not Fate.ALL_SURVIVE and self.rng.random() < 0.5)
        ):
            return None
        image = bytearray(record.synced or b"")
        pending = record.pending
        if self.fate is Fate.NONE_SURVIVE:
            pending = []
        elif self.fate is Fate.PREFIX_SURVIVES:
            pending = pending[: self.rng.randint(0, len(pending))]
        for number, change in enumerate(pending):
            for part in self._parts(change, is_last=number == len(pending) - 1):
                perform(image, part)
        return image

    def _parts(self, change: Change, *, is_last: bool) -> Iterator[Change]:
        """The parts of an unsynced change that survive."""
        match self.fate:
            case Fate.EACH_AS_IT_LIKES:
                torn, kept = self.rng.random() < 0.1, self.rng.random() < 0.5
            case Fate.EACH_SECTOR_AS_IT_LIKES:
                torn, kept = True, False
            case Fate.PREFIX_SURVIVES:
                torn, kept = is_last, True
            case _:
                torn, kept = False, True
        if isinstance(change, Truncate):
            if kept or (torn and self.rng.random() < 0.5):
                yield change
            return
        if not torn:
            if kept:
                yield change
            return
        start, end = change.offset, change.offset + len(change.data)
        while start < end:
            stop = min(end, (start // self.sector + 1) * self.sector)
            if self.rng.random() < 0.5:
                yield Write(start, change.data[start - change.offset : stop - change.offset])
            start = stop


class DiskFile(apsw.VFSFile):
    """An open file on a `Disk`."""

    def __init__(
        self, disk: Disk, path: str, name: str | apsw.URIFilename, flags: list[int]
    ) -> None:
        self.disk = disk
        self.path = path
        self.syncs_directory = bool(flags[0] & JOURNALS and flags[0] & apsw.SQLITE_OPEN_CREATE)
        super().__init__("", name, flags)

    def xWrite(self, data: Any, offset: int) -> None:
        self.disk.before_write(Path(self.path).name)
        cut = self.disk.count_operation(f"write {Path(self.path).name}")
        self.disk.take_room(len(data))
        self.disk.record(self.path).pending.append(Write(offset, bytes(data)))
        if cut:
            raise PowerCut("write")
        super().xWrite(data, offset)

    def xTruncate(self, newsize: int) -> None:
        cut = self.disk.count_operation(f"truncate {Path(self.path).name}")
        self.disk.record(self.path).pending.append(Truncate(newsize))
        if cut:
            raise PowerCut("truncate")
        super().xTruncate(newsize)

    def xSync(self, flags: int) -> None:
        if self.disk.count_operation(f"sync {Path(self.path).name}"):
            raise PowerCut("sync")
        self.disk.record(self.path).sync()
        if self.syncs_directory:
            self.disk.synced_directory()
            self.syncs_directory = False

    def excepthook(self, *_: Any) -> None:
        """The same as `Disk.excepthook`."""


class DiskEntryFile:
    """`raft.storage.entry_file.EntryFile` on a `Disk`."""

    def __init__(self, disk: Disk, path: Path, flags: int) -> None:
        self.disk = disk
        self.path = path
        if flags & os.O_CREAT:
            disk.record(str(path))
            path.touch()
            if disk.count_operation("sync the directory"):
                raise PowerCut("fsync")
            disk.synced_directory()
        path.stat()

    def read(self, offset: int, size: int) -> bytes:
        with self.path.open("rb") as file:
            file.seek(offset)
            return file.read(size)

    def write(self, offset: int, data: bytes) -> None:
        self.write_unsynced(offset, data)
        self.sync()

    def write_unsynced(self, offset: int, data: bytes) -> None:
        cut = self.disk.count_operation(f"write {self.path.name}")
        try:
            self.disk.take_room(len(data))
        except apsw.FullError:
            raise OSError(errno.ENOSPC, "no room") from None
        self.disk.record(str(self.path)).pending.append(Write(offset, data))
        if cut:
            raise PowerCut("write")
        with self.path.open("r+b") as file:
            file.seek(offset)
            file.write(data)

    def sync(self) -> None:
        if self.disk.count_operation(f"sync {self.path.name}"):
            raise PowerCut("fsync")
        self.disk.record(str(self.path)).sync()

    def close(self) -> None:
        """Nothing stays open."""


@contextmanager
def synchronous_replaced(file_name: str, synchronous: int) -> Iterator[None]:
    """Make all connections to files with this name use another `synchronous` than they ask for.

    This sabotage proves that the harness notices a missing fsync: 0 is OFF, 1 is NORMAL.
    """

    def forbid(operation: int, first: str | None, second: str | None, *_: str | None) -> int:
        is_setting = operation == apsw.SQLITE_PRAGMA and (first or "").lower() == "synchronous"
        return apsw.SQLITE_IGNORE if is_setting and second else apsw.SQLITE_OK

    def hook(db: apsw.Connection) -> None:
        if file_name in Path(db.filename).name:
            db.execute(f"PRAGMA synchronous={synchronous}")
            db.authorizer = forbid

    apsw.connection_hooks.append(hook)
    try:
        yield
    finally:
        apsw.connection_hooks.remove(hook)
