"""The man page kvshim(1) in roff, as `kvshim help man` prints it."""

from collections.abc import Iterable, Iterator
from typing import Final

from kvshim.base.version import KVSHIM_VERSION
from kvshim.cli.commands import COMMANDS, CliCommand, Option
from kvshim.cli.syntax import HELP_OPTION, RETIRED_NOTE, SOURCES_NOTE, flag_sections, syntax_of

_DESCRIPTION: Final = (
    "kvshim is an etcd v3 server that stores its data in SQLite and replicates it with Raft."
    " kube-apiserver, etcdctl and other etcd clients use it unchanged. Without a command it starts"
    " a node, and takes etcd's flags."
)

_REFERENCE: Final = {
    "ENVIRONMENT": {
        "ETCD_*, KVSHIM_*": "Set the flag of the same name.",
        "ETCD_DATA_DIR": "Also selects the node that a command works on.",
        "NO_COLOR": "If not empty, turns off colour on a terminal.",
    },
    "FILES": {
        "/etc/default/kvshim": "Settings of the systemd service, as environment variables.",
        "/var/lib/kvshim": "Default data directory of the systemd service.",
        "/usr/share/doc/kvshim": "The manual, if the Debian package is installed.",
    },
    "EXIT STATUS": {
        "0": "Success.",
        "1": "Failure; the reason is on stderr.",
        "2": "Invalid command line.",
        "3": "status: the cluster cannot write.",
        "4": "The node does not start because it was removed from its cluster.",
        "5": "status --check or --wait: the cluster can write, but needs attention.",
        "130": "A signal interrupted the command.",
    },
}


def man_page() -> Iterator[str]:
    """The lines of the page."""
    yield f'.TH KVSHIM 1 "" "kvshim {KVSHIM_VERSION}" "User Commands"'
    yield from (".nh", ".ad l")  # flags are copied, so they must not be hyphenated
    yield from (".SH NAME", r"kvshim \- etcd v3 server that stores in SQLite")
    yield from (".SH SYNOPSIS", ".B kvshim", "[flags]", ".br", ".B kvshim", "COMMAND [options]")
    yield from (".SH DESCRIPTION", _escaped(_DESCRIPTION), ".SH COMMANDS")
    for command in COMMANDS.values():
        yield from _command(command)
    yield from (".SH FLAGS", _escaped(SOURCES_NOTE), _escaped(RETIRED_NOTE))
    for title, options in flag_sections():
        yield from (f".SS {title}", *_options(options))
    for title, entries in _REFERENCE.items():
        yield f".SH {title}"
        for name, text in entries.items():
            yield from (".TP", rf"\fB{_escaped(name)}\fR", _escaped(text))
    yield from (".SH SEE ALSO", ".BR etcdctl (1)")


def _command(command: CliCommand) -> Iterator[str]:
    syntax = syntax_of(command)
    yield f".SS {_escaped(f'kvshim {command.name} {syntax.arguments}')}"
    for paragraph in (syntax.description or f"{command.summary}.").split("\n\n"):
        yield from (_escaped(paragraph), ".PP")
    yield from ("Examples:", ".RS", ".nf", *map(_escaped, command.examples), ".fi", ".RE")
    yield from _options(option for option in syntax.options if option != HELP_OPTION)


def _options(options: Iterable[Option]) -> Iterator[str]:
    for option in options:
        value = rf" \fI{_escaped(option.value)}\fR" if option.value else ""
        yield ".TP"
        yield rf"\fB{_escaped(', '.join(option.spellings))}\fR{value}"
        yield _escaped(option.help)


def _escaped(text: str) -> str:
    """One line of roff, whose punctuation stays ASCII so that commands can be pasted."""
    names = {"\\": r"\e", "-": r"\-", "'": r"\(aq", '"': r"\(dq", "`": r"\(ga", "~": r"\(ti"}
    line = " ".join(text.split()).translate(str.maketrans(names))
    return rf"\&{line}" if line.startswith(".") else line
