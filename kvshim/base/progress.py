"""How a library reports the progress of long work to a command."""

from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, nullcontext

Progress = Callable[[str], AbstractContextManager[Callable[[float, float], None]]]
"""Opens a progress bar with this title. The bar is called with the amount done, and the total."""


def no_progress(_title: str) -> AbstractContextManager[Callable[[float, float], None]]:
    """The `Progress` that shows nothing."""
    return nullcontext(lambda _done, _total: None)


class SuccessiveBars(ExitStack):
    """One bar at a time: each new one, and `close`, completes the one before."""

    def __init__(self, progress: Progress) -> None:
        super().__init__()
        self._progress = progress

    def begin(self, what: str) -> Callable[[float, float], None]:
        self.close()
        return self.enter_context(self._progress(what))
