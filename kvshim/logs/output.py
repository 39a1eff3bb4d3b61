"""Writes log lines on a thread of their own, so that an output that blocks never stops the node.

Lines wait in a bounded queue. When it is full the oldest are dropped and counted: the newest
explain why a node exited. Any thread may write.
"""

import os
import select
import signal
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, Protocol

QUEUE_BYTES_MAX: Final = 1 << 20

FAST_SECONDS: Final = 0.001
WAIT_SECONDS_MAX: Final = 0.02
"""While an output takes writes within `FAST_SECONDS`, the caller waits for its line, at most this
long. A crash then loses no line, and a request is logged before it is answered."""


class LogSink(Protocol):
    """A stream or a file."""

    def write(self, lines: Sequence[bytes]) -> None:
        """Write whole lines. May block; raises `OSError`."""


class Descriptor:
    """An open file or a standard stream.

    Python's buffered streams would abort the process if it ended while a thread is blocked in one.
    """

    def __init__(self, fd: int) -> None:
        self._fd = fd

    def write(self, lines: Sequence[bytes]) -> None:
        data = b"".join(lines)
        while data:
            try:
                data = data[os.write(self._fd, data) :]
            except BlockingIOError:  # another process has made the shared stream non-blocking
                self.is_writable(None)

    def is_writable(self, seconds: float | None) -> bool:
        """Wait at most `seconds` until a short write would not block."""
        poll = select.poll()
        poll.register(self._fd, select.POLLOUT)
        return bool(poll.poll(None if seconds is None else max(0.0, seconds) * 1000))


class QueuedOutput:
    """One output of the log. `report` makes the line that says how many lines were dropped."""

    def __init__(self, destination: LogSink, report: Callable[[int], bytes]) -> None:
        self._destination = destination
        self._report = report
        self._changed = threading.Condition()  # reentrant: a finalizer may log at any point
        self._lines: deque[bytes] = deque()
        self._bytes = 0
        self._is_idle = True
        self._is_fast = True
        self._reported = 0
        self.dropped = 0
        """Lines that did not fit into the queue, or that the destination refused."""
        # The thread inherits the mask. Signals are for the main thread, or the thread `signals`.
        before = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGTERM, signal.SIGINT))
        try:
            threading.Thread(target=self._run, name="log", daemon=True).start()
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, before)

    def write(self, line: bytes) -> None:
        """Queue a line."""
        with self._changed:
            waits = self._is_idle and self._is_fast
            self._is_idle = False
            self._lines.append(line)
            self._bytes += len(line)
            while self._bytes > QUEUE_BYTES_MAX and len(self._lines) > 1:
                self._pop()
                self.dropped += 1
            self._changed.notify_all()
        if waits:
            self.drain(WAIT_SECONDS_MAX)

    def drain(self, seconds: float) -> bool:
        """Wait at most `seconds` until all lines are written; returns whether they are."""
        with self._changed:
            return self._changed.wait_for(lambda: self._is_idle, seconds)

    def _run(self) -> None:
        while True:
            lines, dropped = self._take()
            report = [self._report(dropped - self._reported)] if dropped > self._reported else []
            began = time.monotonic()
            try:
                self._destination.write([*report, *lines])
                self._reported = dropped
            except OSError:
                with self._changed:
                    self.dropped += len(lines)
            self._is_fast = time.monotonic() - began < FAST_SECONDS

    def _take(self) -> tuple[list[bytes], int]:
        """Wait for lines. Returns as many as a pipe takes atomically, and the count of dropped."""
        with self._changed:
            while not self._lines:
                self._is_idle = True
                self._changed.notify_all()
                self._changed.wait()
            lines = [self._pop()]
            bytes_left = select.PIPE_BUF - len(lines[0])
            while self._lines and (bytes_left := bytes_left - len(self._lines[0])) >= 0:
                lines.append(self._pop())
            return lines, self.dropped

    def _pop(self) -> bytes:
        line = self._lines.popleft()
        self._bytes -= len(line)
        return line
