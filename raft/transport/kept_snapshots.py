"""Large snapshots that an earlier process had begun to receive or to check.

Such a file only saves the transfer: it is used if its sender offers the same snapshot again, and is
then verified like a new one. Methods block; any thread.
"""

import os
import threading
from pathlib import Path
from typing import Final

from raft.pb import peer_pb2 as pb
from raft.snapshot_names import INCOMING, KEY_DIGITS, RESUMABLE

FREE_BYTES_MIN: Final = 128 << 20
"""With less disk space a start keeps nothing."""


def content_number(offer: pb.SnapshotOffer) -> str:
    """For a file's name. It is decimal, so that earlier releases delete the file."""
    return f"{int.from_bytes(offer.sha256[:16]):0{KEY_DIGITS}d}"


def free_bytes(directory: Path) -> int:
    """The free space of a directory's disk. Raises `OSError`."""
    disk = os.statvfs(directory)
    return disk.f_bavail * disk.f_frsize


class KeptSnapshots:
    """The files in a directory that wait for their sender. Methods raise `OSError`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._lock = threading.Lock()
        self._paths: list[Path] = []

    def collect(self) -> bool:
        """At a start, delete the incoming files that cannot be resumed. True if others exist."""
        has_space = free_bytes(self._directory) >= FREE_BYTES_MIN
        for path in self._directory.glob("snapshot-*"):
            if has_space and RESUMABLE.fullmatch(path.name):
                self.add(path)
            # pglog, which may be receiving by now, deletes its own draft.
            elif INCOMING.fullmatch(path.name) and path.suffix != ".tmp":
                path.unlink()
        return bool(self._paths)

    def add(self, path: Path) -> None:
        """Keep a file that nobody uses any more, or delete it if it cannot be resumed."""
        with self._lock:
            if RESUMABLE.fullmatch(path.name):
                self._paths.append(path)
            else:
                path.unlink(missing_ok=True)

    def claim(self, part: Path) -> None:
        """Leave at `part` what is kept of that snapshot, or no file. Delete all other kept ones."""
        with self._lock:
            same = next((path for path in self._paths if path.stem == part.stem), None)
            if same is None:
                part.unlink(missing_ok=True)
            else:
                self._paths = [path for path in self._paths if path not in (same, part)]
                same.replace(part)
        self.discard()

    def discard(self) -> None:
        """Delete the files that nobody has claimed."""
        with self._lock:
            while self._paths:
                self._paths.pop().unlink(missing_ok=True)
