"""A file that reserves some of the disk, so that a node can start again after it filled the disk.

If the disk is full, opening the data directory deletes the file.

`create_if_missing` creates it again later. Any thread, one at a time.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from kvshim.base.errors import StorageError
from raft.paths import exists

RESERVE_NAME: Final = "reserve"
RESERVE_BYTES: Final = 32 << 20
"""Enough to open both databases, delete, and compact."""

FREE_FACTOR_MIN: Final = 8
"""The reserve is created only while this many times its size is free."""


class DiskUsage(NamedTuple):
    """Space of a file system, in bytes."""

    free: int
    total: int


def is_read_only(path: Path) -> bool:
    """True if the path's file system is mounted read-only. Raises `OSError`."""
    return bool(os.statvfs(path).f_flag & os.ST_RDONLY)


def disk_usage(place: Path | int) -> DiskUsage:
    """This user's space on the file system of a path or an open file. Raises `OSError`."""
    found = os.statvfs(place)
    return DiskUsage(found.f_bavail * found.f_frsize, found.f_blocks * found.f_frsize)


def existing(path: Path) -> Path:
    """The folder itself, or the one above it in which it would be made."""
    return next(each for each in (path, *path.absolute().parents) if exists(each))


def require_space(path: Path, size: int, spare: int = RESERVE_BYTES, instead: str = "") -> None:
    """Raise `StorageError` unless a copy of `size` bytes fits into a folder and leaves `spare`.

    `instead` ends the message: what the operator can do other than free up space.
    """
    with suppress(OSError):  # the copy itself fails then, and says why
        free, wanted = disk_usage(existing(path)).free, size + spare
        if free < wanted:
            raise StorageError(
                f"not enough disk space to copy the store ({-(-wanted >> 20)} MiB needed in"
                f" {path}, {free >> 20} MiB available): free up space{instead}"
            )


def release_if_full(directory: Path) -> None:
    """Delete the reserve if the disk has less free space than its size.

    Runs before a database opens.
    """
    with suppress(OSError):  # opening the databases reports the cause better
        if disk_usage(directory).free < RESERVE_BYTES:
            (directory / RESERVE_NAME).unlink(missing_ok=True)


def create_if_missing(directory: Path) -> bool:
    """Create the reserve if the disk has enough free space. Returns whether it is there."""
    reserve = directory / RESERVE_NAME
    with suppress(OSError):
        if exists(reserve) and reserve.stat().st_size >= RESERVE_BYTES:  # a crash may leave less
            return True
        if disk_usage(directory).free < FREE_FACTOR_MIN * RESERVE_BYTES:
            return False
        file = os.open(reserve, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            _allocate(file, RESERVE_BYTES)
        except OSError:
            reserve.unlink()
            raise
        finally:
            os.close(file)
        return True
    return False


def _allocate(file: int, size: int) -> None:
    """Take space on the disk. macOS has no `posix_fallocate`, so zeros are written there."""
    if (fallocate := vars(os).get("posix_fallocate")) is not None:
        fallocate(file, 0, size)
        return
    while size:
        size -= os.write(file, bytes(min(size, 1 << 20)))
