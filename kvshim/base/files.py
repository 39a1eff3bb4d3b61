"""Writes and renames files so that a crash or a power cut never leaves a partial one. Any thread.

Small files take `write_atomically`. A large file or a folder is built under a temporary name, the
draft, and then takes `publish`. No other module of kvshim renames a file. All functions raise
`OSError`, unless they say otherwise.
"""

import os
from io import BufferedRandom
from pathlib import Path

from kvshim.base.errors import StorageError, os_errors_as
from raft.fsync import sync_file, sync_path


def write_atomically(path: Path, data: bytes) -> None:
    """Replace a file durably and in one step. Only its owner can read it."""
    draft = path.with_name(path.name + ".tmp")
    write_draft(draft, data)
    draft.replace(path)
    sync(path.parent)


def write_text_durably(path: Path, text: str) -> None:
    """`write_atomically` for text. Raises `StorageError`, which names the file."""
    with os_errors_as(StorageError, f"cannot write {path}"):
        write_atomically(path, text.encode())


def write_draft(draft: Path, data: bytes) -> None:
    """Write and sync a file that only its owner can read. Its name is not durable yet."""
    with create_private(draft) as file:
        file.write(data)
        file.flush()
        sync_file(file.fileno())


def create_private(path: Path) -> BufferedRandom:
    """Open a new, empty file that only its owner can read, in place of any old one.

    The mode is given at creation, since file systems without modes refuse `chmod`.
    """
    path.unlink(missing_ok=True)
    return os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600), "w+b")


def publish(draft: Path, path: Path) -> None:
    """Sync a complete draft, and durably give it its final name."""
    sync(draft)
    rename_durably(draft, path)


def rename_durably(old: Path, new: Path) -> None:
    """Rename a file or a folder whose content is already durable."""
    old.rename(new)
    sync(new.parent)


def rename_unsynced(old: Path, new: Path) -> None:
    """Rename a file. A power cut may undo that until the caller syncs the directory."""
    old.rename(new)


def sync(path: Path) -> None:
    """Make a file, or the names in a directory, survive a power cut."""
    sync_path(path)
