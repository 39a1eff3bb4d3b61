"""Logs errors that Python drops: those of finalizers, of garbage collection, of closed generators.

Nobody can catch them. By default Python prints a traceback and goes on.
"""

from __future__ import annotations

import sys
import warnings
from typing import TYPE_CHECKING

from kvshim.logs import LogEvent, Logger

if TYPE_CHECKING:
    from sys import UnraisableHookArgs


def log_dropped_errors(logger: Logger) -> None:
    """Log them from now on. What ends the program is left to the hook that is there already."""
    before = sys.unraisablehook

    def log(dropped: UnraisableHookArgs) -> None:
        if issubclass(dropped.exc_type, SystemExit):
            before(dropped)
            return
        where = f"{dropped.err_msg or 'Exception ignored in'} {dropped.object!r}"
        logger.error(LogEvent.FAULT, where=where, exc_info=dropped.exc_value)

    sys.unraisablehook = log


def ignore_unstarted_coroutines() -> None:
    """Keep Python from warning about calls that ended before their task took a step.

    The transport closes the outermost coroutine of such a call, and cannot reach those that it
    wraps. The type checker finds an `await` that is really missing.
    """
    warnings.filterwarnings("ignore", "coroutine .* was never awaited", RuntimeWarning)
