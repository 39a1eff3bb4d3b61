"""Opens the backup destination that a URL names: a folder, or an object store. Event loop."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path

from kvshim.backup.destination.destinations import (
    Destination,
    DestinationError,
    redacted_url,
)
from kvshim.base.lazy import install_advice
from kvshim.config.backup_url import BackupUrl, check_backup_url


async def open_destination(
    url: str, known_id: str = "", data_dir: Path | None = None
) -> Destination:
    """Open the destination at a URL or path. Raises `DestinationError`.

    With `known_id`, also raises if the destination has changed, as after a disk was unmounted.
    A node passes its `data_dir`, for advice about the folder's owner.
    """
    if BackupUrl(url).is_object_store:
        with needing_library(url):
            await asyncio.to_thread(import_module, "kvshim.backup.destination.object_store")
            from kvshim.backup.destination.object_store import ObjectStore
        return await ObjectStore.open(url)
    from kvshim.backup.destination.folder import Folder

    return await Folder.open(BackupUrl(url).path, known_id, data_dir)


@contextmanager
def needing_library(url: str) -> Iterator[None]:
    """Raise a failed import as `DestinationError`."""
    try:
        yield
    except ImportError:
        raise DestinationError(
            f"{redacted_url(url)} needs a library that is missing: {install_advice('backup')}"
        ) from None


async def open_to_read(url: str) -> Destination:
    """Like `open_destination`, but never marks a folder as one for backups: it may be the empty
    mount point of a missing disk."""
    if BackupUrl(url).folder is None:
        try:
            check_backup_url(url)
        except ValueError as reason:
            raise DestinationError(f"{redacted_url(url)} cannot be used: {reason}") from None
        return await open_destination(url)
    from kvshim.backup.destination.folder import Folder

    return Folder(BackupUrl(url).path)
