"""Backup destinations: a folder, or an object store.

File names are relative to the URL, with `/` between folders. A file is complete or absent.
"""

from collections.abc import AsyncIterator, Callable, Iterable
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from kvshim.base.errors import KvshimError
from kvshim.config.backup_url import SECRETS, BackupUrl

type ProgressCallback = Callable[[int, int], None]
"""Called with the number of bytes transferred, and the total."""

PAGE_FILES: Final = 1000
"""The most files in a page of a listing, as in S3."""


class DestinationError(KvshimError):
    """The destination is unusable, or a transfer failed. The message says why."""


class LostFile(DestinationError):
    """The file is missing from the destination, or permanently unreadable."""


class DeleteRefused(DestinationError):
    """The destination works, but does not allow files to be deleted."""


class StoredFile(NamedTuple):
    """A file, with its size in bytes."""

    name: str
    size: int


class Destination(Protocol):
    """Where backups are stored. All methods raise `DestinationError`, and have a timeout."""

    @property
    def id(self) -> str:
        """Equal on all members that send to the same destination."""
        ...

    async def put(self, name: str, data: bytes) -> None:
        """Write a small file, replacing any existing one."""
        ...

    async def put_file(self, name: str, path: Path) -> None:
        """Write a large file."""
        ...

    async def get(self, name: str) -> bytes:
        """Read a small file."""
        ...

    async def get_file(self, name: str, path: Path, on_progress: ProgressCallback) -> None:
        """Read a large file into a new local one."""
        ...

    async def stream(
        self, name: str, write: Callable[[bytes], None], on_progress: ProgressCallback
    ) -> None:
        """Pass a large file to `write`, piece by piece, on another thread."""
        ...

    async def exists(self, name: str) -> bool:
        """Does the file exist? Takes one request."""
        ...

    def pages(
        self, folder: str, after: str = "", until: str = ""
    ) -> AsyncIterator[list[StoredFile]]:
        """The files of a folder without subfolders, sorted by name, in non-empty pages.

        Only names with `folder + after < name < folder + until`; an empty `until` is no limit.
        """
        ...

    async def files(self, folder: str, after: str = "", until: str = "") -> list[StoredFile]:
        """Like `pages`, but in one list, and with the files in subfolders."""
        ...

    async def folders(self, folder: str = "") -> list[str]:
        """Names of the folders in a folder; each ends in `/`."""
        ...

    async def refresh(self, names: Iterable[str]) -> None:
        """Make the destination's own marker, these files, and all files in these folders look new.

        Skips what is missing or protected. An object store does nothing: only a new upload would
        change an object's age.
        """
        ...

    async def delete(self, names: Iterable[str]) -> None:
        """Remove files, in any order. Missing files are ignored.

        Raises `DeleteRefused` after trying the other files. If many are refused, only a sample of
        them is tried.
        """
        ...


def local_paths(url: str) -> list[Path]:
    """The folder, or nothing for an object store."""
    return [] if BackupUrl(url).is_object_store else [BackupUrl(url).path]


def redacted_url(url: str) -> str:
    """The URL without secrets."""
    return SECRETS.sub("//", url).partition("?")[0]
