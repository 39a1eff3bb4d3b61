"""Syncs a connection's database file or WAL while the other threads continue.

A descriptor of our own would do, but closing it releases the POSIX locks of all connections. apsw's
`VFSFile.xSync` keeps the interpreter lock, which stops heartbeats and clients for the whole sync.
So this calls the method of SQLite's own open file through ctypes, which releases that lock.
"""

from __future__ import annotations

import ctypes
from typing import Any, Final

import apsw

_X_SYNC: Final = 5
"""Its position in `sqlite3_io_methods`, after iVersion, xClose, xRead, xWrite and xTruncate."""


def sync_database(db: apsw.Connection) -> None:
    """Sync the main file; no other thread may use `db` meanwhile. Raises `apsw.Error`."""
    _sync(db, apsw.SQLITE_FCNTL_FILE_POINTER)


def sync_wal(db: apsw.Connection) -> None:
    """The same for the WAL, which `db` must have used before."""
    _sync(db, apsw.SQLITE_FCNTL_JOURNAL_POINTER)


def _sync(db: apsw.Connection, which: int) -> None:
    file: Any = ctypes.c_void_p()
    db.file_control("main", which, ctypes.addressof(file))
    pointer: Any = ctypes.POINTER(ctypes.POINTER(ctypes.c_void_p))
    methods: Any = ctypes.cast(file.value, pointer)[0]  # a cast of `file` would be a cycle
    x_sync: Any = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.c_int)(methods[_X_SYNC])
    if code := x_sync(file, apsw.SQLITE_SYNC_FULL):
        raise apsw.exception_for(code)
