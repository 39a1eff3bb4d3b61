"""Local files that are uploaded or downloaded. Errors about them name the local file."""

import hashlib
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from kvshim.backup.destination.destinations import DestinationError
from kvshim.base.blocking_calls import is_abandoned, stop_if_abandoned
from kvshim.base.errors import os_errors_as


class HashingReader:
    """A file that computes the SHA-256 of what is read, which saves reading it again."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self.digest = hashlib.sha256()

    def read(self, size: int = -1) -> bytes:
        data = self._file.read(size)
        self.digest.update(data)
        return data


def created(path: Path) -> BinaryIO:
    """A new file that only its owner can read, since backups hold secrets. Raises `OSError`."""
    stop_if_abandoned()
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    return os.fdopen(descriptor, "wb")


def size_of(path: Path) -> int:
    """The size of a readable file. Raises `DestinationError` if it cannot be read."""
    with os_errors_as(DestinationError, f"cannot read {path}"), path.open("rb") as file:
        return os.fstat(file.fileno()).st_size


@contextmanager
def received(path: Path) -> Iterator[Callable[[bytes], None]]:
    """Write a new file through the returned function. An incomplete file is removed.

    Raises `DestinationError`, for example if the disk is full.
    """
    with _named(path):
        file = created(path)
    try:
        with _named(path):
            file.close()
        yield lambda data: _append(path, data)
    except BaseException:
        if not is_abandoned():
            with suppress(OSError):
                path.unlink(missing_ok=True)
        raise


def _append(path: Path, data: bytes) -> None:
    stop_if_abandoned()
    with _named(path), path.open("ab") as file:
        file.write(data)


@contextmanager
def _named(path: Path) -> Iterator[None]:
    with os_errors_as(DestinationError, f"cannot write {path}"):
        yield
