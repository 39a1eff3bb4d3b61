"""How a library reports the progress of long work to a command."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext

Progress = Callable[[str], AbstractContextManager[Callable[[float, float], None]]]
"""Opens a progress bar with this title. The bar is called with the amount done, and the total."""


def no_progress(_title: str) -> AbstractContextManager[Callable[[float, float], None]]:
    """The `Progress` that shows nothing."""
    return nullcontext(lambda _done, _total: None)
