"""Gives up the privileges that a backup process inherits from its node. A refusal is ignored."""

import ctypes
import os
import sys
import sysconfig
from contextlib import suppress
from pathlib import Path
from typing import Final

NICE: Final = 10
"""Gives a tenth of a busy process's CPU share.

Nice 19 gives a seventieth, which starves the first full backup; until that is uploaded, nothing can
be restored.
"""

_LOWEST_BEST_EFFORT: Final = 2 << 13 | 7
"""The class below it, idle, would get nothing from a busy disk."""

_IOPRIO_SET: Final = {"x86_64": 251, "aarch64": 30, "riscv64": 30, "arm": 314, "i386": 289}
"""The C library has no function for it. Without the call, Linux goes by the nice value."""

_IOPRIO_WHO_PROCESS: Final = 1
_OOM_SCORE: Final = Path("/proc/self/oom_score_adj")
_OWN_CGROUP: Final = Path("/proc/self/cgroup")
_CGROUPS: Final = Path("/sys/fs/cgroup")


def reset_oom_score() -> None:
    """Let the OOM killer take this process before the node, unless it would take both."""
    with suppress(OSError):
        if int(_OOM_SCORE.read_text()) < 0 and not _is_killed_with_node():
            _OOM_SCORE.write_text("0")


def _is_killed_with_node() -> bool:
    """Does this cgroup, or one above it, have `memory.oom.group`? The kubelet sets it."""
    for line in _read(_OWN_CGROUP).splitlines():
        if line.startswith("0::/"):  # cgroup v2
            own = Path(line.removeprefix("0::/"))
            settings = (_CGROUPS / group / "memory.oom.group" for group in (own, *own.parents))
            return any(_read(setting) == "1" for setting in settings)
    return False


def _read(path: Path) -> str:
    try:
        return os.fsdecode(path.read_bytes()).strip()
    except OSError:
        return ""


def lower_priorities() -> None:
    """Yield the CPU and the disk to the node. Applies to this thread, and those that it starts."""
    with suppress(OSError):
        os.nice(NICE)
    processor = str(sysconfig.get_config_var("MULTIARCH")).partition("-")[0]
    if sys.platform == "linux" and processor in _IOPRIO_SET:
        ctypes.CDLL(None).syscall(
            _IOPRIO_SET[processor], _IOPRIO_WHO_PROCESS, 0, _LOWEST_BEST_EFFORT
        )
