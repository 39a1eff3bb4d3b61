"""`raft.db-entries` as a plain file: reads at an offset, and writes that are durable on return.

Tests replace it with a simulated disk (`LogOptions.open_entries`). One thread uses an object.
"""

import os
from pathlib import Path

from raft.fsync import sync_data, sync_path


def entries_path(log_path: Path) -> Path:
    """The file that holds the entries of the log at `log_path`."""
    return log_path.with_name(log_path.name + "-entries")


class EntryFile:
    """An open file. With `os.O_CREAT` among the `flags`, its name is durable. Raises `OSError`."""

    def __init__(self, path: Path, flags: int) -> None:
        self._fd = os.open(path, flags | os.O_CLOEXEC, 0o600)
        if flags & os.O_CREAT:
            try:
                sync_path(path.parent)
            except OSError:
                self.close()
                raise

    def read(self, offset: int, size: int) -> bytes:
        """Return `size` bytes, or fewer where the file ends."""
        data = os.pread(self._fd, size, offset)
        while len(data) < size and (
            more := os.pread(self._fd, size - len(data), offset + len(data))
        ):
            data += more
        return data

    def write(self, offset: int, data: bytes) -> None:
        """Write all of `data`, and wait until it survives a power cut."""
        self.write_unsynced(offset, data)
        self.sync()

    def sync(self) -> None:
        """Wait until all that was written survives a power cut."""
        sync_data(self._fd)

    def write_unsynced(self, offset: int, data: bytes) -> None:
        """Write all of `data`; it is durable after the next `write` or `sync`."""
        written = os.pwrite(self._fd, data, offset)
        while written < len(data):
            written += os.pwrite(self._fd, memoryview(data)[written:], offset + written)

    def close(self) -> None:
        """Close the file, if it is open."""
        fd, self._fd = self._fd, -1
        if fd >= 0:
            os.close(fd)
