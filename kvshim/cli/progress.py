"""The progress of long work: bars on a terminal. Elsewhere, the lines of `cli.waiting` name it."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext

from kvshim.base.progress import Progress
from kvshim.cli.waiting import can_draw, named_task


def progress_bar(what: str) -> AbstractContextManager[Callable[[float, float], None]]:
    """The `Progress` whose bars stay on the screen."""
    if not can_draw():
        return named_task(what)
    from kvshim.cli.bars import lasting_bar  # rich is slow to import

    return lasting_bar(what)


def passing_bars() -> AbstractContextManager[Progress]:
    """Gives the `Progress` whose bars may be nested, and vanish at their end."""
    if not can_draw():
        return nullcontext(named_task)
    from kvshim.cli.bars import PassingBars

    return closing(PassingBars())


@contextmanager
def working(title: str) -> Iterator[Progress]:
    """`passing_bars`, with one for the whole block, which must not print on stdout."""
    with passing_bars() as progress, progress(title):
        yield progress
