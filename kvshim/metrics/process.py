"""The `process_*` and `python_*` metrics of Prometheus' client for Python. Read at each scrape."""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path
from typing import Final

from kvshim.metrics.instruments import Callbacks, Values

_USER_TICKS: Final = 14  # the fields of /proc/self/stat, as numbered in proc(5)
_SYSTEM_TICKS: Final = 15
_START_TICKS: Final = 22
_VIRTUAL_BYTES: Final = 23
_RESIDENT_PAGES: Final = 24

_GC_COUNTERS: Final = {
    "collected": ("python_gc_objects_collected_total", "Objects collected during gc"),
    "uncollectable": (
        "python_gc_objects_uncollectable_total",
        "Uncollectable objects found during GC",
    ),
    "collections": ("python_gc_collections_total", "Number of times this generation was collected"),
}


def register_process(lazy: Callbacks) -> None:
    """Memory, CPU time and start of the process. A system without /proc does not show them."""
    tick, page = os.sysconf("SC_CLK_TCK"), os.sysconf("SC_PAGESIZE")
    lazy.gauge("process_virtual_memory_bytes", "Virtual memory size in bytes.").read_all_from(
        _from_stat(lambda stat: stat[_VIRTUAL_BYTES])
    )
    lazy.gauge("process_resident_memory_bytes", "Resident memory size in bytes.").read_all_from(
        _from_stat(lambda stat: stat[_RESIDENT_PAGES] * page)
    )
    lazy.gauge(
        "process_start_time_seconds", "Start time of the process since unix epoch in seconds."
    ).read_all_from(_from_stat(lambda stat: stat[_START_TICKS] / tick + _boot_time()))
    lazy.counter(
        "process_cpu_seconds_total", "Total user and system CPU time spent in seconds."
    ).read_all_from(_from_stat(lambda stat: (stat[_USER_TICKS] + stat[_SYSTEM_TICKS]) / tick))


def register_python(lazy: Callbacks) -> None:
    """The interpreter's version, and the counters of its garbage collector."""
    version = sys.version.partition(" ")[0]
    major, minor, patchlevel = version.split(".")
    info = (version, "CPython", major, minor, patchlevel)
    labels = ("version", "implementation", "major", "minor", "patchlevel")
    lazy.gauges("python_info", "Python platform information", labels).read_all_from(
        lambda: {info: 1}
    )
    for key, (name, text) in _GC_COUNTERS.items():
        lazy.counters(name, text, ["generation"]).read_all_from(partial(_by_generation, key))


def _by_generation(key: str) -> Values:
    return {(str(generation),): stats[key] for generation, stats in enumerate(gc.get_stats())}


def _from_stat(value: Callable[[dict[int, int]], float]) -> Callable[[], Values]:
    def read() -> Values:
        try:
            # The second field is the program's name, which may contain anything.
            after_name = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
            return {(): value(dict(enumerate(map(int, after_name[1:]), start=4)))}
        except (OSError, ValueError):
            return {}

    return read


@cache
def _boot_time() -> float:
    """Read once: it moves when the clock is set, which would look like a restart."""
    return float(Path("/proc/stat").read_bytes().partition(b"\nbtime ")[2].partition(b"\n")[0])
