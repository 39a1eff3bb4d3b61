"""A file system that a test can fill."""

import subprocess
from pathlib import Path

from kvshim.store.backend.disk_reserve import RESERVE_BYTES, RESERVE_NAME


def has_reserve(data: Path) -> bool:
    """Whether a node has taken all of its reserve. The file exists before that."""
    reserve = data / RESERVE_NAME
    return reserve.exists() and reserve.stat().st_size == RESERVE_BYTES


class SmallDisk:
    """A small file system for one member's data. Only root can create it."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def mount(self, size: int) -> bool:
        """Mount the file system, or change its size. False if that is not permitted."""
        self._directory.mkdir(parents=True, exist_ok=True)
        how = "remount," if self._directory.is_mount() else ""
        mount = ["mount", "-t", "tmpfs", "-o", f"{how}size={size},mode=0700"]
        done = subprocess.run(
            [*mount, "tmpfs", str(self._directory)], capture_output=True, check=False
        )
        return done.returncode == 0

    def unmount(self) -> None:
        if self._directory.is_mount():
            subprocess.run(["umount", "--lazy", str(self._directory)], check=True)
