"""`kvshim status`: shows whether the cluster can write, what is wrong, and what to do about it."""

import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Final, NoReturn

import click

from kvshim.admin.status import NodeStatus, Status
from kvshim.advice.detection import own_pod
from kvshim.base.advice import ERROR_PREFIX
from kvshim.base.errors import CommandUsageError
from kvshim.base.json_values import to_json
from kvshim.base.text import utc
from kvshim.cli.admin_options import (
    click_command,
    data_dir_to_read,
    data_dir_unless,
    hidden_service_steps,
    output_option,
)
from kvshim.cli.output import say, say_json
from kvshim.cli.prompts import PASSWORD_VARIABLE, ask_password
from kvshim.cli.signal_exit import exit_on_signals
from kvshim.cli.status_text import STYLES, lines, service_backup_advice
from kvshim.cli.waiting import showing
from kvshim.cluster.operator.admin_socket import AdminError, NotRunning
from kvshim.config.service_variables import is_service_data_dir
from kvshim.config.values import parse_duration
from kvshim.machine.facts.local_node import ask_node
from kvshim.machine.facts.verdict import BACKUP_ADVICE, CANNOT_WRITE, NEEDS_ATTENTION, check_line

WATCH_SECONDS: Final = 2.0

WAIT_TIMEOUT: Final = "5m"

_HOME_AND_CLEAR: Final = "\x1b[H\x1b[2J"

_pem = click.Path(path_type=Path, exists=True, dir_okay=False, readable=True)


@click_command("status")
@data_dir_unless("endpoints")
@output_option
@click.option(
    "--all", "shows_all", is_flag=True, help="Also show the steps for rare cases, and all details."
)
@click.option("--watch", is_flag=True, help="Refresh every two seconds until interrupted.")
@click.option(
    "--check",
    is_flag=True,
    help="Print one line, and exit with 0 if the cluster is healthy, 3 if it cannot write, or 5 if"
    " it can write but needs attention.",
)
@click.option(
    "--wait",
    "waits",
    is_flag=True,
    help="Wait until no restart is pending, this member serves, and all voters are in sync. Then"
    " print one line.",
)
@click.option("--timeout", metavar="DURATION", help="How long --wait waits. Default: 5m.")
@click.option(
    "--endpoints",
    metavar="URL,...",
    multiple=True,
    help="Query these client URLs instead of the local node.",
)
@click.option("--cluster", is_flag=True, help="With --endpoints: also query all other members.")
@click.option("--cacert", type=_pem, help="CA certificate to verify the endpoints with.")
@click.option("--cert", type=_pem, help="Client certificate.")
@click.option("--key", type=_pem, help="Key of the client certificate.")
@click.option(
    "--user",
    metavar="NAME[:PASSWORD]",
    help="User name for the endpoints. Omit the password, which other users could see, to read it"
    f" from {PASSWORD_VARIABLE} or a prompt.",
)
def run(
    *,
    data_dir: Path,
    output: str,
    shows_all: bool,
    watch: bool,
    check: bool,
    waits: bool,
    timeout: str | None,
    endpoints: Sequence[str],
    cluster: bool,
    cacert: Path | None,
    cert: Path | None,
    key: Path | None,
    user: str | None,
) -> int:
    """Show whether the cluster can write, its problems and how to fix them, and its members.

    Queries the local node, or any servers given in --endpoints. Exits with 0 if the cluster can
    write, 3 if it cannot, and 1 if no node responds. If --wait times out although the cluster can
    write, it exits with 5.
    """
    named = [each.strip() for each in ",".join(endpoints).split(",") if each.strip()]
    if not named and (cluster or cacert or cert or key or user):
        raise CommandUsageError("--cluster, --cacert, --cert, --key and --user need --endpoints")
    if watch and check:
        raise CommandUsageError("--watch and --check cannot be used together")
    if waits and (watch or named):
        raise CommandUsageError("--wait cannot be used with --watch or --endpoints")
    if timeout and not waits:
        raise CommandUsageError("--timeout needs --wait")
    advice = BACKUP_ADVICE
    if not named and is_service_data_dir(data_dir):
        advice = service_backup_advice()
    screen = partial(lines, shows_all=shows_all, backup_advice=advice)
    found: Status
    awaited = ""
    if waits:
        found, awaited = _wait(data_dir_to_read(data_dir), timeout or WAIT_TIMEOUT)
    else:
        with _open_source(data_dir, named, (cacert, cert, key, user), whole_cluster=cluster) as ask:
            if watch:
                with showing():
                    _watch(ask, output, screen)
            found = _ask_or_explain(ask, data_dir)
    if output == "json":
        say_json(_as_json(found))
    elif check or (waits and not awaited):
        say(check_line(found), styles={})
    else:
        shown = screen(found)
        say(*shown, *_where_commands_run(shown), styles=STYLES)
    if awaited:
        say(f"{ERROR_PREFIX}timed out after {timeout or WAIT_TIMEOUT}: {awaited}", file=sys.stderr)
    if not found.health.can_write:
        return CANNOT_WRITE
    return NEEDS_ATTENTION if awaited or (check and not found.health.healthy) else 0


def _ask_or_explain[Found: Status](ask: Callable[[], Found], data_dir: Path) -> Found:
    """Raises `KvshimError`, with the reason if the local node does not run."""
    try:
        return ask()
    except NotRunning as error:
        from kvshim.machine.facts.stopped_node import explained

        why = explained(error, data_dir)
        raise why.with_advice([*hidden_service_steps(data_dir), *why.steps]) from None


def _wait(data_dir: Path, timeout: str) -> tuple[NodeStatus, str]:
    from kvshim.cli.cluster.status_wait import wait

    try:
        seconds = parse_duration(timeout) / 1e9
    except ValueError as reason:
        raise CommandUsageError(f"--timeout: {reason}") from None
    return wait(partial(_ask_or_explain, _local_source(data_dir), data_dir), data_dir, seconds)


def _local_source(data_dir: Path) -> Callable[[], NodeStatus]:
    refreshes = count()

    def ask() -> NodeStatus:
        status = ask_node(data_dir, reuses_check=next(refreshes) > 0)
        if not is_service_data_dir(data_dir):
            return status
        from kvshim.machine.facts.causes import with_host_causes  # slow to import

        return with_host_causes(status, data_dir)

    return ask


def _where_commands_run(shown: Sequence[str]) -> list[str]:
    """A sentence of advice names a command, but not the way into a pod."""
    pod = own_pod()
    if pod is None or not any("`kvshim " in line or "`etcdctl " in line for line in shown):
        return []
    return ["", f"Run kvshim and etcdctl in a pod: {pod.exec(pod.name)} COMMAND"]


def _as_json(status: Status) -> dict[str, Any]:
    """It has all steps, and so no mark of those that a terminal shows."""
    causes = [replace(cause, usual_steps=None) for cause in status.health.causes]
    return to_json(replace(status, health=replace(status.health, causes=causes)))


@contextmanager
def _open_source(
    data_dir: Path,
    endpoints: Sequence[str],
    login: tuple[Path | None, Path | None, Path | None, str | None],
    *,
    whole_cluster: bool,
) -> Iterator[Callable[[], Status]]:
    """A function that asks the local node or the endpoints. The function raises `NoAnswer`."""
    if not endpoints:
        yield _local_source(data_dir_to_read(data_dir))
        return
    from kvshim.inspection.endpoint_status import Credentials, Endpoints, ask_cluster

    cacert, cert, key, user = login
    name, colon, password = (user or "").partition(":")  # the format of etcdctl
    if user is not None and not colon:
        password = ask_password()
    with Endpoints(Credentials(cacert, cert, key, name or None, password)) as connections:
        yield lambda: ask_cluster(connections, endpoints, whole_cluster=whole_cluster)


def _watch(
    ask: Callable[[], Status], output: str, screen: Callable[[Status], list[str]]
) -> NoReturn:
    """Refresh the status until a signal ends the program, with exit code 0."""
    exit_on_signals(0)
    while True:
        began = time.monotonic()
        moment = utc(time.time())
        try:
            found = ask()
        except AdminError as error:
            values, text = {"error": str(error)}, [str(error)]
        else:
            values, text = _as_json(found), screen(found)
        if output == "json":
            say_json({"time": moment, **values}, indent=None)
        else:
            if sys.stdout.isatty():
                sys.stdout.write(_HOME_AND_CLEAR)
            say(moment, *text, "", styles=STYLES)
        time.sleep(max(0.0, WATCH_SECONDS - (time.monotonic() - began)))
