"""Starts, waits for and stops the process of a throw-away server. Blocks the calling thread."""

import os
import secrets
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from kvshim.base.advice import ERROR_PREFIX, STEP_PREFIX, last_error, printed
from kvshim.base.child_process import python_command, with_own_pythonpath
from kvshim.base.errors import KvshimError
from kvshim.testing import environment

SILENT_SECONDS_MAX: Final = 30.0
"""How long a starting server may make no progress. It reports progress while it reads much data."""

STOP_SECONDS_MAX: Final = 15.0
"""The server exits by itself after 10 seconds."""

_POLL_SECONDS: Final = 0.05
_TAIL_LINES: Final = 20
"""Prefix of the message with which a server reports why it exits."""


class ServerError(KvshimError):
    """The server did not start, or exited unexpectedly. The message says why."""


def start(flags: Sequence[str], directory: Path) -> subprocess.Popen[bytes]:
    """Start a server that ends with this process. Returns once it is ready.

    The server logs to `directory`, and removes it if this process is killed. Raises `ServerError`.
    """
    program = [*python_command("kvshim.cli.child_server"), str(os.getpid())]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        address = _bind(listener, directory)
        with log_of(directory).open("ab") as log:
            process = subprocess.Popen(
                [*program, str(directory), *flags],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=with_own_pythonpath(environment.for_server(address)),
                start_new_session=True,  # Ctrl-C is for the tests, which may still use it
            )
        try:
            _wait_until_ready(process, listener, directory)
        except BaseException:
            stop(process)
            raise
    return process


def stop(process: subprocess.Popen[bytes]) -> None:
    """Stop the server and wait for it to exit."""
    process.send_signal(signal.SIGTERM)
    try:
        process.wait(STOP_SECONDS_MAX)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def log_of(directory: Path) -> Path:
    """The log file of the servers in a directory."""
    return directory / "server.log"


def exit_reason(directory: Path) -> str:
    """Why a server exited: its own message, or the end of its log."""
    lines = log_of(directory).read_text(errors="replace").splitlines()
    if lines and lines[-1].startswith((ERROR_PREFIX, STEP_PREFIX)):
        finding, steps = last_error(lines)
        return "\n".join([finding, *printed(steps)])
    return "\n".join(["the end of its log:", *lines[-_TAIL_LINES:]])


def _bind(listener: socket.socket, directory: Path) -> str:
    """Bind the socket for readiness reports. Returns its address in systemd's notation."""
    if sys.platform == "linux":  # an abstract address has no path, which could be too long
        name = f"kvshim-{secrets.token_hex(8)}"
        listener.bind(f"\0{name}")
        return f"@{name}"
    path = str(directory / "ready")
    listener.bind(path)
    return path


def _wait_until_ready(
    process: subprocess.Popen[bytes], listener: socket.socket, directory: Path
) -> None:
    listener.settimeout(_POLL_SECONDS)
    before, progress_at = b"", time.monotonic()
    while time.monotonic() < progress_at + SILENT_SECONDS_MAX:
        if process.poll() is not None:
            raise ServerError(f"the server did not start: {exit_reason(directory)}")
        try:
            state = listener.recv(4096)
        except TimeoutError:
            continue
        if state.startswith(b"READY=1"):
            return
        if state != before:
            before, progress_at = state, time.monotonic()
    raise ServerError(
        f"the server made no progress for {SILENT_SECONDS_MAX:.0f} s: {exit_reason(directory)}"
    )
