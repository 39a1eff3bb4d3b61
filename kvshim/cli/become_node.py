"""Replaces a command that has prepared a data directory by the node that serves it. Main thread.

The node then does not hold the command's libraries, nor a join token in its arguments. The process
keeps its id, its environment and its standard streams.
"""

import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import NoReturn

from kvshim.base.child_process import own_program
from kvshim.base.errors import StartupError, os_errors_as
from kvshim.cli.signal_exit import hold_signals
from kvshim.cli.waiting import showing


def become_node(flags: Sequence[str]) -> NoReturn:
    """Run this program again, with a node's flags. Raises `StartupError` if that fails."""
    program = own_program()
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError):
            stream.flush()
    hold_signals()
    with showing(), os_errors_as(StartupError, f"cannot run {program[0]}"):
        os.execv(program[0], [*program, *flags])
