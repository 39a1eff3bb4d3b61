"""The progress of long commands: a bar on a terminal, nothing elsewhere."""

import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext

from rich.console import Console
from rich.progress import (
    BarColumn,
    Progress,
    ProgressColumn,
    TaskProgressColumn,
    TextColumn,
    TimeRemainingColumn,
)

from kvshim.base.progress import Progress as Bars
from kvshim.base.progress import no_progress

Advance = Callable[[float, float], None]
"""Called with the amount done, and the total."""


@contextmanager
def progress_bar(what: str) -> Iterator[Advance]:
    """Show a bar on stderr until the end of the block."""
    console = Console(stderr=True)
    with Progress(*_columns(), console=console, disable=not console.is_terminal) as progress:
        task = progress.add_task(what, total=None)
        yield lambda done, total: progress.update(task, completed=done, total=total)
        progress.update(task, completed=1, total=1)  # totals may be estimates


class PassingBars:
    """Bars that may be nested, and that vanish at their end, so that quick commands show none."""

    def __init__(self) -> None:
        self._progress = Progress(*_columns(), console=Console(stderr=True), transient=True)

    @contextmanager
    def __call__(self, what: str) -> Iterator[Advance]:
        progress = self._progress
        progress.start()
        task = progress.add_task(what, total=None)
        try:
            yield lambda done, total: progress.update(task, completed=done, total=total)
        finally:
            progress.remove_task(task)
            if not progress.task_ids:
                progress.stop()

    def close(self) -> None:
        """Remove all bars, also those of an iterator that was left unfinished."""
        self._progress.stop()


def passing_bars() -> AbstractContextManager[Bars]:
    """`PassingBars` on a terminal."""
    return closing(PassingBars()) if sys.stderr.isatty() else nullcontext(no_progress)


def _columns() -> tuple[ProgressColumn, ...]:
    title = TextColumn("{task.description}")
    return title, BarColumn(), TaskProgressColumn(), TimeRemainingColumn()
