"""The one place that asks the system to make files durable. Any thread. Raises `OSError`.

On macOS `fsync` only hands the bytes to the drive, and `F_FULLFSYNC` flushes the drive's cache, as
etcd does. SQLite's connections do the same by `PRAGMA fullfsync`.
"""

import errno
import fcntl
import os
from pathlib import Path


def sync_file(fd: int) -> None:
    """Make a file's content and metadata survive a power cut."""
    if not _flushed_drive(fd):
        os.fsync(fd)


def sync_data(fd: int) -> None:
    """The same, without metadata that reading does not need, such as times."""
    if not _flushed_drive(fd):
        getattr(os, "fdatasync", os.fsync)(fd)


def sync_path(path: Path) -> None:
    """Make a file, or the names in a directory, survive a power cut."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        sync_file(fd)
    finally:
        os.close(fd)


def _flushed_drive(fd: int) -> bool:
    """Sync by `F_FULLFSYNC`; False if the system or the file system, such as SMB, has none."""
    command: int | None = vars(fcntl).get("F_FULLFSYNC")
    if command is None:
        return False
    try:
        fcntl.fcntl(fd, command)
    except OSError as error:
        if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):
            raise
        return False
    return True
