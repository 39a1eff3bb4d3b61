"""The output of all commands. Nothing else calls `print`, so control characters get escaped."""

import json
import os
import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from enum import IntEnum
from typing import Final, TextIO

from kvshim.base.manual import reading_notes
from kvshim.base.text import printable
from kvshim.cli.sudo import with_sudo
from kvshim.cli.waiting import showing


class Style(IntEnum):
    """Text attributes of a terminal, by their SGR codes."""

    BOLD = 1
    RED = 31
    GREEN = 32
    YELLOW = 33
    CYAN = 36


LABELS: Final = {
    r"^kvshim:|^Problem:|\bWRONG:": Style.RED,
    r"^Warning:": Style.YELLOW,
    r"^Note:": Style.CYAN,
}

_NEEDS_READER: Final = ContextVar("needs_reader", default=True)


@contextmanager
def outliving_reader() -> Iterator[None]:
    """Discard output after its pipe is closed, for a command whose work is more than its output."""
    token = _NEEDS_READER.set(False)
    try:
        yield
    finally:
        _NEEDS_READER.reset(token)


def say(*lines: str, file: TextIO | None = None, styles: Mapping[str, Style] = LABELS) -> None:
    """Print each argument as one line, by default on stdout. Control characters are escaped.

    On a terminal, whatever matches a regular expression of `styles` gets that style. Without
    `styles` the lines are data; otherwise a note on stderr says how to read a page that they name,
    and advice gets sudo if this command had it.
    """
    shown = map(with_sudo, lines) if styles else lines
    stream, text = file or sys.stdout, "\n".join(map(printable, shown))
    notes = reading_notes(text) if styles else []
    if styles and _shows_colour(stream):
        named = "|".join(f"(?P<s{n}>{pattern})" for n, pattern in enumerate(styles))
        codes = {f"s{n}": style.value for n, style in enumerate(styles.values())}
        text = re.sub(
            f"(?m){named}",
            lambda found: f"\x1b[{codes[found.lastgroup or '']}m{found[0]}\x1b[0m",
            text,
        )
    try:
        with showing():
            print(text, file=stream, flush=True)
    except BrokenPipeError:
        if _NEEDS_READER.get():
            raise
        with open(os.devnull, "wb") as null:
            os.dup2(null.fileno(), stream.fileno())
    if notes:
        say(*notes, file=sys.stderr, styles={})


def _shows_colour(stream: TextIO) -> bool:
    return stream.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


def say_json(value: object, indent: int | None = 2) -> None:
    """Print `value` as JSON, in ASCII."""
    say(*json.dumps(value, indent=indent).splitlines(), styles={})
