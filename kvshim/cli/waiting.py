"""Keeps a command from being silent while it works: bars on a terminal, and lines elsewhere."""

import os
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from typing import Final

from kvshim.base.progress import Progress
from kvshim.base.threads import start_thread
from kvshim.cli.output import say

LINE_SECONDS: Final = 2.0


@contextmanager
def working(title: str) -> Iterator[Progress]:
    """Shows on stderr that the block runs, and gives the `Progress` for its parts.

    The block must not print on stdout.
    """
    with ExitStack() as stack:
        progress: Progress
        if sys.stderr.isatty() and os.environ.get("TERM") != "dumb":
            from kvshim.cli.progress import PassingBars  # rich is slow to import

            progress = stack.enter_context(closing(PassingBars()))
        else:
            progress = stack.enter_context(closing(_Lines()))
        with progress(title):
            yield progress


@dataclass(slots=True, eq=False)
class _Task:
    title: str
    done: float = 0
    total: float = 0

    def advance(self, done: float, total: float) -> None:
        self.done, self.total = done, total

    def __str__(self) -> str:
        share = f", {min(self.done / self.total, 1):.0%}" if self.total else ""
        task = self.title[:1].lower() + self.title[1:]
        return f"Still working: {task}{share}."


class _Lines:
    """A thread names the newest task at intervals, so that a quick command prints nothing."""

    def __init__(self) -> None:
        self._tasks: list[_Task] = []
        self._ended = threading.Event()
        self._thread: threading.Thread | None = None
        with suppress(OSError):  # the work matters more than its progress
            self._thread = start_thread(self._report, "progress")

    @contextmanager
    def __call__(self, title: str) -> Iterator[Callable[[float, float], None]]:
        self._tasks.append(task := _Task(title))
        try:
            yield task.advance
        finally:
            self._tasks.remove(task)

    def close(self) -> None:
        self._ended.set()
        if self._thread is not None:
            self._thread.join(LINE_SECONDS)

    def _report(self) -> None:
        with suppress(OSError):  # nobody reads stderr any more
            while not self._ended.wait(LINE_SECONDS):
                for task in self._tasks[-1:]:
                    say(str(task), file=sys.stderr, styles={})
