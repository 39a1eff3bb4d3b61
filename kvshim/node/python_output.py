"""Sends what Python and libraries would print on stderr to the node's log.

That is the `logging` module, which asyncio uses, warnings, errors that nobody can catch (in
finalizers, for example), and plain writes to `sys.stderr`. On stderr they would break the lines of
JSON, and block if nobody reads. The exceptions of threads and of the event loop are handled in
`node.run`.
"""

import io
import logging
import sys
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr
from typing import TYPE_CHECKING

from kvshim.logs import LogEvent, Logger

if TYPE_CHECKING:
    from sys import UnraisableHookArgs


@contextmanager
def python_output_logged(logger: Logger) -> Iterator[None]:
    """Log all of it inside the block. Main thread."""
    hook = sys.unraisablehook

    def log_unraisable(dropped: UnraisableHookArgs) -> None:
        if issubclass(dropped.exc_type, SystemExit):  # a signal, which ends the program
            hook(dropped)
            return
        where = f"{dropped.err_msg or 'Exception ignored in'} {dropped.object!r}"
        logger.error(LogEvent.FAULT, where=where, exc_info=dropped.exc_value)

    # A call may end before its task takes a step. The transport then closes the outermost
    # coroutine, and cannot reach those that it wraps. mypy finds an `await` that is really missing.
    warnings.filterwarnings("ignore", "coroutine .* was never awaited", RuntimeWarning)
    with ExitStack() as undo:
        handler = _Records(logger)
        logging.root.addHandler(handler)
        undo.callback(logging.root.removeHandler, handler)
        logging.captureWarnings(capture=True)
        undo.callback(logging.captureWarnings, capture=False)
        sys.unraisablehook = log_unraisable
        undo.callback(setattr, sys, "unraisablehook", hook)
        undo.enter_context(redirect_stderr(_Stderr(logger)))
        yield


class _Records(logging.Handler):
    """Passes on warnings and errors. The debug lines of libraries may hold passwords and tokens."""

    def __init__(self, logger: Logger) -> None:
        super().__init__(logging.WARNING)
        self._logger = logger

    def emit(self, record: logging.LogRecord) -> None:
        text = record.getMessage().strip()
        self._logger.warn(
            LogEvent.LIBRARY_MESSAGE, source=record.name, text=text, exc_info=record.exc_info
        )


class _Stderr(io.StringIO):
    """Logs each line that is written."""

    def __init__(self, logger: Logger) -> None:
        super().__init__()
        self._logger = logger
        self._unfinished = ""

    def write(self, text: str) -> int:
        *lines, self._unfinished = (self._unfinished + text).split("\n")
        for line in filter(None, lines):
            self._logger.warn(LogEvent.LIBRARY_MESSAGE, source="stderr", text=line)
        return len(text)
