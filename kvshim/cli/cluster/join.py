"""`kvshim join <address>#<token>`: makes this machine a member of a cluster, then starts it.

The token is a secret, and other users of the machine can read arguments. So the token may be left
out: then the command asks at a prompt, or reads stdin or `--token-file`. All other flags are those
of the node that is started.
"""

import os
import re
import sys
from collections.abc import Callable, MutableMapping, Sequence
from functools import partial
from pathlib import Path

from kvshim.base.errors import CommandUsageError
from kvshim.base.text import shell
from kvshim.cli.become_node import become_node
from kvshim.cli.commands import Option, Syntax
from kvshim.cli.output import outliving_reader, say
from kvshim.cli.prompts import await_input, typed
from kvshim.cli.terminal import TERMINAL
from kvshim.cluster.joining.joiner import (
    url_of,
)
from kvshim.config.arguments import parse_arguments
from kvshim.config.environment import as_flags, given_variables
from kvshim.config.flag import Passing
from kvshim.config.flag_tables import BY_NAME, env_name
from kvshim.machine.facts.replaced_clusters import REPLACE_CLUSTER, parse_cluster_ids
from kvshim.machine.join.procedure import JoinOptions, join_cluster
from kvshim.pki.tokens import JoinToken
from raft.text_files import read_text

SYNTAX = Syntax(
    "HOST:PORT[#TOKEN] [options] [flags]",
    "Make this machine a member of a cluster, and start the node. To get the full command with its"
    " token, run `kvshim add-node` on a voter.\n\n"
    "Without #TOKEN, the token is read from a prompt or from stdin, which keeps it out of the"
    " process list. Running the command again is safe.",
    (
        Option(("--token-file",), "Read the token from this file.", "FILE"),
        Option(
            ("--replace",),
            "Take the place of this member, and move its files aside. `kvshim add-node --replace`"
            " prints this option.",
            "ID",
        ),
        Option(
            (REPLACE_CLUSTER,),
            "If this machine has the data of one of these clusters, ask, stop its services, and"
            " move that data aside. `kvshim restore` prints this option.",
            "ID,…",
        ),
        Option(("--yes",), f"With {REPLACE_CLUSTER}: do not ask."),
        Option(("--install-service",), "Start the node as a systemd service. Needs root."),
        Option(("--no-start",), "Join, and print the command that starts the node."),
    ),
    takes_node_flags=True,
)

_TOKEN_CHARACTERS_MAX = 512


def run(arguments: Sequence[str]) -> int:
    """Join the cluster, then become its node. Otherwise returns the exit code."""
    options = _parse(arguments)
    flags: Sequence[str] = _with_environment(options.flags, os.environ)
    with outliving_reader():
        flags, exit_code = join_cluster(TERMINAL, options, flags, partial(_token_text, options))
    if options.installs:
        return exit_code
    say("To start this node later, run:", f"  {shell('kvshim', *flags)}", file=sys.stderr)
    if options.starts:
        become_node(flags)
    return 0


def _with_environment(flags: Sequence[str], environ: MutableMapping[str, str]) -> list[str]:
    """Convert variables to flags, because a later start may have a different environment.

    A setting of the cluster that `add-node` has put into the command replaces its variable.
    """
    for name in parse_arguments(flags).settings.texts:
        if BY_NAME[name].passing is Passing.CLUSTER:
            environ.pop(env_name(BY_NAME[name]), None)
    given = as_flags(flags, environ)
    for variable in given_variables(environ):
        del environ[variable]
    return given


def _parse(arguments: Sequence[str]) -> JoinOptions:
    address, token_file, starts, installs, flags = "", "", True, False, []
    rest, replaces, old_clusters, yes = list(arguments), 0, frozenset[int](), False
    if rest and not rest[0].startswith("-"):
        address = rest.pop(0)
    while "#" in address and rest and not rest[0].startswith("-"):
        address += rest.pop(0)  # a line break in the token split it into two arguments
    while rest:
        argument = rest.pop(0)
        name, equals, value = argument.partition("=")
        if name == "--token-file":
            if not equals and not rest:
                raise CommandUsageError("--token-file needs a value")
            token_file = value if equals else rest.pop(0)
        elif name == "--replace":
            replaces = _member_id(value if equals or not rest else rest.pop(0))
        elif name == REPLACE_CLUSTER:
            old_clusters = parse_cluster_ids(value if equals or not rest else rest.pop(0))
        elif argument == "--yes":
            yes = True
        elif argument == "--no-start":
            starts = False
        elif argument == "--install-service":
            installs = True
        else:
            flags.append(argument)
    address, _, token = "".join(address.split()).partition("#")
    if not address:
        raise CommandUsageError("missing address: run kvshim join <host:port>#<token>")
    if token and token_file:
        raise CommandUsageError(
            "the token was given twice: pass it after the # or in --token-file, not both"
        )
    if installs and not starts:
        raise CommandUsageError("--install-service and --no-start cannot be used together")
    url_of(address)
    return JoinOptions(
        address, token, token_file, starts, installs, tuple(flags), replaces, old_clusters, yes
    )


def _member_id(text: str) -> int:
    if not re.fullmatch("[1-9a-f][0-9a-f]{0,15}", text):
        raise CommandUsageError(
            "--replace needs a member ID: run `kvshim add-node --replace NAME` on a voter to get"
            " the full command"
        )
    return int(text, 16)


def _token_text(options: JoinOptions) -> str:
    if options.token:
        text = options.token
    elif options.token_file:
        try:
            text = read_text(Path(options.token_file))
        except OSError as error:
            raise CommandUsageError(
                f"cannot read the token from {options.token_file}: {error.strerror or error}"
            ) from None
    elif sys.stdin.isatty():
        text = _read_token(_ask_for_token)
    else:
        await_input()
        text = _read_token(lambda: sys.stdin.readline(_TOKEN_CHARACTERS_MAX))
    return _token_in(text)


def _ask_for_token() -> str:
    try:
        return typed("Join token: ", is_secret=True)
    except EOFError:  # Ctrl-D
        return ""


def _token_in(text: str) -> str:
    """The token in a text, which may be the whole line that `add-node` printed."""
    return text.rpartition("#")[2].partition(" -")[0]


def _read_token(read_line: Callable[[], str]) -> str:
    """Read lines until the token is complete or input ends: terminals and email wrap long lines."""
    text = ""
    while JoinToken.is_truncated(_token_in(text)) and (line := read_line()):
        text += line
    return text
