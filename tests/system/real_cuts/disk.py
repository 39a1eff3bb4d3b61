"""A file system on a loop device of the test's own, whose power can be cut. Linux, as root.

The cut is the one that xfstests use: the file system is shut down without a flush, so what only the
page cache held is gone when it is mounted again. Writes that reached the device stay, flushed or
not; `tests/system/powercut` simulates a device that loses or tears those.
"""

import fcntl
import os
import random
import shutil
import struct
import subprocess
import sys
import tempfile
from contextlib import suppress
from enum import Enum
from pathlib import Path

from tests.support.waiting import wait_until

FILE_SYSTEMS = ("ext4", "xfs")
IMAGE_BYTES = 2 << 30
"""The image is sparse."""

FS_IOC_SHUTDOWN = 0x8004587D
NO_LOG_FLUSH = struct.pack("I", 2)
PAGE_BYTES = 4096
COMMAND_SECONDS_MAX = 60.0


class Writeback(Enum):
    """What the kernel has written before the cut, although the node did not sync it."""

    NOTHING = "nothing"
    METADATA = "metadata"
    """Names and sizes without the data: new files are empty after the cut."""
    SOME_PAGES = "some pages"
    """Also a random part of each file."""


class LoopDisk:
    """A new, mounted file system. `close` unmounts it and removes its image."""

    def __init__(self, directory: Path, file_system: str) -> None:
        self.root = directory / "disk"
        self._image = directory / "disk.img"
        self._mount_options = "nouuid" if file_system == "xfs" else "defaults"
        self._is_mounted = False
        self.root.mkdir(parents=True)
        with self._image.open("wb") as image:
            image.truncate(IMAGE_BYTES)
        _run(f"mkfs.{file_system}", "-q", self._image)
        self._mount()

    def write_back(self, writeback: Writeback, choices: random.Random) -> None:
        """Have the kernel write what it may write at any time."""
        if writeback is Writeback.SOME_PAGES:
            for path in self._files():
                with suppress(FileNotFoundError):
                    size = path.stat().st_size
                    for _ in range(8):
                        start = choices.randrange(size // PAGE_BYTES + 1) * PAGE_BYTES
                        write_pages(path, start, max(PAGE_BYTES, size // 8))
        if writeback is not Writeback.NOTHING:  # another program's fsync commits the journal
            with tempfile.TemporaryFile(dir=self.root) as other:
                os.write(other.fileno(), b"other")
                os.fsync(other.fileno())

    def cut(self) -> None:
        """Cut the power. Every later call on the file system fails, until `power_on`."""
        # On a plain directory the call would shut down the machine's own file system.
        assert self.root.is_mount(), f"{self.root} is not mounted"
        root = os.open(self.root, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(root, FS_IOC_SHUTDOWN, NO_LOG_FLUSH)
        finally:
            os.close(root)

    def power_on(self) -> None:
        """Mount it again, which replays its journal. Its users must have been killed."""
        self._unmount()
        if _run("losetup", "--associated", self._image):
            # A mount namespace that another test has made meanwhile keeps the old device alive. It
            # would later write its dirty buffers into the file system that is in use by then.
            copy = self._image.with_suffix(".new")
            _run("cp", "--sparse=always", self._image, copy)
            copy.replace(self._image)
        self._mount()

    def state(self) -> set[tuple[Path, int, int]]:
        """Name, size and modification time of every file, to notice changes."""
        found = set()
        for path in self._files():
            with suppress(FileNotFoundError):
                stat = path.stat()
                found.add((path, stat.st_size, stat.st_mtime_ns))
        return found

    def close(self) -> None:
        if self._is_mounted:
            self._unmount()
        self._image.unlink(missing_ok=True)

    def _files(self) -> list[Path]:
        paths = (Path(folder, name) for folder, _, names in os.walk(self.root) for name in names)
        return [path for path in paths if path.is_file()]

    def _mount(self) -> None:
        device = _run("losetup", "--find", "--show", self._image)
        try:
            _run("mount", "-o", self._mount_options, device, self.root)
            self._is_mounted = True
        finally:
            _run("losetup", "--detach", device)  # takes effect when it is unmounted

    def _unmount(self) -> None:
        """A killed child of the node may keep its files open for a moment."""

        def unmount() -> bool:
            _run("umount", self.root)
            return True

        wait_until(unmount, COMMAND_SECONDS_MAX, ignoring=OSError)
        self._is_mounted = False


def write_pages(path: Path, offset: int, size: int) -> None:
    """Have the kernel begin to write back a part of a file, and forget its clean pages.

    A `size` of 0 means up to the end.
    """
    with path.open("rb") as file:
        os.posix_fadvise(file.fileno(), offset, size, os.POSIX_FADV_DONTNEED)


def why_unavailable(file_system: str) -> str:
    """Why the power of such a disk cannot be cut on this machine; empty if it can."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "needs root"
    if not shutil.which(f"mkfs.{file_system}"):
        return f"needs mkfs.{file_system}"
    with tempfile.TemporaryDirectory() as directory:
        try:
            LoopDisk(Path(directory), file_system).close()
        except OSError as error:
            return f"needs a loop device with {file_system}: {error}"
    return ""


def _run(*command: str | Path) -> str:
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=COMMAND_SECONDS_MAX, check=False
    )
    if done.returncode:
        raise OSError(f"{command[0]} failed: {done.stderr.strip()}")
    return done.stdout.strip()
