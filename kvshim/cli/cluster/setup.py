"""`kvshim setup`: makes this machine a production node, or changes one."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from kvshim.cli.admin_options import FilePath, run_command
from kvshim.cli.output import outliving_reader
from kvshim.cli.terminal import TERMINAL
from kvshim.config.environment import as_flags
from kvshim.config.model import SetupFor
from kvshim.config.service_variables import SERVICE_BACKUP_DIR
from kvshim.machine.backups.store_credentials import (
    credentials_among,
)
from kvshim.machine.facts import service_settings
from kvshim.machine.services.restart_consent import ALLOW_OUTAGE, ALLOW_OUTAGE_HELP
from kvshim.machine.setup.options import SetupOptions
from kvshim.machine.setup.procedure import set_up

_DISTRIBUTIONS: Final = [each.value for each in SetupFor if each is not SetupFor.NONE]


def run(arguments: Sequence[str]) -> int:
    with outliving_reader():
        return run_command(_setup, arguments)


@click.command("setup", context_settings={"ignore_unknown_options": True})
@click.option(
    "--for",
    "setup_for",
    type=click.Choice(_DISTRIBUTIONS, case_sensitive=False),
    help="The Kubernetes distribution. Default: the last one given, or the installed one.",
)
@click.option(
    "--backup-to",
    metavar="DIR|URL",
    help=f"Where backups go: a share, or s3://BUCKET/PATH. Default: {SERVICE_BACKUP_DIR}.",
)
@click.option("--no-backups", is_flag=True, help="Turn backups off.")
@click.option(
    "--credentials-file",
    type=FilePath(),
    metavar="FILE",
    help="File with the object store's variables, such as AWS_ACCESS_KEY_ID=….",
)
@click.option(
    "--backup-key-file", metavar="FILE", help="Encrypt backups with this key or passphrase."
)
@click.option("--new-key", is_flag=True, help="Generate a new backup key. The old keys are kept.")
@click.option("--no-encryption", is_flag=True, help="Use a share or a bucket without a key.")
@click.option("--notify-file", metavar="FILE", help="File of Apprise URLs, for notifications.")
@click.option("--heartbeat-url-file", metavar="FILE", help="File with the heartbeat's URL.")
@click.option(
    "--from",
    "member",
    metavar="HOST:PORT",
    help="Fetch the settings for backups and notifications from this member.",
)
@click.option(
    "--overwrite", is_flag=True, help="With --from: take them even if this member's may be newer."
)
@click.option(
    "--new-cluster",
    is_flag=True,
    help="Start an empty cluster, although this machine or the destination has had another.",
)
@click.option(
    "--move",
    "moves",
    is_flag=True,
    help="Move the cluster of one K3s server on SQLite, or of one MicroK8s node, without asking.",
)
@click.option(ALLOW_OUTAGE, "allows_outage", is_flag=True, help=ALLOW_OUTAGE_HELP)
@click.option("--dry-run", is_flag=True, help="Show the files that would be written.")
@click.argument("flags", nargs=-1, type=click.UNPROCESSED)
def _setup(
    *,
    flags: Sequence[str],
    member: str | None,
    overwrite: bool,
    new_cluster: bool,
    moves: bool,
    allows_outage: bool,
    dry_run: bool,
    no_backups: bool,
    no_encryption: bool,
    new_key: bool,
    credentials_file: Path | None,
    **settings: str | None,
) -> int:
    """Make this machine a production node, with certificates, backups and notifications.

    It installs the service, and connects K3s, or prints the settings for k0s or kubeadm. At a
    terminal, it asks where backups and messages go. Run it again to change something; it also takes
    the node's flags. Needs root.

    If one K3s server or one MicroK8s node already runs here, it offers to move that cluster to
    kvshim, which is experimental. After an interruption, run the same command again.

    It ends with a backup, a test message and the line of `kvshim status --check`, and exits as that
    does. To add machines, run `kvshim add-node`.
    """
    named = [f"--{name.replace('_', '-')}={v}" for name, v in settings.items() if v is not None]
    given = service_settings.settings_in(as_flags([*flags, *named], os.environ))
    options = SetupOptions(
        given,
        member=member,
        overwrite=overwrite,
        new_cluster=new_cluster,
        moves=moves,
        allows_outage=allows_outage,
        dry_run=dry_run,
        no_backups=no_backups,
        no_encryption=no_encryption,
        new_key=new_key,
        credentials_file=credentials_file,
    )
    return set_up(TERMINAL, options, credentials_among(os.environ))
