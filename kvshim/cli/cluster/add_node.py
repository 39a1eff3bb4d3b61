"""`kvshim add-node`: gets a join token from the local node, and prints the join command."""

import os
import shlex
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import click

from kvshim.admin.calls import ADD_NODE, AddNodeRequest
from kvshim.base.errors import CommandUsageError, KvshimError
from kvshim.cli.admin_options import click_command, data_dir_option, data_dir_to_change
from kvshim.cli.output import say
from kvshim.cluster.membership.joined import JOINED_NAME
from kvshim.config.backup_url import CLOUD_FILES, BackupUrl
from kvshim.config.managed_files import MANAGED_FILES, credentials_for
from kvshim.config.service_variables import (
    SERVICE_BACKUP_DIR,
    SERVICE_DATA_DIR,
    service_data_dir,
    service_setting,
    service_variables,
)
from kvshim.config.url import is_local
from kvshim.machine.facts import service_settings
from kvshim.machine.facts.local_node import node_at
from kvshim.machine.facts.replaced_clusters import replacing_options
from kvshim.machine.kubernetes.advice import added_node_lines, microk8s_join
from kvshim.machine.root_shell import as_root
from kvshim.store.backend.member_file import read_member


@click_command("add-node")
@data_dir_option
@click.option(
    "--renew",
    metavar="MEMBER",
    default="",
    help="Issue a token that renews this member's certificate (ID or name), if it is not a"
    " voter and has lost the certificate, or has only an earlier one. Expired certificates are"
    " otherwise renewed automatically.",
)
@click.option(
    "--replace",
    metavar="MEMBER",
    help="Issue a token for a machine that takes the place of this member (ID or name), which is"
    " down and has lost its data. Nothing changes until that machine joins.",
)
@click.option(
    "--address",
    metavar="HOST[:PORT]",
    default="",
    help="Address at which other nodes reach this one; applies when the first node is added."
    " Default: the address of the default route, port 2380.",
)
def run(data_dir: Path, renew: str, replace: str | None, address: str) -> None:
    """Print the command that joins another machine to this cluster.

    Run this on a voter. The command contains a secret token, which admits one node and expires
    after 15 minutes.
    """
    if replace is not None and (renew or not replace):
        raise CommandUsageError("--replace needs a member, and cannot be used with --renew")
    request = AddNodeRequest(renew, address, replace or "")
    answer = node_at(data_dir_to_change(data_dir)).call(ADD_NODE, request)
    is_service = (
        service_settings.is_installed() and data_dir.resolve() == service_data_dir().resolve()
    )
    by_setup = " --setup-for=" in answer.command and " --install-service" in answer.command
    options = replacing_options(data_dir) if by_setup and not (renew or replace) else []
    command = " ".join([answer.command, *options])
    command = as_root(command) if by_setup else command
    is_new_at_terminal = by_setup and sys.stdout.isatty() and not (renew or replace or options)
    host = answer.address.rpartition(":")[0]
    if is_new_at_terminal and (join := microk8s_join(data_dir, host)):
        say(f"{command} && {as_root(join)}")
        _hint("This abandons the cluster that MicroK8s has on that machine, with all its objects.")
    else:
        say(command)
    minutes = max(1, round((answer.expires_ms / 1000 - time.time()) / 60))
    where = "on that member, with its --data-dir" if renew else "on the node to add"
    if replace:
        where = "on the replacing machine"
        where += "" if by_setup else ", with --install-service or the node's usual flags"
    _hint(f"Run it {where}. The token can be used once, within {minutes} minutes.")
    has_defaults = is_service and data_dir.resolve() == SERVICE_DATA_DIR.resolve()
    implied = ("--name", "--data-dir") if has_defaults else ()
    if machine_flags := [flag for flag in answer.machine_flags if flag not in implied]:
        _hint(
            "These flags of this node belong to one machine, and are not in the command:"
            f" {', '.join(machine_flags)}. Add those that the new node needs."
        )
    if needed := list(_needed_first(answer.command, by_setup=by_setup)):
        _hint(f"That machine first needs {', '.join(needed)}.")
    if not (renew or by_setup):
        for line in added_node_lines(data_dir):
            _hint(line)
    is_guarded = is_service and service_setting("initial-cluster-state") not in ("", "new")
    if not (renew or replace or is_guarded or os.path.exists(data_dir / JOINED_NAME)):
        _hint(
            "Make sure that this node's flags include --initial-cluster-state=existing: otherwise,"
            " on an empty or unmounted disk, it begins a second cluster."
        )
    if is_local(answer.address):
        _hint(
            f"{answer.address} is reachable only from this machine: to join other machines,"
            " restart this node with a peer URL that they can reach."
        )
    _warn_of_local_name(data_dir, host)


def _needed_first(command: str, *, by_setup: bool) -> Iterator[str]:
    """What the join command names, but does not fetch."""
    flags = dict(word.partition("=")[::2] for word in shlex.split(command) if word.startswith("--"))
    fetched = [str(path) for path in MANAGED_FILES.values()] if by_setup else []
    files = [path for flag, path in flags.items() if flag.endswith("-file") and path not in fetched]
    backup_to = flags.get("--backup-to", "")
    if (folder := BackupUrl(backup_to).written_path).is_absolute() and folder != SERVICE_BACKUP_DIR:
        yield f"the share with {folder}, mounted" if by_setup else f"the folder {folder}"
    elif BackupUrl(backup_to).is_object_store:
        credentials = credentials_for(backup_to, service_variables())
        files += [
            credentials[name] for name in ("AWS_CA_BUNDLE", *CLOUD_FILES) if name in credentials
        ]
        if not by_setup:
            yield "the object store's credentials"
    yield from (f"a copy of {path}" for path in files)


def _warn_of_local_name(data_dir: Path, name: str) -> None:
    """Debian's /etc/hosts gives the machine's own name the address 127.0.1.1."""
    with suppress(KvshimError):  # the join command is already printed
        note = read_member(data_dir)
        if note is not None and (host := note.own_names.get(name, "")).startswith(("127.", "::1")):
            say(
                f"Warning: {name} resolves to {host} here, so other machines cannot reach this"
                " node. Correct that name in /etc/hosts, and restart the node.",
                file=sys.stderr,
            )


def _hint(text: str) -> None:
    """Print a hint on a terminal only; scripts read the command from stdout."""
    if sys.stderr.isatty():
        say(text, file=sys.stderr)
