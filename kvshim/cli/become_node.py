"""Replaces a command that has prepared a data directory by the node that serves it. Main thread.

The node then does not hold the command's libraries, nor a join token in its arguments. The process
keeps its id, its environment and its standard streams.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

from kvshim.base.errors import StartupError, os_errors_as
from kvshim.cli.signal_exit import hold_signals

_NAME_BYTES_MAX: Final = 15
"""Linux truncates the name of a process."""


def become_node(flags: Sequence[str]) -> NoReturn:
    """Run this program again, with a node's flags. Raises `StartupError` if that fails."""
    program = _own_program()
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError):
            stream.flush()
    hold_signals()
    with os_errors_as(StartupError, f"cannot run {program[0]}"):
        os.execv(program[0], [*program, *flags])


def _own_program() -> list[str]:
    """The command that started this process, without the arguments for kvshim."""
    script = os.fsencode(Path(sys.argv[0]).name)
    with suppress(OSError):
        if Path("/proc/self/comm").read_bytes() == script[:_NAME_BYTES_MAX] + b"\n":
            return [sys.argv[0]]  # so that `top` and `pgrep` still show its name
    return [sys.executable, *sys.orig_argv[1 : len(sys.orig_argv) - len(sys.argv) + 1]]
