"""The `Dialog` of a procedure that a command runs."""

import sys
from contextlib import AbstractContextManager
from typing import Final, assert_never

from kvshim.base.errors import KvshimError
from kvshim.base.progress import Progress
from kvshim.cli.output import say
from kvshim.cli.progress import passing_bars
from kvshim.cli.prompts import confirm, typed
from kvshim.machine.dialog import Dialog, Said


class _Terminal:
    confirm = staticmethod(confirm)

    @property
    def can_ask(self) -> bool:
        return sys.stdin.isatty()

    def say(self, *lines: str, kind: Said = Said.REPORT) -> None:
        match kind:
            case Said.REPORT:
                say(*lines)
            case Said.ASIDE:
                say(*lines, file=sys.stderr)
            case Said.DATA:
                say(*lines, styles={})
            case Said.SECRET:
                # The terminal's name may be that of another mount namespace, as after nsenter.
                with open(f"/dev/fd/{sys.stdin.fileno()}", "w") as screen:
                    say(*lines, file=screen)
            case _:
                assert_never(kind)

    def ask(self, prompt: str, *, is_secret: bool = False) -> str:
        try:
            return typed(prompt, is_secret=is_secret).strip()
        except EOFError:
            raise KvshimError("no answer was given, so nothing was changed") from None

    def bars(self) -> AbstractContextManager[Progress]:
        return passing_bars()


TERMINAL: Final[Dialog] = _Terminal()
