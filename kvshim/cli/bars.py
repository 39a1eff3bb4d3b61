"""Draws progress bars on stderr, which is a terminal. Commands get them from `cli.progress`."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

from rich.console import Console
from rich.progress import (
    BarColumn,
    Progress,
    ProgressColumn,
    TaskProgressColumn,
    TextColumn,
    TimeRemainingColumn,
)

from kvshim.cli.waiting import showing

Advance = Callable[[float, float], None]
"""Called with the amount done, and the total."""


@contextmanager
def lasting_bar(what: str) -> Iterator[Advance]:
    """A bar that ends at 100 %, and stays."""
    with showing(), Progress(*_columns(), console=Console(stderr=True)) as progress:
        task = progress.add_task(what, total=None)
        yield lambda done, total: progress.update(task, completed=done, total=total)
        progress.update(task, completed=1, total=1)  # totals may be estimates


class PassingBars:
    """Bars that may be nested, and that vanish at their end, so that quick commands show none."""

    def __init__(self) -> None:
        self._progress = Progress(*_columns(), console=Console(stderr=True), transient=True)
        self._drawn = ExitStack()

    @contextmanager
    def __call__(self, what: str) -> Iterator[Advance]:
        progress = self._progress
        if not progress.live.is_started:
            self._drawn.enter_context(showing())
            self._drawn.enter_context(progress)
        task = progress.add_task(what, total=None)
        try:
            yield lambda done, total: progress.update(task, completed=done, total=total)
        finally:
            progress.remove_task(task)
            if not progress.task_ids:
                self.close()

    def close(self) -> None:
        """Remove all bars, also those of an iterator that was left unfinished."""
        self._drawn.close()


def _columns() -> tuple[ProgressColumn, ...]:
    title = TextColumn("{task.description}")
    return title, BarColumn(), TaskProgressColumn(), TimeRemainingColumn()
