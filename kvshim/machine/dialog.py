"""How a procedure talks to the operator. `kvshim.cli.terminal` implements it."""

from collections.abc import Collection
from contextlib import AbstractContextManager
from enum import Enum, auto
from typing import Final, Protocol

from kvshim.base.progress import Progress

ALMOST_YES: Final = ("y", "yes")
"""For a question that comes after other machines were stopped, or after many answers."""


class Said(Enum):
    """What kind of lines are said."""

    REPORT = auto()
    ASIDE = auto()
    """Not a part of the result, so a terminal prints it on stderr."""
    DATA = auto()
    """Shown unchanged, such as another program's log."""
    SECRET = auto()
    """Only for the operator's eyes, even if the output goes to a file. Needs `can_ask`."""


class Dialog(Protocol):
    @property
    def can_ask(self) -> bool:
        """Is somebody there to answer?"""

    def say(self, *lines: str, kind: Said = Said.REPORT) -> None: ...

    def ask(self, prompt: str, *, is_secret: bool = False) -> str:
        """The answer without surrounding spaces. Raises `KvshimError` if there is none."""

    def confirm(
        self,
        action: str = "continue",
        outcome: str = "nothing was changed",
        *,
        repeats: Collection[str] = (),
    ) -> None:
        """Raise `KvshimError` with `outcome`, unless the operator agrees to `action`.

        An answer in `repeats`, in any case, brings the question again.
        """

    def bars(self) -> AbstractContextManager[Progress]:
        """Shows the progress of the work in the block."""
