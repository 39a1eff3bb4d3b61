"""Opens a database that may belong to a running, stopped or crashed node, and changes no file.

A plain read-only connection is not enough. It creates a missing WAL, which hides from the next
start that one was lost, and it rebuilds the WAL's index, the file -shm. One thread at a time.
"""

import struct
from pathlib import Path
from typing import Final
from urllib.parse import quote

import apsw

from kvshim.store.backend.files import WAL_HEADER_BYTES, side_files
from kvshim.store.backend.session import BUSY_TIMEOUT_MS
from raft.paths import exists
from raft.storage.database import has_content, has_wal

_FLAGS: Final = apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI

# From sqlite.org/fileformat.html.
_WAL_MAGICS: Final = (0x377F0682, 0x377F0683)
_PAGE_SIZES: Final = tuple(1 << power for power in range(9, 17))


class UntouchedFile:
    """A connection, and whether it still shows the file. Raises `apsw.Error`, `OSError`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._wal, index, _ = side_files(path)
        self._inode: int | None = path.stat().st_ino
        stamp = self.stamp()  # first, so that `is_current` notices a frame that arrives now
        ignores_wal = _is_header_skipped(self._wal)
        # Without both files no process has the database open, and there is nothing to lock.
        may_be_open = has_content(path) and exists(self._wal) and exists(index)
        self.has_locks = may_be_open and not ignores_wal
        self._unlocked_stamp = None if self.has_locks else stamp
        if self.has_locks:
            # If no writer keeps the index up to date, SQLite builds one in memory.
            self.db = self._connect("readonly_shm=1")
        elif has_wal(path) and not ignores_wal:
            self.db = self._connect("vfs=unix-none")
            self.db.execute("PRAGMA locking_mode = EXCLUSIVE").fetchall()  # an index in memory
        else:
            self.db = self._connect("immutable=1")

    def stamp(self) -> tuple[int, ...]:
        """Numbers that change with each write to the file or its WAL. Raises `OSError`."""
        found = [self.path.stat(), *([self._wal.stat()] if exists(self._wal) else [])]
        return tuple(number for each in found for number in (each.st_mtime_ns, each.st_size))

    def is_current(self) -> bool:
        """False if the file was removed or replaced, or written while it is read without locks."""
        try:
            if self._unlocked_stamp is not None and self.stamp() != self._unlocked_stamp:
                return False
            return self.path.stat().st_ino == self._inode
        except OSError:
            return False

    def close(self) -> None:
        self._inode = None
        self.db.close()

    def _connect(self, option: str) -> apsw.Connection:
        name = quote(bytes(self.path.absolute()))
        db = apsw.Connection(f"file:{name}?mode=ro&{option}", flags=_FLAGS)
        db.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        db.set_busy_timeout(BUSY_TIMEOUT_MS)
        return db


def _is_header_skipped(wal: Path) -> bool:
    """Has the WAL a header that SQLite's recovery skips, since it is invalid or nothing follows?

    Such a WAL counts as empty. But with a read-only index, SQLite then misses the header's salt in
    the index that it has built, retries for ten seconds, and fails with "locking protocol".
    """
    try:
        with wal.open("rb") as file:  # SQLite has no lock on this file that closing it would drop
            start = file.read(WAL_HEADER_BYTES + 1)
    except FileNotFoundError:
        return False
    if len(start) <= WAL_HEADER_BYTES:
        return len(start) == WAL_HEADER_BYTES
    magic, _, page_size = struct.unpack_from(">III", start)
    return magic not in _WAL_MAGICS or page_size not in _PAGE_SIZES
