"""A server's process and its log: the base of every launcher in tests, conformance and bench.

A `Server` has at most one process at a time, and appends the output of all of them to one log. A
start that fails leaves no process behind. Blocking; used from the test's thread.
"""

import os
import signal
import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from kvshim.config.environment import UNENCRYPTED_VARIABLE
from kvshim.config.flag_tables import BY_NAME, env_name
from tests.support.logs import log_tail, require_no_traceback
from tests.support.waiting import Errors, wait_until

START_SECONDS_MAX = 60.0
"""Enough for five processes that load their program at once on two busy cores."""

STOP_SECONDS_MAX = 15.0

_SETTINGS = frozenset(env_name(flag) for flag in BY_NAME.values()) | {UNENCRYPTED_VARIABLE}


class ServerError(Exception):
    """A server did not answer or stop as it should. The message holds the end of its log."""


class StartError(ServerError):
    """A server exited, or did not become ready in time."""


class Server:
    """A process that writes to `log`. Subclasses that are dataclasses make `log` a property."""

    log: Path
    process: subprocess.Popen[bytes] | None = None
    """None before the start, and once a method of this class has seen the process exit."""

    def __init__(self, log: Path) -> None:
        self.log = log

    @property
    def running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    @property
    def pid(self) -> int:
        return self._started().pid

    def spawn(
        self,
        command: Sequence[str | Path],
        environment: Mapping[str, str] | None = None,
        **options: Any,
    ) -> None:
        """Start without waiting. `environment` adds variables; the rest is Popen's."""
        if self.running:
            raise ServerError(self._report("is already running"))
        self.log.parent.mkdir(parents=True, exist_ok=True)
        options.setdefault("env", {**inherited_environment(), **(environment or {})})
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, **options
            )

    def wait_started(
        self,
        is_ready: Callable[[], object],
        seconds: float = START_SECONDS_MAX,
        *,
        ignoring: Errors = OSError,
        every: float = 0.02,
    ) -> None:
        """Wait until `is_ready`. Otherwise kill the process, and raise StartError."""
        problem = ""

        def look() -> object:
            nonlocal problem
            self.require_running()
            try:
                return is_ready()
            except ignoring as error:
                problem = f" ({error})"
                return False

        def late() -> StartError:
            return StartError(self._report(f"is not ready after {seconds:g} s{problem}"))

        try:
            wait_until(look, seconds, late, every=every)
        except BaseException:  # also Ctrl-C and pytest's timeout
            self.kill()
            raise

    def require_running(self) -> None:
        """Raise StartError if the process has exited by itself."""
        if self.process is not None and (code := self.process.poll()) is not None:
            raise StartError(self._report(f"exited with code {code}"))

    def send_signal(self, number: signal.Signals) -> None:
        self._started().send_signal(number)

    def wait_exit(self, seconds: float = STOP_SECONDS_MAX) -> int:
        """Return the exit code. If it takes longer, kill the process and raise ServerError."""
        process = self._started()
        try:
            wait_until(
                lambda: process.poll() is not None,
                seconds,
                lambda: ServerError(self._report(f"has not exited after {seconds:g} s")),
                every=0.005,
            )
        finally:
            self.kill()
        return process.returncode

    def stop_cleanly(
        self, seconds: float, code: int = 0, how: signal.Signals = signal.SIGTERM
    ) -> float:
        """Send a signal, and return the seconds until the exit.

        Fails unless the process exits in time, with this code, and without a traceback in its log.
        """
        if (early := self._started().poll()) is not None:
            self.kill()
            raise ServerError(self._report(f"had already exited with code {early}"))
        began = time.monotonic()
        self.send_signal(how)
        found, took = self.wait_exit(seconds), time.monotonic() - began
        if found != code:
            raise ServerError(self._report(f"exited with code {found} after {how.name}"))
        require_no_traceback(self.log)
        return took

    def terminate(
        self, seconds: float = STOP_SECONDS_MAX, how: signal.Signals = signal.SIGTERM
    ) -> None:
        """End the process, if there is one, without any check: by a signal, then by SIGKILL."""
        if self.process is not None:
            self.send_signal(how)
            with suppress(ServerError):
                self.wait_exit(seconds)

    def kill(self) -> None:
        """Send SIGKILL to the process, if there is one, and wait for its end."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def tail(self) -> str:
        """The end of the log, for messages."""
        return log_tail(self.log)

    def _started(self) -> subprocess.Popen[bytes]:
        if self.process is None:
            raise ServerError(self._report("is not running"))
        return self.process

    def _report(self, what: str) -> str:
        return f"the server {what}; {self.log} ends:\n{self.tail()}"


@contextmanager
def serving(
    command: Sequence[str | Path],
    log: Path,
    is_ready: Callable[[], object] = lambda: True,
    seconds: float = START_SECONDS_MAX,
    **options: Any,
) -> Iterator[Server]:
    """Run a program inside the block, which begins once it is ready. `options` are `spawn`'s."""
    server = Server(log)
    server.spawn(command, **options)
    server.wait_started(is_ready, seconds)
    try:
        yield server
    finally:
        server.terminate()


def inherited_environment() -> dict[str, str]:
    """Our variables without those that steer tests, of which a node would warn."""
    return {
        name: value
        for name, value in os.environ.items()
        if name in _SETTINGS or not name.startswith("KVSHIM_")
    }


def accepts(port: int) -> bool:
    """Whether a port of loopback accepts connections."""
    with suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=2):
        return True
    return False


def http_get(url: str, timeout_seconds: float = 2.0) -> tuple[int, str]:
    """Status and body of a GET. An error status is returned; a failed connection raises OSError."""
    try:
        with urllib.request.urlopen(url, timeout=timeout_seconds) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as failure:
        return failure.code, failure.read().decode()
