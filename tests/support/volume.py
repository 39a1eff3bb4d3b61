"""Counts the bytes that a datastore writes to its disk, whatever other programs do.

As root, the datastore gets an ext4 file system of its own on a loop device, whose counter includes
the journal and the metadata. Otherwise the count is that of `/proc/PID/io`, which lacks both. It is
also far too high where a file is cached in large folios: a write of one block counts a whole folio.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psutil

SIZE_BYTES = 8 << 30  # of a sparse file
SECTOR_BYTES = 512
SECTORS_WRITTEN = 6  # the field in a block device's `stat`

WRITEBACK_SECONDS = 30.0
"""How long Linux, by default, keeps a changed page that nobody syncs."""


@dataclass(frozen=True, slots=True)
class Volume:
    """A directory for one datastore."""

    path: Path
    device_stat: Path | None = None

    @classmethod
    def on_device(cls, path: Path) -> Volume:
        """For a directory whose file system has a block device of its own."""
        device = path.stat().st_dev
        return cls(path, Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat"))

    @property
    def method(self) -> str:
        """What is counted, for the notes under a table."""
        if self.device_stat is None:
            return "by /proc/PID/io, without the file system's journal"
        return "at a loop device with ext4, journal included"

    def written_bytes(self, pid: int) -> int:
        """Write back all changed pages, and return the count so far."""
        subprocess.run(["sync", "--file-system", self.path], check=True)
        if self.device_stat is None:
            return int(psutil.Process(pid).io_counters().write_bytes)
        return SECTOR_BYTES * int(self.device_stat.read_text().split()[SECTORS_WRITTEN])


def can_mount() -> bool:
    """Whether this process can have a loop device."""
    has_devices = os.geteuid() == 0 and os.access("/dev/loop-control", os.W_OK)
    return has_devices and shutil.which("mkfs.ext4") is not None


@contextmanager
def volume(path: Path) -> Iterator[Volume]:
    """Create the directory, on a file system of its own if possible, until the block ends."""
    path.mkdir(parents=True)
    if not can_mount():
        yield Volume(path)
        return
    image = path.with_suffix(".img")
    with image.open("wb") as file:
        file.truncate(SIZE_BYTES)
    # Otherwise the kernel would zero the tables in the background, during the measurement.
    at_once = "lazy_itable_init=0,lazy_journal_init=0"
    subprocess.run(["mkfs.ext4", "-q", "-b", "4096", "-E", at_once, image], check=True)
    subprocess.run(["mount", "-o", "loop", image, path], check=True)
    try:
        yield Volume.on_device(path)
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)
