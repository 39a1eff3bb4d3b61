"""Parses the command line as Go's `flag` package does.

The forms are `-name value`, `--name value` and `-name=value`. A bool flag needs no value, and
takes one only after `=`. `--` ends the flags. The last of repeated flags wins, except that feature
gates accumulate. Pure functions.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from kvshim.config.errors import UsageError
from kvshim.config.flag import Flag, Kind
from kvshim.config.flag_tables import BY_NAME, nearest
from kvshim.config.settings import Settings, SettingSource

_LONG_DASHES = "\u2010\u2011\u2012\u2013\u2014\u2212"
_HELP = frozenset({"h", "help"})


@dataclass(frozen=True, slots=True)
class Parsed:
    settings: Settings
    wants_help: bool = False


def parse_arguments(argv: Sequence[str]) -> Parsed:
    """Parse the arguments after the program's name. Raises `UsageError` with one sentence."""
    settings = Settings()
    rest = list(argv)
    last_bool_flag: str | None = None
    while rest:
        argument = rest.pop(0)
        if len(argument) < 2 or not argument.startswith("-"):
            raise UsageError(_describe_unexpected(argument, last_bool_flag))
        if argument == "--":
            if rest:
                raise UsageError(_describe_unexpected(rest[0], None))
            break
        name, separator, text = argument.removeprefix("-").removeprefix("-").partition("=")
        if not name or name.startswith("-"):
            raise UsageError(f"bad flag syntax: {argument}")
        if name in _HELP:
            return Parsed(settings, wants_help=True)
        flag = BY_NAME.get(name)
        if flag is None:
            raise UsageError(_describe_unknown(name))
        if not separator and not flag.takes_no_value:
            if not rest:
                raise UsageError(f"flag needs an argument: --{name}")
            text = rest.pop(0)
        last_bool_flag = name if flag.takes_no_value and not separator else None
        _set(settings, flag, text if separator or not flag.takes_no_value else "true")
    return Parsed(settings)


def _set(settings: Settings, flag: Flag, text: str) -> None:
    if flag.kind is Kind.GATES and settings.given(flag.name):
        text = f"{settings.text(flag.name)},{text}"
    try:
        settings.give(flag, text, SettingSource.FLAG)
    except ValueError as reason:
        raise UsageError(f'invalid value "{text}" for --{flag.name}: {reason}') from None


def _describe_unknown(name: str) -> str:
    guess = nearest(name)
    hint = f"did you mean --{guess}?" if guess else "kvshim help flags lists all flags"
    return f"unknown flag --{name}: {hint}"


def _describe_unexpected(argument: str, last_bool_flag: str | None) -> str:
    if argument[:1] in _LONG_DASHES:
        name = argument.lstrip(f"{_LONG_DASHES}-")
        return (
            f'"{argument}" begins with a typographic dash, perhaps pasted from a web page: type'
            f" --{name}"
        )
    if last_bool_flag is not None:
        return f'"{argument}" is not a flag: write --{last_bool_flag}={argument} to give it a value'
    return (
        f'"{argument}" is not valid here: pass a command first, then its flags; see kvshim --help'
    )
