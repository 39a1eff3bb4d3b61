"""`kvshim help`, `--help` and `-h`: the overview, a command, a status code, flags, the manual.

On a terminal the overview fits one screen. Piped, or called as `etcd`, it also lists every flag,
because programs such as Kubernetes' envtest search `etcd --help` for the flags they may pass.
"""

import os
import shutil
import sys
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from kvshim.cli.code_help import explanations
from kvshim.cli.commands import GROUPS, INSPECT, CliCommand, Option, Syntax, find, subcommands
from kvshim.cli.manual import manual_lines
from kvshim.cli.output import Style, say
from kvshim.cli.syntax import (
    FLAGS,
    RETIRED_NOTE,
    SOURCES_NOTE,
    flag_option,
    flag_sections,
    syntax_of,
)
from kvshim.config.errors import UsageError
from kvshim.config.flag import Section
from kvshim.config.flag_tables import nearest_of

SYNTAX: Final = Syntax(
    "[COMMAND | CODE | flags | man | manual [PAGE [SECTION]]]",
    "Show the list of commands, or the help of one command. CODE is a code from `kvshim status` or"
    " a notification. `flags` lists the flags of a node, and `man` prints the man page."
    " `manual` lists the pages of the manual, or shows one.",
    words=(*subcommands(), "flags", "man", "manual"),
)

_WIDTH_MAX: Final = 100
_FLAG_WIDTH: Final = max(len(flag.name) for flag in FLAGS) + 2

_STYLES: Final = {
    r"^Usage:|^[A-Z][\w ,]+:$|^kvshim only:$|^[A-Z]\w+(?=  )": Style.BOLD,
    r"(?<=^  )(-\w, )?--[\w-]+|(?<=^.{7}  )[a-z][a-z-]+(?=  )": Style.CYAN,
}

_SHARED_LINES: Final = {
    INSPECT: "See what is big or changed",
    "Repair": "Corrupt store; lost quorum; outdated data",
    "Other": "Bug report; etcd for tests; completion",
}
"""On a short terminal, the commands of these groups share a line, except for `undo`."""

_MORE = ("help", "version")
"""The overview names these in its last line."""


def run(arguments: Sequence[str]) -> int:
    """Print the help on the topic that the arguments name."""
    topic = [word for word in arguments if not word.startswith("-")]
    if not topic:
        _print(_fitting_overview() if _is_brief() else (*_overview({}), "", *_every_flag()))
    elif topic == ["flags"]:
        _print(_flag_lines(flag_sections()))
    elif topic == ["man"]:
        from kvshim.cli.man_page import man_page

        say(*man_page(), styles={})
    elif topic[0] == "manual":
        say(*manual_lines(topic[1:]), styles={})
    elif (command := find(topic)) is not None:
        _print(_page(command))
    else:
        _print(_code_page(topic[0]))
    return 0


def _code_page(topic: str) -> Iterator[str]:
    known, code = explanations(), topic.strip("[]").lower()  # also [no-quorum] and NOSPACE
    if code not in known:
        guess = nearest_of(code, (*SYNTAX.words, *known))
        hint = f"did you mean kvshim help {guess}?" if guess else "kvshim help lists the commands"
        raise UsageError(f'unknown help topic "{topic}": {hint}')
    yield f"Status code {code}"
    for heading, paragraphs in known[code].items():
        yield from ("", f"{heading}:")
        for paragraph in paragraphs:
            yield from _wrapped(paragraph, indent=2)


def _print(lines: Iterable[str]) -> None:
    say(*lines, styles=_STYLES)


def _is_brief() -> bool:
    return sys.stdout.isatty() and Path(sys.argv[0]).name != "etcd"


def _fitting_overview() -> list[str]:
    whole = list(_overview({}))
    fits = len(whole) < shutil.get_terminal_size().lines
    return whole if fits else list(_overview(_SHARED_LINES))


def _overview(shared_lines: Mapping[str, str]) -> Iterator[str]:
    yield "Usage: kvshim [flags]      start an etcd v3 server; it takes etcd's flags"
    yield "       kvshim COMMAND ...  run one of these commands"
    for group, commands in GROUPS.items():
        listed = [
            each for each in commands if each.name in subcommands() and each.name not in _MORE
        ]
        shared = [each for each in listed if group in shared_lines and each.name != "undo"]
        rows = [f"{each.name:<17}{each.summary}" for each in listed if each not in shared]
        if shared:
            rows.insert(0, f"{' '.join(each.name for each in shared)}  {shared_lines[group]}")
        for number, row in enumerate(rows):
            yield f"{'' if number else group:<9}{row}"
    yield "Try it:  kvshim --data-dir kvshim.data --log-format console"
    yield "More:    kvshim version | kvshim help flags | kvshim help COMMAND, CODE, manual"


def _page(command: CliCommand) -> Iterator[str]:
    syntax = syntax_of(command)
    yield f"Usage: kvshim {command.name} {syntax.arguments}".rstrip()
    for paragraph in (syntax.description or f"{command.summary}.").split("\n\n"):
        yield from ("", *_wrapped(paragraph))
    if below := subcommands(command.name):
        yield from ("", "Commands:")
        yield from (f"  {word:<8}{each.summary}" for word, each in below.items())
    yield from ("", "Options:")
    for option in syntax.options:
        yield from _option_lines(option)
    if syntax.takes_node_flags:
        yield from ("", "It also takes the flags of a node: see kvshim help flags.")
    yield from ("", "Examples:", *(f"  {example}" for example in command.examples))


def _every_flag() -> Iterator[str]:
    """All flags in the sections and the order of etcd's help."""
    sections = (
        (section.value, [flag_option(flag) for flag in FLAGS if flag.section is section])
        for section in Section
    )
    return _flag_lines((title, options) for title, options in sections if options)


def _flag_lines(sections: Iterable[tuple[str, list[Option]]]) -> Iterator[str]:
    """In a pipe each flag is one line, for grep."""
    wraps = sys.stdout.isatty() or "COLUMNS" in os.environ
    yield from _wrapped(SOURCES_NOTE)
    for title, options in sections:
        yield from ("", f"{title}:")
        for option in options:
            line = f"  {option.spellings[-1]:<{_FLAG_WIDTH}}  {option.help}"
            yield from _option_lines(option) if wraps else (line,)
    yield from ("", *_wrapped(RETIRED_NOTE))


def _option_lines(option: Option) -> Iterator[str]:
    heading = f"  {', '.join(option.spellings)} {option.value}".rstrip()
    yield heading if len(heading) <= _width() else heading.replace(option.value, "VALUE")
    yield from _wrapped(option.help, indent=6)


def _wrapped(text: str, indent: int = 0) -> list[str]:
    lines = textwrap.wrap(
        " ".join(text.split()), _width() - indent, break_long_words=False, break_on_hyphens=False
    )
    return [" " * indent + line for line in lines]


def _width() -> int:
    return max(40, min(shutil.get_terminal_size().columns, _WIDTH_MAX))
