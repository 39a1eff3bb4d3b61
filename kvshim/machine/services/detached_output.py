"""Sends this process's output to a private file, which a thread copies to where it went before.

So no write blocks or fails, whatever the terminal does. Making the terminal non-blocking would do
that too, but the shell shares that setting.
"""

import io
import os
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout, suppress
from pathlib import Path
from typing import Final

from kvshim.base.threads import start_thread

_STDOUT: Final = 1
_STDERR: Final = 2
_POLL_SECONDS: Final = 0.05


class _ForTerminal(io.TextIOWrapper):
    """Keeps colours and progress bars, since the file is copied to a terminal."""

    def isatty(self) -> bool:
        return True


@contextmanager
def detached_output(path: Path) -> Iterator[None]:
    """At its end, it waits until the output is copied, as any write would. Raises `OSError`."""
    with ExitStack() as stack:
        terminals = [
            (stream, redirect)
            for stream, redirect in ((sys.stdout, redirect_stdout), (sys.stderr, redirect_stderr))
            if stream.isatty()
        ]
        if os.path.sameopenfile(_STDOUT, _STDERR):
            stack.enter_context(_through(path, [_STDOUT, _STDERR]))
        else:
            stack.enter_context(_through(path, [_STDOUT]))
            stack.enter_context(_through(path.with_suffix(".err"), [_STDERR]))
        for stream, redirect in terminals:
            file = io.FileIO(stream.fileno(), "w", closefd=False)
            stack.enter_context(
                redirect(_ForTerminal(file, stream.encoding, stream.errors, write_through=True))
            )
        yield


@contextmanager
def _through(path: Path, descriptors: Sequence[int]) -> Iterator[None]:
    path.unlink(missing_ok=True)  # an earlier command may still be copying it
    file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_APPEND, 0o600)
    target, ended = os.dup(descriptors[0]), threading.Event()
    copier = start_thread(lambda: _copy(file, target, ended), "output")
    _point(descriptors, file)
    try:
        yield
    finally:
        _point(descriptors, target)
        ended.set()
        copier.join()
        os.close(file)
        os.close(target)


def _point(descriptors: Sequence[int], file: int) -> None:
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError):
            stream.flush()
    for descriptor in descriptors:
        os.dup2(file, descriptor)


def _copy(file: int, target: int, ended: threading.Event) -> None:
    offset, is_last = 0, False
    with suppress(OSError):  # the terminal is gone, or the pipe is closed
        while not is_last:
            is_last = ended.wait(_POLL_SECONDS)
            while text := os.pread(file, io.DEFAULT_BUFFER_SIZE, offset):
                offset += os.write(target, text)
