"""Detects backups on the data disk: they would be lost with it, and may fill it."""

import json
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.backup.destination.access import naming_cure
from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.folder import ID_NAME, unmounted
from kvshim.base.blocking_calls import stop_if_abandoned
from kvshim.base.files import write_text_durably
from kvshim.config.backup_url import BackupUrl
from kvshim.store.backend.disk_reserve import disk_usage
from raft.paths import exists, is_dir

RECORD_NAME: Final = "backup-folder.json"

RESERVED_BYTES: Final = 1 << 30
"""Free space reserved for the data; on a small disk, a quarter of the disk."""

EVICTION_MARGIN_PERCENT: Final = 3
"""Less than 5, since the kubelet's removal of unused images stops at 20% free space."""


class DataDisk:
    """Compares the backup destination's location with the data directory's. Methods block."""

    def __init__(self, url: str, directory: Path, eviction_percent: int = 0) -> None:
        self._url = url
        self._directory = directory
        self.eviction_percent = eviction_percent
        self.shared = False
        """Are the backups on the data disk?"""
        self.mount_point = ""
        """Where a folder's disk or share is mounted. The data disk counts as `/`."""

    def check_mounted(self) -> None:
        """Raise `DestinationError` if a previously used folder has lost its marker file."""
        if BackupUrl(self._url).is_object_store:
            return
        if self._was_used() or self._is_damaged():
            path = BackupUrl(self._url).path
            with naming_cure(path, self._directory):
                if is_dir(path) and not exists(path / ID_NAME):
                    raise unmounted(path)

    def check(self) -> None:
        """Check the opened destination, and record a folder for `check_mounted`.

        Raises `DestinationError` for a folder in the data directory, and `StorageError`.
        """
        if BackupUrl(self._url).is_object_store:
            return
        path, directory = BackupUrl(self._url).path.resolve(), self._directory.resolve()
        if path.is_relative_to(directory):
            raise DestinationError(
                f"{path} is inside the data directory: choose a different backup destination"
            )
        shared = path.stat().st_dev == directory.stat().st_dev
        mount_point = next(filter(os.path.ismount, (path, *path.parents)), "/")
        stop_if_abandoned()
        self.shared, self.mount_point = shared, "/" if shared else str(mount_point)
        if not self._was_used():
            write_text_durably(self._directory / RECORD_NAME, self._record)

    @property
    def _record(self) -> str:
        return json.dumps({"folder": str(BackupUrl(self._url).path)}) + "\n"

    def _was_used(self) -> bool:
        with suppress(OSError, ValueError):
            return (self._directory / RECORD_NAME).read_text() == self._record
        return False

    def _is_damaged(self) -> bool:
        """Is the record unreadable? It may have named this folder. `check` writes it again."""
        try:
            json.loads((self._directory / RECORD_NAME).read_bytes())
        except (OSError, ValueError) as error:
            return not isinstance(error, FileNotFoundError)
        return False

    def check_free_space(self, store_bytes: int = 0) -> None:
        """Raise `DestinationError` if a write would leave too little for the data or the kubelet.

        `store_bytes` is the size of the store, if a full backup is about to be written.
        """
        if self.eviction_percent:
            with suppress(OSError):  # the write fails then, and says why
                self._check_eviction(store_bytes)
        if not self.shared:
            return
        usage = disk_usage(self._directory)
        reserved = min(RESERVED_BYTES, usage.total // 4)
        if usage.free < reserved:
            raise DestinationError(
                f"backups share a disk with the data directory, and only {usage.free >> 20} MiB "
                f"are free ({reserved >> 20} MiB are reserved for the data): choose a different "
                "backup destination"
            )

    def _check_eviction(self, store_bytes: int) -> None:
        path = BackupUrl(self._url).path
        usage = disk_usage(path)
        copies = 3 if self.shared else 1  # two scratch copies are in the data directory
        percent = self.eviction_percent + EVICTION_MARGIN_PERCENT
        needed = usage.total * percent // 100 + copies * store_bytes
        if usage.free < needed:  # the text omits the free space, since each new text is logged
            raise DestinationError(
                f"backups are paused until the disk of {path} has {-(-needed >> 20)} MiB free, "
                f"because the kubelet evicts pods below {self.eviction_percent}%: free up space, "
                "or choose another destination with `kvshim setup --backup-to DESTINATION`"
            )
