"""Reads the resource usage of a running server from /proc (Linux only)."""

import os
import platform
import resource
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import psutil

MIB = 1 << 20
BLOCK_BYTES = 512  # the unit of st_blocks, regardless of the file system's block size


@dataclass(frozen=True, slots=True)
class Usage:
    """The usage of a process and its children at one point in time. Sizes are in MiB."""

    cpu_seconds: float
    rss_mib: float
    rss_peak_mib: float
    data_dir_mib: float  # allocated blocks, so etcd's preallocated log counts


def read(pid: int, data_dir: Path) -> Usage:
    """Read the current usage of the process, its children and its data directory."""
    held = memory(pid)
    return Usage(
        cpu_seconds=cpu_seconds(pid),
        rss_mib=held.rss_mib,
        rss_peak_mib=held.rss_peak_mib,
        data_dir_mib=_allocated_bytes(data_dir) / MIB,
    )


def cpu_seconds(pid: int) -> float:
    """Return the CPU time of the process and its children, including those that have exited."""
    server = psutil.Process(pid)
    ended = server.cpu_times()
    family = [server, *server.children(recursive=True)]
    total = ended.children_user + ended.children_system
    return float(total + sum(_cpu_clock_seconds(process.pid) for process in family))


@dataclass(frozen=True, slots=True)
class Memory:
    """The resident memory of a process and its children, in MiB."""

    rss_mib: float
    rss_peak_mib: float
    anonymous_mib: float  # the part that no file backs, and that the kernel cannot drop


def memory(pid: int) -> Memory:
    """Read the current memory of the process and of the children that it has now."""
    return _memory([pid, *_descendants(pid)])


def memory_of_children() -> Memory:
    """Read the current memory of all processes below this one."""
    return _memory(_descendants(os.getpid()))


def _descendants(pid: int) -> list[int]:
    found = []
    for child in psutil.Process(pid).children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            # Before `exec`, a child shows its parent's memory.
            if child.cmdline() != psutil.Process(child.ppid()).cmdline():
                found.append(child.pid)
    return found


def _memory(family: Sequence[int]) -> Memory:
    def total(name: str) -> float:
        kib = 0
        for each in family:
            with suppress(OSError, ValueError):  # a child that has just ended
                kib += proc_number(Path(f"/proc/{each}/status"), name)
        return kib / 1024

    return Memory(total("VmRSS:"), total("VmHWM:"), total("RssAnon:"))


def peak_mib(pid: int) -> float:
    """Read the peak memory of one process; 0 once it has exited."""
    with suppress(OSError, ValueError):
        return proc_number(Path(f"/proc/{pid}/status"), "VmHWM:") / 1024
    return 0.0


def machine() -> dict[str, object]:
    """Describe this machine, for the file of a run."""
    return {
        "cores": os.cpu_count(),
        "memory_mib": psutil.virtual_memory().total // (1 << 20),
        "system": f"{platform.system()} {platform.machine()}",
        "python": platform.python_version(),
    }


def discarded_bytes(pid: int) -> int:
    """Count the bytes that the process and its exited children deleted before their writeback."""
    return proc_number(Path(f"/proc/{pid}/io"), "cancelled_write_bytes:")


def wakeups(pid: int) -> int:
    """Count wake-ups, as the voluntary context switches of the process's threads."""
    total = 0
    for task in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError):  # a thread that has just ended
            total += proc_number(task / "status", "voluntary_ctxt_switches:")
    return total


@dataclass(frozen=True, slots=True)
class Idleness:
    """The activity of an idle process."""

    cpu_percent: float
    wakeups_per_second: float
    rss_mib: float


def idleness(pids: Sequence[int], seconds: float) -> list[Idleness]:
    """Observe processes, excluding their children, for the given time."""
    processes = [psutil.Process(pid) for pid in pids]
    before = [(sum(process.cpu_times()[:2]), wakeups(process.pid)) for process in processes]
    began = time.monotonic()
    time.sleep(seconds)
    took = time.monotonic() - began
    return [
        Idleness(
            cpu_percent=100 * (sum(process.cpu_times()[:2]) - cpu_seconds) / took,
            wakeups_per_second=(wakeups(process.pid) - woken) / took,
            rss_mib=process.memory_info().rss / MIB,
        )
        for process, (cpu_seconds, woken) in zip(processes, before, strict=True)
    ]


def machine_busy_seconds() -> float:
    """Return the whole machine's CPU time since boot, excluding idle and I/O wait."""
    times = psutil.cpu_times()
    return float(times.user + times.nice + times.system + times.irq + times.softirq)


def own_seconds() -> float:
    """Return the CPU time of this process and of its children that have exited."""
    who = (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)
    return sum(found.ru_utime + found.ru_stime for found in map(resource.getrusage, who))


def _cpu_clock_seconds(pid: int) -> float:
    """Read the clock of clock_getcpuclockid(3): all threads, and finer than the 10 ms of /proc."""
    try:
        return time.clock_gettime(~pid << 3 | 2)
    except OSError:  # a child that has just ended
        return 0.0


def proc_number(path: Path, name: str) -> int:
    """The number after `name` in a file such as /proc/PID/status."""
    for line in path.read_text().splitlines():
        if line.startswith(name):
            return int(line.split()[1])
    raise ValueError(f"no {name} in {path}")


def _allocated_bytes(directory: Path) -> int:
    total = 0
    for folder, _, names in os.walk(directory):
        for name in names:
            total += Path(folder, name).lstat().st_blocks * BLOCK_BYTES
    return total
