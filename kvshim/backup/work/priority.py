"""Gives up the privileges that a backup process inherits from its node. A refusal is ignored."""

from __future__ import annotations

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


def reset_oom_score() -> None:
    """Let the OOM killer take this process before the node."""
    with suppress(OSError):
        if int(_OOM_SCORE.read_text()) < 0:
            _OOM_SCORE.write_text("0")


def lower_priorities() -> None:
    """Yield the CPU and the disk to the node. Applies to this thread, and those that it starts."""
    with suppress(OSError):
        os.nice(NICE)
    processor = str(sysconfig.get_config_var("MULTIARCH")).partition("-")[0]
    if sys.platform == "linux" and processor in _IOPRIO_SET:
        ctypes.CDLL(None).syscall(
            _IOPRIO_SET[processor], _IOPRIO_WHO_PROCESS, 0, _LOWEST_BEST_EFFORT
        )
