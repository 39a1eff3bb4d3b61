"""Starts child processes that never have a copy of the node's descriptors. Any thread.

A new process closes what it has inherited before it runs its program. If a file is open on a share
that hangs, so does that `close`. The parent then waits, and the child keeps the node's ports and
the lock of its data directory. So the thread `spawner` starts all children. It has its own, empty
table of descriptors.
"""

import ctypes
import errno
import gc
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from queue import SimpleQueue
from typing import IO, Final, cast

from kvshim.base.child_process import with_own_pythonpath
from kvshim.base.threads import start_thread

type Process = subprocess.Popen[bytes]

_CLONE_FILES: Final = 0x400
_CLOSE_RANGE_UNSHARE: Final = 2
_STREAMS: Final = 3


class _Spawner:
    """The thread may neither log nor wake an event loop: it does not have their descriptors."""

    def __init__(self) -> None:
        self._sending, self._receiving = socket.socketpair()
        self._lock = threading.Lock()
        self._jobs: SimpleQueue[Callable[[], object]] = SimpleQueue()
        self._results: SimpleQueue[object] = SimpleQueue()
        start_thread(self._run, "spawner")
        self._ask(self._drop_descriptors)

    def start(self, command: Sequence[str], streams: Sequence[int]) -> Process:
        with self._lock:
            socket.send_fds(self._sending, [b"."], streams)
            return self._ask(partial(self._start, command))

    def _ask[T](self, job: Callable[[], T]) -> T:
        """A collection on the thread would close the files of garbage in the wrong table."""
        collects = gc.isenabled()
        gc.disable()
        try:
            self._jobs.put(job)
            result = self._results.get()
        finally:
            if collects:
                gc.enable()
        if isinstance(result, Exception):
            raise result
        return cast(T, result)

    # -- on the thread

    def _run(self) -> None:
        # Children inherit this, so a signal to the whole group lets the node send its last backup.
        signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGTERM, signal.SIGINT))
        while True:
            try:
                self._results.put(self._jobs.get()())
            except Exception as error:
                self._results.put(error)

    def _drop_descriptors(self) -> None:
        """Containers forbid `unshare`, and Linux before 5.9 lacks `close_range`."""
        libc, kept = ctypes.CDLL(None), self._receiving.fileno()
        close_range = getattr(libc, "close_range", None)
        if close_range is None or close_range(kept + 1, -1, _CLOSE_RANGE_UNSHARE) != 0:
            if libc.unshare(_CLONE_FILES) != 0:
                return
            os.closerange(kept + 1, min(os.sysconf("SC_OPEN_MAX"), 1 << 16))
        os.closerange(0, kept)

    def _start(self, command: Sequence[str]) -> Process:
        streams = socket.recv_fds(self._receiving, 1, _STREAMS)[1]
        try:
            if len(streams) < _STREAMS:
                raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
            return _start_here(command, streams)
        finally:
            for stream in streams:
                os.close(stream)


_spawner: _Spawner | None = None


def start_spawner() -> None:
    """Call this before any file is open on a share. Raises `OSError`. Main thread."""
    global _spawner  # noqa: PLW0603
    if sys.platform == "linux" and _spawner is None:
        _spawner = _Spawner()


def spawn(command: Sequence[str]) -> Process:
    """Start a process that can import kvshim, with three pipes. Raises `OSError`."""
    start = _start_here if _spawner is None else _spawner.start
    with ExitStack() as childs_ends, ExitStack() as own_ends:
        childs_stdin, stdin = _pipe(childs_ends, own_ends)
        stdout, childs_stdout = _pipe(own_ends, childs_ends)
        stderr, childs_stderr = _pipe(own_ends, childs_ends)
        streams = [end.fileno() for end in (childs_stdin, childs_stdout, childs_stderr)]
        process = start(command, streams)
        process.stdin, process.stdout, process.stderr = stdin, stdout, stderr
        own_ends.pop_all()
    return process


def _pipe(reader: ExitStack, writer: ExitStack) -> tuple[IO[bytes], IO[bytes]]:
    reading, writing = os.pipe()
    return (
        reader.enter_context(os.fdopen(reading, "rb")),
        writer.enter_context(os.fdopen(writing, "wb")),
    )


def _start_here(command: Sequence[str], streams: Sequence[int]) -> Process:
    stdin, stdout, stderr = streams
    environment = with_own_pythonpath(os.environ)
    return subprocess.Popen(command, stdin=stdin, stdout=stdout, stderr=stderr, env=environment)
