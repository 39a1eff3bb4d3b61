"""Temporary directories in memory, for tests that are not about durability.

SQLite syncs there as everywhere, but without waiting for a disk.
"""

import tempfile
from pathlib import Path

_MEMORY = Path("/dev/shm")


def directory_in_memory(prefix: str) -> Path:
    """A new directory in memory if the machine has such a file system. The caller removes it."""
    where = _MEMORY if _MEMORY.is_dir() else None
    return Path(tempfile.mkdtemp(prefix=prefix, dir=where))
