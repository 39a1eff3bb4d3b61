"""The layout of `--log-format=console`: time, level, message, then the fields by name. Pure."""

from collections.abc import Mapping
from typing import Final

_RESET: Final = "\x1b[0m"
_BRIGHT: Final = "\x1b[1m"
_DIM: Final = "\x1b[2m"
_MAGENTA: Final = "\x1b[35m"
_CYAN: Final = "\x1b[36m"
_LEVEL_COLORS: Final = {
    "debug": "\x1b[32m",
    "info": "\x1b[32m",
    "warn": "\x1b[33m",
    "error": "\x1b[31m",
}
_LEVEL_WIDTH: Final = 9
_MESSAGE_WIDTH: Final = 30
_NEED_QUOTES: Final = frozenset(" \t\r\n=\"'")


def console_line(fields: Mapping[str, object], *, colored: bool) -> str:
    """One line without its end. `fields` has `ts`, `level` and `msg`."""

    def styled(style: str, text: str) -> str:
        return f"{style}{text}{_RESET}" if colored else text

    rest = dict(fields)
    time, level, message = (str(rest.pop(name)) for name in ("ts", "level", "msg"))
    parts = [
        styled(_DIM, time),
        f"[{styled(_LEVEL_COLORS[level] + _BRIGHT, level.ljust(_LEVEL_WIDTH))}]",
        styled(_BRIGHT, message.ljust(_MESSAGE_WIDTH)),
        *(f"{styled(_CYAN, name)}={styled(_MAGENTA, _value(rest[name]))}" for name in sorted(rest)),
    ]
    return " ".join(parts).rstrip(" ")


def _value(value: object) -> str:
    return value if isinstance(value, str) and _NEED_QUOTES.isdisjoint(value) else repr(value)
