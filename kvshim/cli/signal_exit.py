"""Exit on Ctrl-C or SIGTERM for programs that have no signal handlers of their own.

The handler raises `SystemExit`, so that running code cleans up. Python drops every exception in
some callbacks, such as the one that releases importlib's module locks. There the process exits
immediately, without cleanup.
"""

import os
import signal
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, NoReturn

if TYPE_CHECKING:
    from sys import UnraisableHookArgs

_STOPPING = (signal.SIGINT, signal.SIGTERM)


def exit_on_signals(code: int) -> None:
    """Make both signals end the program with this exit code. Main thread."""

    def handle(_number: int, _frame: object) -> NoReturn:
        sys.exit(code)

    for number in _STOPPING:
        signal.signal(number, handle)
    keep_system_exit()
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOPPING)


def hold_signals() -> None:
    """Keep both signals pending, also across an exec, until `exit_on_signals`. Main thread."""
    signal.pthread_sigmask(signal.SIG_BLOCK, _STOPPING)


def exit_on_hangup(code: int) -> None:
    """The same for SIGHUP and SIGQUIT, unless they are ignored, as under nohup. Main thread."""
    for number in (signal.SIGHUP, signal.SIGQUIT):
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, lambda _number, _frame: sys.exit(code))


def keep_system_exit() -> None:
    """End the process where Python would drop a `SystemExit`."""
    sys.unraisablehook = _exit_if_dropped


def exit_now(code: int) -> NoReturn:
    """Flush the standard streams and end at once, without the interpreter's cleanup."""
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError, ValueError, RuntimeError):  # the interrupted code may hold the lock
            stream.flush()
    os._exit(code)


def _exit_if_dropped(dropped: UnraisableHookArgs) -> None:
    if not issubclass(dropped.exc_type, SystemExit):
        sys.__unraisablehook__(dropped)
        return
    code = getattr(dropped.exc_value, "code", None)
    exit_now(code if isinstance(code, int) else 0)
