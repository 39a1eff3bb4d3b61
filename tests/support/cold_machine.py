"""A machine whose memory is full: a disk and cgroups of its own, which count and limit its work.

Give a node `machine.launcher` as its launcher, and a directory under `machine.path`. Needs root.
The host's own page cache and disks are left alone. Blocking.
"""

import os
import signal
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import astuple, dataclass
from pathlib import Path

import psutil

from tests.support.volume import SECTOR_BYTES, can_mount, volume
from tests.support.waiting import wait_until

CGROUPS = Path("/sys/fs/cgroup")
V1_CONTROLLERS = ("memory", "blkio", "cpuacct")
READ_AHEAD_KIB = 128
"""Linux's default for an SD card."""
NEEDS = "needs root, loop devices, mkfs.ext4, and cgroups for memory and I/O"


@dataclass(frozen=True, slots=True)
class Counts:
    """Requests and bytes at the disk, and the work of the machine's processes."""

    reads: int = 0
    read_bytes: int = 0
    writes: int = 0
    written_bytes: int = 0
    requested_bytes: int = 0
    """What running processes and their past children have read, cached or not. Omits mmap."""
    cpu_seconds: float = 0.0

    def __add__(self, other: Counts) -> Counts:
        return Counts(*(a + b for a, b in zip(astuple(self), astuple(other), strict=True)))

    def __sub__(self, other: Counts) -> Counts:
        return Counts(*(a - b for a, b in zip(astuple(self), astuple(other), strict=True)))


@dataclass(frozen=True, slots=True)
class ColdMachine:
    """`device` is the disk's folder in /sys. In cgroup v2, the three groups are the same one."""

    path: Path
    device: Path
    memory: Path
    io: Path
    cpu: Path

    @property
    def launcher(self) -> list[str]:
        """The prefix that runs a command on this machine."""
        enter = 'for _ in 1 2 3; do echo $$ > "$1/cgroup.procs" || exit; shift; done; exec "$@"'
        return ["sh", "-c", enter, "sh", str(self.memory), str(self.io), str(self.cpu)]

    def limit_memory(self, mib: int | None) -> None:
        """Limit the processes and their page cache together."""
        name, no_limit = ("memory.max", "max") if _is_v2() else ("memory.limit_in_bytes", "-1")
        (self.memory / name).write_text(f"{mib}M" if mib else no_limit)

    def throttle(self, iops: int = 0, bytes_per_second: int = 0) -> None:
        """Limit reads, and separately writes; 0 is no limit. Cgroup v1 does not limit writeback."""
        for way in ("read", "write"):
            for unit, limit in (("iops", iops), ("bps", bytes_per_second)):
                name, value = f"blkio.throttle.{way}_{unit}_device", str(limit)
                if _is_v2():
                    name, value = "io.max", f"{way[0]}{unit}={limit or 'max'}"
                (self.io / name).write_text(f"{self.device.name} {value}")

    def sync(self) -> None:
        subprocess.run(["sync", "--file-system", self.path], check=True)

    def drop_cache(self) -> None:
        """Drop this disk's files from the page cache, also those that a process has mapped."""
        self.sync()
        for path in self.path.rglob("*"):
            with suppress(OSError), path.open("rb") as file:  # also folders and sockets
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        with suppress(BlockingIOError):  # v2 found less to reclaim
            (self.memory / ("memory.reclaim" if _is_v2() else "memory.force_empty")).write_text(
                "1T"
            )

    def disk_counts(self) -> Counts:
        """The disk's part of `counts`, which is cheap to read."""
        stat = [int(word) for word in (self.device / "stat").read_text().split()]
        return Counts(stat[0], stat[2] * SECTOR_BYTES, stat[4], stat[6] * SECTOR_BYTES)

    def counts(self) -> Counts:
        """The totals so far. Subtract two of them."""
        requested = 0
        for pid in _pids(self.memory):
            with suppress(psutil.NoSuchProcess):
                requested += psutil.Process(pid).io_counters().read_chars
        if _is_v2():
            seconds = int((self.cpu / "cpu.stat").read_text().split()[1]) / 1e6
        else:
            seconds = int((self.cpu / "cpuacct.usage").read_text()) / 1e9
        return self.disk_counts() + Counts(requested_bytes=requested, cpu_seconds=seconds)


def is_available() -> bool:
    """Whether this process has what `NEEDS` lists."""
    if not can_mount():
        return False
    if _is_v2() and {"memory", "io"} - set(
        (CGROUPS / "cgroup.subtree_control").read_text().split()
    ):
        return False
    return all(os.access(parent, os.W_OK) for parent in _parent_groups())


@contextmanager
def cold_machine(path: Path) -> Iterator[ColdMachine]:
    """Mount an empty disk at `path`, without limits. The block's end kills what still runs."""
    with ExitStack() as stack:
        disk = stack.enter_context(volume(path))
        assert disk.device_stat is not None, NEEDS
        device = disk.device_stat.parent
        ahead = device / "queue/read_ahead_kb"
        stack.callback(ahead.write_text, ahead.read_text())  # it outlives the mount
        ahead.write_text(str(READ_AHEAD_KIB))
        if _is_v2():  # which would charge the image's cache to the machine too
            loop = f"/dev/{device.resolve().name}"
            subprocess.run(["losetup", "--direct-io=on", loop], check=True)
        name = f"kvshim-cold-{uuid.uuid4().hex[:8]}"
        groups = [parent / name for parent in _parent_groups()]
        for group in set(groups):
            group.mkdir()
            stack.callback(wait_until, lambda group=group: _remove(group), 60, ignoring=OSError)
        machine = ColdMachine(path, device, *groups)
        stack.callback(machine.throttle)
        yield machine


def _is_v2() -> bool:
    return (CGROUPS / "cgroup.controllers").exists()


def _parent_groups() -> list[Path]:
    """In v1 our own, whose limits stay. In v2, a group with processes cannot be the parent."""
    if _is_v2():
        return [CGROUPS] * len(V1_CONTROLLERS)
    own: dict[str, str] = {}
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, group = line.split(":", 2)
        own |= dict.fromkeys(controllers.split(","), group.lstrip("/"))
    return [CGROUPS / name / own.get(name, "") for name in V1_CONTROLLERS]


def _pids(group: Path) -> list[int]:
    return [int(pid) for pid in (group / "cgroup.procs").read_text().split()]


def _remove(group: Path) -> bool:
    for pid in _pids(group):
        os.kill(pid, signal.SIGKILL)
    group.rmdir()
    return True
