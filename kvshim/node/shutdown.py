"""Stopping the process in time, on a signal or after a fatal error.

Python runs signal handlers on the main thread, which a bug may block. So the thread `signals` waits
for signals itself, tells the event loop, and terminates the process if the loop does not stop in
time. For the data this is a crash: no acknowledged write is lost.
"""

import os
import signal
import threading
import time
from collections.abc import Callable
from typing import Final, NoReturn

from kvshim.base.advice import ERROR_PREFIX
from kvshim.logs import LogEvent, NodeLog

STOP_SECONDS_MAX: Final = 10.0
"""More than the limits of a shutdown's steps together: resigning, draining and the last backup.
A pair's renewal gets its own time."""

_NOTIFY_SECONDS: Final = 20.0
"""More than `notifications.not_serving.SEND_SECONDS_MAX`."""

_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)


def unexpected_stop(error: BaseException) -> str:
    """The message for an error that has none of its own for the operator."""
    return f"the node stopped after an unexpected error: {error!r}"


class Shutdown:
    """Calls `stop`, on its own thread, when the node has to end."""

    def __init__(self, log: NodeLog) -> None:
        self._stop: Callable[[], None]
        self._begun = False
        self._extra_seconds = 0.0
        self._log = log
        self._thread = threading.Thread(target=self._run, name="signals", daemon=True)

    def start(self, stop: Callable[[], None]) -> None:
        """Block the signals on this thread, and on those that it starts; call `stop` on one.

        Called again when the node continues with another log; the new `stop` then replaces the old
        one. Main thread.
        """
        self._stop = stop
        if self._thread.ident is not None:
            if self._begun:  # a signal came between the two runs
                stop()
            return
        signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
        self._thread.start()
        for number in _SIGNALS:  # an older thread may get the signal
            signal.signal(number, lambda _number, _frame: self.begin())

    def begin(self) -> None:
        """Stop the node, as a signal does. Any thread."""
        if self._thread.is_alive():
            assert self._thread.ident is not None
            signal.pthread_kill(self._thread.ident, signal.SIGTERM)

    def allow_notification(self) -> None:
        """The node has stopped in time; let the process send its error before it exits."""
        self.allow(_NOTIFY_SECONDS)

    def allow(self, seconds: float) -> None:
        """Give the process this much longer to exit."""
        self._extra_seconds += seconds

    def abort(self, error: Exception) -> NoReturn:
        """Exit at once after the event loop has failed: an orderly stop needs it. Any thread."""
        try:
            self._log.logger.error(LogEvent.FAULT, where="the event loop", exc_info=error)
        finally:
            self.exit_now(unexpected_stop(error))

    def _run(self) -> None:
        signal.sigwait(_SIGNALS)
        self._begun = True
        self._stop()
        waited = 0.0
        while (limit := STOP_SECONDS_MAX + self._extra_seconds) > waited:
            time.sleep(limit - waited)
            waited = limit
        self._log.logger.error(LogEvent.STOP_FORCED, after_seconds=waited)
        self.exit_now(LogEvent.STOP_FORCED)

    def replace_process(self, execute: Callable[[], None]) -> None:
        """Write the queued lines, and call `execute`, unless the node was told to stop."""
        self._log.finish()
        if not self._begun:
            execute()

    def exit_now(self, reason: str) -> NoReturn:
        """Print the reason, and exit without closing any file. Any thread."""
        try:
            self._log.say_last(f"{ERROR_PREFIX}{reason}")
            self._log.finish()
        finally:
            os._exit(1)
