"""Uses the files that a connection of SQLite has open, while the other threads continue.

A descriptor of our own would do, but closing it releases the POSIX locks of all connections. apsw's
`VFSFile` keeps the interpreter lock, which stops heartbeats and clients for a whole sync.
So this calls the methods of SQLite's own open file through ctypes, which releases that lock. No
other thread may use the connection meanwhile.
"""

import ctypes
import os
import struct
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import apsw

from kvshim.base.errors import StorageError

# Positions in `sqlite3_io_methods`, its length and its version.
_X_SYNC: Final = 5
_X_FILE_CONTROL: Final = 10
_X_SHM_MAP: Final = 13
_METHODS: Final = 19
_METHODS_VERSION: Final = 3

_DESCRIPTOR_OFFSET: Final = 3 * struct.calcsize("P")
"""In SQLite's `unixFile`. That is private, so what is found there is checked."""

# The WAL's index, in numbers of 32 bits (sqlite.org/walformat.html).
_REGION_BYTES: Final = 32768
_REGION_SLOTS: Final = 4096
_HEADER_SLOTS: Final = 34
_BACKFILLED: Final = 24
_BACKFILL_ATTEMPTED: Final = 32


def sync_database(db: apsw.Connection) -> None:
    """Sync the main file. Raises `apsw.Error`."""
    _sync(_file(db, apsw.SQLITE_FCNTL_FILE_POINTER))


def sync_wal(db: apsw.Connection) -> None:
    """The same for the WAL, which `db` must have used before."""
    _sync(_file(db, apsw.SQLITE_FCNTL_JOURNAL_POINTER))


def descriptor_of(db: apsw.Connection) -> int | None:
    """The descriptor of the main file, valid until `db` closes it; None if it is not known."""
    if db.open_vfs != "unix":
        return None
    file = _file(db, apsw.SQLITE_FCNTL_FILE_POINTER)
    if ctypes.c_int.from_address(_pointers(file)[0]).value != _METHODS_VERSION:
        return None
    descriptor = ctypes.c_int.from_address(file + _DESCRIPTOR_OFFSET).value
    try:
        is_same = os.path.samestat(os.fstat(descriptor), Path(db.filename).stat())
    except OSError:
        return None
    return descriptor if is_same else None


def is_replaced(descriptor: int, path: Path) -> bool:
    """Was an open file deleted, and has another one taken its path? False if that is not known.

    Both signs are needed, since some file systems have no link counts or no stable inode numbers.
    """
    with suppress(OSError):
        opened = os.fstat(descriptor)
        return opened.st_nlink == 0 and not os.path.samestat(opened, path.stat())
    return False


class ObservedCheckpoints:
    """Passive checkpoints that name the pages which they have copied, before they sync them.

    SQLite tells only the file of that moment, so its methods are replaced during a checkpoint. The
    connection must have a `descriptor_of`. Creating this fails if the system forbids callbacks.
    """

    def __init__(self, db: apsw.Connection, on_copied: Callable[[list[int]], None]) -> None:
        self._db = db
        self._on_copied = on_copied
        self._error: StorageError | None = None
        self._file = file = _file(db, apsw.SQLITE_FCNTL_FILE_POINTER)
        number: Any = ctypes.c_int
        pointer: Any = ctypes.c_void_p
        self._control: Any = _method(file, _X_FILE_CONTROL, [number, pointer])
        self._map: Any = _method(file, _X_SHM_MAP, [number, number, number, pointer])
        signature: Any = ctypes.CFUNCTYPE(number, pointer, number, pointer)
        self._callback: Any = signature(self._on_control)
        self._methods: Any = (pointer * _METHODS)(*_pointers(_pointers(file)[0])[:_METHODS])
        self._methods[_X_FILE_CONTROL] = _pointers(ctypes.addressof(self._callback))[0]

    def run(self) -> tuple[int, int]:
        """Like apsw's `wal_checkpoint`. Afterwards it raises a `StorageError` of `on_copied`."""
        file = _pointers(self._file)
        usual, file[0] = file[0], ctypes.addressof(self._methods)
        self._error = None
        try:
            frames = self._db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
        finally:
            file[0] = usual
        self._raise_error()
        return frames

    def _raise_error(self) -> None:
        if self._error is not None:
            raise self._error

    def _on_control(self, file: int, operation: int, argument: int | None) -> int:
        if operation == apsw.SQLITE_FCNTL_CKPT_DONE:
            try:
                with suppress(apsw.Error, MemoryError):  # the checkpoint itself is unaffected
                    self._on_copied(self._copied_pages())
            except StorageError as error:  # it cannot pass through SQLite
                self._error = error
        return int(self._control(file, operation, argument))

    def _copied_pages(self) -> list[int]:
        header = self._slots(0)
        first = _HEADER_SLOTS + header[_BACKFILLED]
        end = _HEADER_SLOTS + header[_BACKFILL_ATTEMPTED]
        pages: set[int] = set()
        for start in range(first - first % _REGION_SLOTS, end, _REGION_SLOTS):
            pages.update(self._slots(start // _REGION_SLOTS)[max(0, first - start) : end - start])
        return sorted(pages)

    def _slots(self, region: int) -> memoryview:
        """A region that the checkpoint has mapped. After the header, a slot is a frame's page."""
        address: Any = ctypes.c_void_p()
        code = self._map(self._file, region, _REGION_BYTES, 0, ctypes.addressof(address))
        if code or not address.value:
            raise apsw.exception_for(code or apsw.SQLITE_IOERR_SHMMAP)
        return memoryview(ctypes.string_at(address.value, 4 * _REGION_SLOTS)).cast("I")


def _file(db: apsw.Connection, which: int) -> int:
    """The address of a `sqlite3_file`, which begins with that of its methods."""
    file: Any = ctypes.c_void_p()
    db.file_control("main", which, ctypes.addressof(file))
    return int(file.value)


def _pointers(address: int) -> Any:  # noqa: ANN401 - ctypes has no public type for it
    pointer: Any = ctypes.POINTER(ctypes.c_void_p)
    return ctypes.cast(address, pointer)


def _method(file: int, position: int, arguments: list[Any]) -> Callable[..., int]:
    signature: Any = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p, *arguments)
    method: Callable[..., int] = signature(_pointers(_pointers(file)[0])[position])
    return method


def _sync(file: int) -> None:
    if code := _method(file, _X_SYNC, [ctypes.c_int])(file, apsw.SQLITE_SYNC_FULL):
        raise apsw.exception_for(code)
