"""The page `/debug/vars`, with etcd's names, so that scripts that read the log's state there work.

Of Go's memory statistics it has only those with a meaning in Python.
"""

import gc
import sys
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from resource import RLIMIT_NOFILE, getpagesize, getrlimit


async def debug_vars(
    log_status: Callable[[], Awaitable[Mapping[str, object]]],
) -> Mapping[str, object]:
    """The variables, by name."""
    return {
        "cmdline": sys.argv,
        "file_descriptor_limit": getrlimit(RLIMIT_NOFILE)[0],
        "memstats": {
            "Sys": _resident_bytes(),
            "NumGC": sum(generation["collections"] for generation in gc.get_stats()),
        },
        "raft.status": await log_status(),
    }


def _resident_bytes() -> int:
    return int(Path("/proc/self/statm").read_bytes().split()[1]) * getpagesize()
