"""Describes commands and node flags in one form, for help, completion and the man page."""

import inspect
from collections.abc import Iterator
from importlib import import_module

import click

from kvshim.cli.commands import CliCommand, Option, Syntax, subcommands
from kvshim.config.extra_flags import EXTRAS
from kvshim.config.flag import SIZES, Disposition, Flag, Kind, Section
from kvshim.config.flag_tables import ETCD_FLAGS

HELP_OPTION = Option(("-h", "--help"), "Show this help.")

FLAGS = tuple(flag for flag in (*ETCD_FLAGS, *EXTRAS) if flag.section is not Section.RETIRED)

SUPPORTED_FLAGS = tuple(flag for flag in FLAGS if flag.disposition is Disposition.SUPPORTED)

RETIRED_NOTE = "The --experimental-* flags of etcd 3.5 and 3.6 are accepted too, with a warning."

SOURCES_NOTE = (
    "Write --name=value or --name value. Flags can also be set by environment variables"
    " (--data-dir as ETCD_DATA_DIR, kvshim's own --backup-to as KVSHIM_BACKUP_TO), or all together"
    " in a YAML file with --config-file."
)

_VALUES = {
    Kind.BOOL: "",
    Kind.STRING: "VALUE",
    Kind.CHOICE: "VALUE",
    Kind.DURATION: "DURATION",
    Kind.URLS: "URL,...",
    Kind.ORIGINS: "URL,...",
    Kind.STRINGS: "VALUE,...",
    Kind.GATES: "NAME=BOOL,...",
}

_SUGGESTIONS = {
    "auto-compaction-mode": ("periodic", "revision"),
    "log-format": ("json", "console"),
    "log-level": ("debug", "info", "warn", "error", "panic", "fatal"),
    "metrics": ("basic", "extensive"),
    "tls-min-version": ("TLS1.2", "TLS1.3"),
    "tls-max-version": ("TLS1.2", "TLS1.3"),
}
"""Values of flags that etcd parses as plain strings."""


def syntax_of(command: CliCommand) -> Syntax:
    """The syntax of a command, with its subcommands and -h. Imports the command's module."""
    module = import_module(f"kvshim.cli.{command.module}")
    syntax: Syntax = getattr(module, "SYNTAX", None) or _from_click(
        next(
            value
            for value in vars(module).values()
            if isinstance(value, click.Command)
            and value.name in (command.name, command.name.split()[-1])
        )
    )
    return syntax._replace(
        options=(*syntax.options, HELP_OPTION), words=(*syntax.words, *subcommands(command.name))
    )


def _from_click(parser: click.Command) -> Syntax:
    context = click.Context(parser)
    options = [each for each in parser.params if isinstance(each, click.Option)]
    required = [f"{each.opts[-1]} {_option(each).value}" for each in options if each.required]
    arguments = [piece for each in parser.params for piece in each.get_usage_pieces(context)]
    if isinstance(parser, click.Group):
        arguments = ["COMMAND"]
    return Syntax(
        " ".join([*required, "[options]", *arguments] if options else arguments),
        inspect.cleandoc(parser.help or ""),
        tuple(map(_option, options)),
    )


def _option(option: click.Option) -> Option:
    choices = tuple(getattr(option.type, "choices", ()))
    value = "FILE" if isinstance(option.type, click.Path) else "|".join(choices) or "N"
    shown = option.default if option.show_default is True else option.show_default
    return Option(
        tuple(option.opts),
        f"{option.help} Default: {shown}." if shown else option.help or "",
        "" if option.is_flag else option.metavar or value,
        choices,
    )


def flag_option(flag: Flag) -> Option:
    """A node flag as an option. The help includes its default, or why it does not work."""
    choices = flag.choices or _SUGGESTIONS.get(flag.name, ())
    value = "|".join(choices) or _VALUES.get(flag.kind, "BYTES" if flag.name in SIZES else "N")
    if flag.name.endswith("-file"):
        value = "FILE"
    elif flag.name.endswith("-dir"):
        value = "DIR"
    elif flag.name == "backup-to":
        value = "DIR|URL"
    return Option((f"--{flag.name}",), f"{flag.help}{_remark(flag)}", value, choices)


def _remark(flag: Flag) -> str:
    match flag.disposition:
        case Disposition.SUPPORTED:
            return f" Default {flag.default}." if flag.default else ""
        case Disposition.ACCEPTED:
            return f" No effect: {flag.note}."
        case Disposition.REFUSED:
            return f" Not supported: {flag.note}."


def flag_sections() -> Iterator[tuple[str, list[Option]]]:
    """The supported flags under etcd's headings, then those without effect, then refused ones."""
    sections = {
        each.value: [flag for flag in SUPPORTED_FLAGS if flag.section is each] for each in Section
    }
    for title, disposition in (
        ("Accepted for compatibility, without effect", Disposition.ACCEPTED),
        ("Not supported", Disposition.REFUSED),
    ):
        sections[title] = [flag for flag in FLAGS if flag.disposition is disposition]
    return ((title, list(map(flag_option, flags))) for title, flags in sections.items() if flags)
