"""Reads the pages of a database that SQLite may refuse, with what its WAL has committed.

The layout is that of sqlite.org/fileformat.html. No file is changed. One thread at a time.
"""

import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

import apsw

from kvshim.base.errors import StorageError, os_errors_as
from kvshim.store.backend.files import FRAME_HEADER_BYTES, WAL_HEADER_BYTES, wal_of
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.session import storage_error
from raft.storage.database import has_content

_PAGE_SIZES: Final = {1 << bits: 1 << bits for bits in range(9, 16)} | {1: 1 << 16}
_WAL_BYTE_ORDERS: Final = {b"\x37\x7f\x06\x82": "<", b"\x37\x7f\x06\x83": ">"}
_FRAME_HEADER: Final = struct.Struct(">II8sII")
"""The page's number, the database's pages if the frame commits, two salts, and the checksum."""
_ROOT_IN_POINTER_MAP: Final = b"\x01\0\0\0\0"
FIRST_ROOT: Final = 3
"""With `auto_vacuum`, all root pages directly follow the schema and the first pointer map."""


class RawPages:
    """The pages 1 to `count`."""

    def __init__(self, file: apsw.VFSFile, wal: apsw.VFSFile | None, usual_size: int) -> None:
        self._file, self._wal = file, wal
        self.size = _PAGE_SIZES.get(int.from_bytes(_read(file, 2, 16)), usual_size)
        self.count = file.xFileSize() // self.size
        self._in_wal: dict[int, int] = {}
        uncommitted = {}
        for number, offset, count in _valid_frames(wal, self.size) if wal else ():
            uncommitted[number] = offset
            if count:
                self._in_wal |= uncommitted
                self.count, uncommitted = count, {}

    def without_wal(self) -> RawPages:
        """The pages of the file alone."""
        return RawPages(self._file, None, self.size)

    def read(self, number: int) -> bytes:
        """A page; zeros if it does not exist, or the disk cannot read it."""
        if self._wal and number in self._in_wal:
            return _read(self._wal, self.size, self._in_wal[number])
        if 1 <= number <= self.count:
            return _read(self._file, self.size, (number - 1) * self.size)
        return bytes(self.size)

    @property
    def user_version(self) -> int:
        return int.from_bytes(self.read(1)[60:64])

    def is_root(self, number: int) -> bool:
        """True if the pointer map lists the page as the root of a tree."""
        offset = len(_ROOT_IN_POINTER_MAP) * (number - FIRST_ROOT)
        return self.read(2).startswith(_ROOT_IN_POINTER_MAP, offset)


@contextmanager
def opened_pages(path: Path, options: BackendOptions) -> Iterator[RawPages]:
    """Raises `StorageError`, also for an error of SQLite within the block."""

    def opened(file_path: Path, kind: int) -> apsw.VFSFile:
        # Closing a descriptor of our own would drop the locks of this process's connections.
        flags = [kind | apsw.SQLITE_OPEN_READONLY, 0]
        file = apsw.VFSFile(options.vfs or "", str(file_path.resolve()), flags)
        files.callback(file.xClose)
        return file

    try:
        with ExitStack() as files:
            wal = opened(wal_of(path), apsw.SQLITE_OPEN_WAL) if has_content(wal_of(path)) else None
            yield RawPages(opened(path, apsw.SQLITE_OPEN_MAIN_DB), wal, options.page_size)
    except apsw.Error as error:
        raise storage_error(error) from error


def _read(file: apsw.VFSFile, size: int, offset: int) -> bytes:
    try:
        return file.xRead(size, offset).ljust(size, b"\0")
    except apsw.IOError, apsw.CorruptError:
        return bytes(size)


def _valid_frames(wal: apsw.VFSFile, page_size: int) -> Iterator[tuple[int, int, int]]:
    """Each frame's page number, the page's offset, and the database's pages if it commits."""
    header = _read(wal, WAL_HEADER_BYTES, 0)
    if (order := _WAL_BYTE_ORDERS.get(header[:4])) is None:
        return
    sums = _checksum(order, header[:24], (0, 0))
    frame_bytes = FRAME_HEADER_BYTES + page_size
    for offset in range(WAL_HEADER_BYTES, wal.xFileSize() - frame_bytes + 1, frame_bytes):
        frame = _read(wal, frame_bytes, offset)
        number, count, salts, *stored = _FRAME_HEADER.unpack_from(frame)
        sums = _checksum(order, frame[:8] + frame[FRAME_HEADER_BYTES:], sums)
        if salts != header[16:24] or tuple(stored) != sums:
            return
        yield number, offset + FRAME_HEADER_BYTES, count


def has_damaged_wal(path: Path) -> bool:
    """True if damage makes SQLite ignore commits in a database's WAL. Raises `StorageError`.

    SQLite takes the first bad checksum for the end of the WAL, and reports nothing. One commit from
    there on may be an unfinished write, but two are not. A running writer can make one reading look
    damaged, so a second reading must fail at the same place.
    """
    wal = wal_of(path)
    with os_errors_as(StorageError, f"cannot read {wal}"), suppress(FileNotFoundError):
        damage = _wal_damage(wal)
        return damage is not None and damage == _wal_damage(wal)
    return False


def _wal_damage(path: Path) -> tuple[bytes, int] | None:
    """The WAL's header and the offset of the damage. SQLite never locks this file."""
    with path.open("rb") as wal:
        header = wal.read(WAL_HEADER_BYTES)
        if not wal.peek(1):
            return None
        order = _WAL_BYTE_ORDERS.get(header[:4])
        sums = struct.unpack(">II", header[24:])
        if order is None or sums != _checksum(order, header[:24], (0, 0)):
            return header, 0  # it was synced before the first frame, so it cannot be torn
        frame_bytes = FRAME_HEADER_BYTES + int.from_bytes(header[8:12])
        bad_at = ignored = 0
        while len(frame := wal.read(frame_bytes)) == frame_bytes:
            _, commits, salts, *stored = _FRAME_HEADER.unpack_from(frame)
            if not bad_at:
                sums = _checksum(order, frame[:8] + frame[FRAME_HEADER_BYTES:], sums)
                if salts == header[16:24] and tuple(stored) == sums:
                    continue
                bad_at = wal.tell() - frame_bytes
            # Frames from before the WAL's last restart differ in both salts.
            if commits and (salts[:4] == header[16:20] or salts[4:] == header[20:24]):
                ignored += 1
        return (header, bad_at) if ignored > 1 else None


def _checksum(order: str, data: bytes, sums: tuple[int, int]) -> tuple[int, int]:
    first, second = sums
    for even, odd in struct.iter_unpack(f"{order}II", data):
        first = (first + even + second) & 0xFFFFFFFF
        second = (second + odd + first) & 0xFFFFFFFF
    return first, second
