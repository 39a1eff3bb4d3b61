"""A value from files that may change or hang, for callers that cannot await. Any thread.

A TLS handshake must present a certificate that was renewed a moment ago, and must not hang with its
file. So each use reads on another thread, and gets the previous value unless the answer comes at
once. Nothing runs while the value is not used.
"""

import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from raft.hung_work import Abandon, HungWork

WAIT_SECONDS_MAX: Final = 0.3
"""Well below an election timeout. Nobody waits for files that are known to hang."""

WAITING_SHARE: Final = 0.01
"""Callers wait for this share of the time, and can save up for three of the longest waits."""

UNAWAITED_SECONDS: Final = 1.0
"""Reads that nobody waits for begin at most this often."""

HUNG_SECONDS: Final = 3.0


class _Read[T]:
    def __init__(self, read: Callable[[T], T], previous: T, abandon: Abandon) -> None:
        self._read = read
        self.value = previous
        self.abandon = abandon
        self.error: Exception | None = None
        self.began = time.monotonic()
        self.thread = threading.Thread(target=self._run, name="reread", daemon=True)

    def _run(self) -> None:
        try:
            self.value = self._read(self.value)
        except Exception as error:
            self.error = error


class Reread[T]:
    """`read` makes the next value from the previous one. It may end late, so it changes nothing."""

    _last_overdue: tuple[threading.Thread, float] | None = None
    """Files tend to hang together, and the waits for them must not add up."""

    def __init__(self, paths: Sequence[Path], value: T, read: Callable[[T], T]) -> None:
        self._hung = HungWork(paths)
        self._value = value
        self._read = read
        self._lock = threading.Lock()
        self._running: _Read[T] | None = None
        self._abandoned: threading.Thread | None = None
        self._tried_at = self._waits_from = float("-inf")

    @property
    def hangs(self) -> bool:
        """Is the last read that was given up still unanswered, and each later one too?"""
        thread = self._abandoned
        return thread is not None and thread.is_alive()

    def get(self) -> T:
        """The newest value. Raises what `read` has raised."""
        with self._lock:
            self._collect()
            now = time.monotonic()
            waits = not self.hangs and now >= self._waits_from and not self._is_other_overdue(now)
            if self._running is None and (waits or now >= self._tried_at + UNAWAITED_SECONDS):
                self._tried_at, self._running = now, self._start()
                if waits and self._running is not None:
                    self._wait(self._running)
                    self._collect()
            return self._value

    def _start(self) -> _Read[T] | None:
        def read(previous: T) -> T:
            with suppress(OSError):
                self._hung.follow_links()
            return self._read(previous)

        if (abandon := self._hung.admit()) is None:
            return None
        running = _Read(read, self._value, abandon)
        try:
            running.thread.start()
        except RuntimeError:  # no thread is left; a later use tries again
            return None
        return running

    def _wait(self, running: _Read[T]) -> None:
        running.thread.join(WAIT_SECONDS_MAX)
        now = time.monotonic()
        if running.thread.is_alive():
            Reread._last_overdue = running.thread, now
        waited = min(now - running.began, WAIT_SECONDS_MAX)
        saved_since = max(self._waits_from, now - 3 * WAIT_SECONDS_MAX / WAITING_SHARE)
        self._waits_from = saved_since + waited / WAITING_SHARE

    def _is_other_overdue(self, now: float) -> bool:
        if Reread._last_overdue is None:
            return False
        thread, since = Reread._last_overdue
        return now < since + HUNG_SECONDS and thread.is_alive()

    def _collect(self) -> None:
        if (running := self._running) is None:
            return
        if not running.thread.is_alive():
            self._running, self._value, self._abandoned = None, running.value, None
            if running.error is not None:
                raise running.error
        elif time.monotonic() > running.began + HUNG_SECONDS:
            running.abandon(running.thread.is_alive)
            self._running, self._abandoned = None, running.thread
