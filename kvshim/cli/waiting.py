"""Keeps every command from being silent: a thread says so whenever nothing was shown for a while.

Whatever prints, asks or draws does so inside `showing`. Any thread.
"""

import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Final

from kvshim.base.threads import start_thread

LINE_SECONDS: Final = 2.0

_ERASE: Final = "\x1b[K"


def can_draw() -> bool:
    """Is stderr a terminal on which a line can be replaced?"""
    return sys.stderr.isatty() and os.environ.get("TERM") != "dumb"


@dataclass(slots=True, eq=False)
class _Task:
    title: str
    done: float = 0
    total: float = 0

    def advance(self, done: float, total: float) -> None:
        self.done, self.total = done, total

    def __str__(self) -> str:
        share = f", {min(self.done / self.total, 1):.0%}" if self.total else ""
        return f": {self.title[:1].lower()}{self.title[1:]}{share}"


@dataclass(slots=True)
class _Screen:
    lock: threading.RLock = field(default_factory=threading.RLock)
    tasks: list[_Task] = field(default_factory=list)
    users: int = 0
    """The number of `showing` blocks that run."""
    shown_at: float = 0
    erasure: str = ""
    """Removes our last line from a terminal."""

    def write(self, text: str) -> None:
        if text:
            with suppress(OSError):  # nobody reads stderr any more
                sys.stderr.write(text)
                sys.stderr.flush()

    def break_silence(self, began: float) -> None:
        task = "".join(map(str, self.tasks[-1:]))
        line = f"Still working{task} ({time.monotonic() - began:.0f} s)."
        self.erasure = _ERASE * can_draw()
        self.write(f"{self.erasure}{line}\r" if self.erasure else f"{line}\n")
        self.shown_at = time.monotonic()


_SCREEN: Final = _Screen()


@contextmanager
def showing() -> Iterator[None]:
    """The block has the user's screen, so it is no silence, however long it takes."""
    with _SCREEN.lock:
        _SCREEN.write(_SCREEN.erasure)
        _SCREEN.erasure = ""
        _SCREEN.users += 1
    try:
        yield
    finally:
        with _SCREEN.lock:
            _SCREEN.users -= 1
            _SCREEN.shown_at = time.monotonic()


@contextmanager
def named_task(title: str) -> Iterator[Callable[[float, float], None]]:
    """The `Progress` without bars: the lines name the newest task, and its share."""
    _SCREEN.tasks.append(task := _Task(title))
    try:
        yield task.advance
    finally:
        _SCREEN.tasks.remove(task)


@contextmanager
def never_silent() -> Iterator[None]:
    """Write a line to stderr after each `LINE_SECONDS` of silence in the block. Main thread."""
    ended = threading.Event()
    began = _SCREEN.shown_at = time.monotonic()

    def watch() -> None:
        while not ended.wait(LINE_SECONDS / 8):
            with _SCREEN.lock:
                is_silent = time.monotonic() - _SCREEN.shown_at >= LINE_SECONDS
                if is_silent and not _SCREEN.users and not ended.is_set():
                    _SCREEN.break_silence(began)

    # The thread inherits the mask, so it takes no signal that the main thread holds back.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    with suppress(OSError):  # the work matters more than its progress
        start_thread(watch, "progress")
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    try:
        yield
    finally:
        with showing():
            ended.set()
