"""`kvshim ui`: a read-only page in the browser."""

import getpass
import os
import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NoReturn

import click

from kvshim.admin.status import Cause, NodeStatus
from kvshim.base.advice import STEP_PREFIX
from kvshim.base.errors import CommandUsageError
from kvshim.base.json_values import JsonObject, to_json
from kvshim.base.text import printable, shell
from kvshim.cli.admin_options import run_command
from kvshim.cli.inspecting.source_options import Where, show_secrets_option, source_options
from kvshim.cli.output import Style, say
from kvshim.cli.progress import working
from kvshim.cli.signal_exit import exit_on_signals
from kvshim.cli.status_text import details
from kvshim.cli.sudo import with_sudo
from kvshim.cli.waiting import showing
from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.inspection.kubernetes.values import Secrets
from kvshim.inspection.ui.access import Access
from kvshim.inspection.ui.one_object import OneObject
from kvshim.inspection.ui.questions import Questions
from kvshim.inspection.ui.server import ADDRESS, UiSite, listening
from kvshim.inspection.ui.worker import Worker
from kvshim.machine.facts.local_node import ask_node

_Status = Callable[[], NodeStatus]

_port_option = click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=0,
    metavar="PORT",
    help=f"Listen on this port of {ADDRESS}. Default: a free one.",
)


def run(arguments: Sequence[str]) -> int:
    # The demo has its own parser, since --data-dir would look for a node, and may be refused.
    return run_command(_demo if "--demo" in arguments else _ui, arguments)


@click.command("ui")
@_port_option
@click.option(
    "--demo", is_flag=True, expose_value=False, help="Show a made-up cluster instead of a node."
)
@source_options
@show_secrets_option
def _ui(*, port: int, where: Where, secrets: Secrets) -> NoReturn:
    """Serve a read-only page with the cluster's health, sizes, changes and undo commands.

    It listens on loopback only, prints a link that works once, and runs until Ctrl-C. For a remote
    node, it also prints the ssh command that forwards its port.
    """
    ask_status = (
        None if where.data_dir is None else partial(ask_node, where.data_dir, reuses_check=True)
    )
    _serve(port, where, secrets, ask_status, is_demo=False)


@click.command("ui", context_settings={"ignore_unknown_options": True, "allow_extra_args": True})
@_port_option
@click.option("--demo", is_flag=True, expose_value=False)
@show_secrets_option
def _demo(*, port: int, secrets: Secrets) -> NoReturn:
    from kvshim.inspection.ui.demo import demo_cluster

    if others := click.get_current_context().args:
        raise CommandUsageError(f"--demo has its own data: omit {shell(*others)}")
    with demo_cluster() as (data_dir, ask_status):
        _serve(port, Where(data_dir, None, (), "", None, None), secrets, ask_status, is_demo=True)


def _serve(
    port: int, where: Where, secrets: Secrets, ask_status: _Status | None, *, is_demo: bool
) -> NoReturn:
    worker, arguments = Worker(), where.arguments()

    def name_backups(url: str, key_files: Sequence[Path]) -> None:
        """A command may be pasted when no node runs that could name them."""
        if where.source is None:
            arguments[:] = replace(where, backups=url, key_files=key_files).arguments()

    with where.open(secrets, worker.progress, name_backups) as inspector:
        with working("Reading"):  # a source that cannot be read fails before a link is printed
            inspector.require_one_prefix()
            origin = (inspector.store or inspector.source).reach().origin
        about = {
            "origin": origin,
            "location": printable(str(where.source or where.data_dir)),
            "host": printable(socket.gethostname()),
            "is_demo": is_demo,
            "shows_secrets": secrets is Secrets.SHOW,
        }
        questions = Questions(inspector, worker.require_wanted)
        program = "sudo kvshim" if "SUDO_USER" in os.environ else "kvshim"
        one_object = OneObject(inspector, arguments, program)
        access = Access(lambda token: _say_next_link(bound, token))
        site = UiSite(
            access,
            worker,
            questions={
                "usage": questions.usage,
                "reach": questions.reach,
                "activity": questions.activity,
                "changes": questions.changes,
                "object": one_object.answer,
                "undo": one_object.undo,
            },
            reports={
                "about": lambda: about,
                "health": partial(_health, ask_status),
                "work": worker.report,
            },
        )
        with showing(), listening(site, port) as bound:
            exit_on_signals(0)
            say(*_welcome(about, bound, access.link_token), styles={r"http://\S+": Style.BOLD})
            worker.run()


def _health(ask_status: _Status | None) -> JsonObject:
    """The diagnosis of `kvshim status`; without it, why the node gave none, if there is a node."""
    try:
        status = ask_status and ask_status()
    except AdminError as error:
        return {"status": None, "error": printable(str(error))}
    if status is None:
        return {"status": None, "error": None}
    shown = to_json(status) | {"causes": list(map(_cause_json, status.health.causes))}
    return {"status": shown, "details": list(map(printable, details(status)))}


def _cause_json(cause: Cause) -> JsonObject:
    """With sudo before its commands, as `say` would print them."""

    def shown(step: str) -> str:
        return with_sudo(STEP_PREFIX + step).removeprefix(STEP_PREFIX)

    steps = {"steps": list(map(shown, cause.steps))} if cause.steps else {}
    return to_json(cause) | {"advice": shown(cause.advice), **steps}


def _welcome(about: JsonObject, port: int, token: str) -> Iterator[str]:
    shown = "a made-up cluster" if about["is_demo"] else f"{about['origin']} in {about['location']}"
    secrets = "with the values of Secrets" if about["shows_secrets"] else "with Secrets hidden"
    yield f"Showing {shown}, read-only and {secrets}. Open this link, which works once:"
    yield ""
    yield f"  {_link(port, token)}"
    yield ""
    yield "If your browser is on another machine, first run this there:"
    yield ""
    yield f"  {shell('ssh', '-N', '-L', f'{ADDRESS}:{port}:{ADDRESS}:{port}', *_ssh_destination())}"
    yield ""
    yield "Press Ctrl-C to stop."


def _say_next_link(port: int, token: str) -> None:
    with suppress(OSError):  # the reader of a pipe has left
        say(f"A browser has opened the page. For another one: {_link(port, token)}")


def _link(port: int, token: str) -> str:
    return f"http://{ADDRESS}:{port}/#{token}"


def _ssh_destination() -> list[str]:
    """How this machine was reached, if sshd tells; otherwise its name."""
    host, options = socket.gethostname(), []
    if len(connection := os.environ.get("SSH_CONNECTION", "").split()) == 4:
        host = connection[2]
        options = [] if connection[3] == "22" else ["-p", connection[3]]
    with suppress(KeyError, OSError):  # a container's user may have no name
        host = f"{os.environ.get('SUDO_USER') or getpass.getuser()}@{host}"
    return [*options, host]
