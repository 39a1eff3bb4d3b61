"""`kvshim setup`: makes this machine a production node, or changes one (ADR 0072)."""

from __future__ import annotations

import os
import platform
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NoReturn

import click

from kvshim.base.advice import Step, under
from kvshim.base.errors import KvshimError
from kvshim.base.text import shell
from kvshim.cli import service
from kvshim.cli.admin_options import CommandUsageError, FilePath, run_command
from kvshim.cli.backup_source import folder_of
from kvshim.cli.cluster.setup.choices import Choices, holds_backups, require_share
from kvshim.cli.cluster.setup.completion import complete, described, was_founded
from kvshim.cli.cluster.setup.fetching import adopt, fetch
from kvshim.cli.cluster.setup.plan import SetupPlan
from kvshim.cli.cluster.setup.target import SetupTarget, detected
from kvshim.cli.output import outliving_reader, say
from kvshim.cluster.membership.setup_messages import SetupRequest
from kvshim.config import ClusterState, SetupFor
from kvshim.config.environment import as_flags
from kvshim.config.flag import Passing
from kvshim.config.flag_tables import names_with
from kvshim.config.managed_files import FETCHED_FLAGS
from kvshim.config.service_variables import SERVICE_BACKUP_DIR
from kvshim.host import service_settings, service_state
from kvshim.pki.files import Pki

CLIENT_SETTINGS: Final = {"client-tls": "true", "listen-client-urls": "https://0.0.0.0:2379"}
"""Without an advertised address, each start detects the machine's."""

_STATE: Final = "initial-cluster-state"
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
    "--new-cluster",
    is_flag=True,
    help="Start an empty cluster, although this machine or the destination has had another.",
)
@click.option("--dry-run", is_flag=True, help="Show the files that would be written.")
@click.argument("flags", nargs=-1, type=click.UNPROCESSED)
def _setup(
    *,
    flags: Sequence[str],
    member: str | None,
    new_cluster: bool,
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

    It ends with a backup, a test message and the line of `kvshim status --check`, and exits as that
    does. To add machines, run `kvshim add-node`.
    """
    named = [f"--{name.replace('_', '-')}={v}" for name, v in settings.items() if v is not None]
    given = service_settings.settings_in(as_flags([*flags, *named], os.environ))
    chooses = no_backups or no_encryption or new_key or credentials_file or new_cluster
    if member and (chooses or given.keys() & FETCHED_FLAGS):
        raise CommandUsageError("--from takes that member's settings, so pass no others with it")
    if no_backups and given.get("backup-to"):
        raise CommandUsageError("--no-backups and --backup-to cannot be used together")
    plan = _plan(given)
    data_dir = plan.config.data_dir
    founds = not service_settings.holds_data(data_dir)
    target = SetupTarget(plan.config.setup_for, node_has_data=not founds)
    target.refuse_other_store()
    if member and not Pki.of(data_dir).exists():
        raise CommandUsageError(
            "this machine is not a member: run `kvshim add-node` on a voter, and run the printed"
            " command here"
        )
    if new_cluster and not founds:
        raise CommandUsageError(f"{data_dir} already holds a cluster: omit --new-cluster")
    if founds and not new_cluster:
        _refuse_if_used(plan, target)
    # An interrupted first run has left data, but no service.
    has_served = not founds and (
        _STATE in plan.saved or service_state.is_enabled() or target.has_run
    )
    is_new_cluster = founds or (not has_served and was_founded(data_dir))
    _choose_clients(plan, target, has_served=has_served)
    if member:
        adopt(plan, fetch(data_dir, [member], SetupRequest()))
        if (url := plan.changed.get("backup-to")) and (folder := folder_of(url)):
            require_share(folder)
    else:
        choices = Choices(
            plan, given, no_backups, no_encryption, new_key, credentials_file, dry_run
        )
        choices.choose_destination(is_new_cluster=is_new_cluster)
        url = plan.settings.get("backup-to")
        if founds and not new_cluster and url and holds_backups(url):
            _refuse_to_found(plan, f"{url} holds backups of a cluster")
        choices.choose_key()
        choices.choose_recipients()
    if is_new_cluster:
        plan.settings.setdefault("name", platform.node() or plan.config.name)
    state = ClusterState.NEW if founds else plan.config.initial_cluster_state.without_founding
    plan.settings[_STATE] = state.value
    if dry_run:
        files = [f"  {line}" for line in described(plan, target)]
        say("Without --dry-run, this would write:" if files else "Nothing would change.", *files)
        return 0
    return complete(plan, target, has_fetched=bool(member))


def _plan(given: Mapping[str, str]) -> SetupPlan:
    """The service's settings with the given ones. Raises `KvshimError` if there can be none."""
    service.require_root_and_systemd()
    saved = service_settings.settings_in(service_settings.with_service_settings([]))
    if file := given.get("config-file") or saved.get("config-file"):
        raise CommandUsageError(
            f"the service reads all its settings from {file}: change them there"
        )
    if given.get("datastore-endpoint") or saved.get("datastore-endpoint"):
        raise CommandUsageError(
            "a front end cannot use `kvshim setup`: run `kvshim install-service`"
        )
    plan = SetupPlan(saved, {**saved, **given})
    if plan.config.setup_for is SetupFor.NONE:
        if (found := detected()) is SetupFor.NONE:
            raise CommandUsageError(
                "name the distribution: pass --for k3s, --for k0s or --for kubeadm"
            )
        plan.settings["setup-for"] = found.value
    service.check(plan.config.data_dir)
    return plan


def _choose_clients(plan: SetupPlan, target: SetupTarget, *, has_served: bool) -> None:
    """A service that has served its data keeps the addresses that its clients use."""
    if not has_served and not plan.settings.keys() & names_with(Passing.WITH_TLS):
        plan.settings |= CLIENT_SETTINGS
    if not plan.config.client_tls.uses_cluster_ca and not target.uses_kvshim:
        flags = shell(*(f"--{name}={text}" for name, text in CLIENT_SETTINGS.items()))
        raise CommandUsageError(
            f"{target.name} needs a certificate from this node, whose clients use none: if no other"
            f" client depends on that, add {flags}"
        )


def _refuse_if_used(plan: SetupPlan, target: SetupTarget) -> None:
    state = ClusterState(plan.saved.get(_STATE) or ClusterState.NEW.value)
    if target.has_used_kvshim:
        _refuse_to_found(plan, f"{target.name} has used kvshim on this machine")
    if state is state.without_founding:
        _refuse_to_found(plan, "the kvshim service has had data on this machine")


def _refuse_to_found(plan: SetupPlan, reason: str) -> NoReturn:
    data_dir = plan.config.data_dir
    source = plan.settings.get("backup-to") or "BACKUPS"
    restore = shell("kvshim", "restore", "--from", source, "--data-dir", data_dir)
    if key_file := plan.settings.get("backup-key-file"):
        restore += f" {shell('--key-file', key_file)}"
    join = [
        Step("run `kvshim add-node` on a voter, with --replace NAME if this was a member"),
        Step("run the printed `kvshim join` here"),
    ]
    steps = [
        *under("if other members still run", join),
        Step("restore it", restore, condition="if the whole cluster is lost"),
        Step("repeat this command with --new-cluster", condition="if you want an empty cluster"),
    ]
    if _STATE in plan.saved:
        steps.insert(0, Step("mount it", condition="if the data's disk is not mounted"))
    raise KvshimError(
        f"{reason}, but {data_dir} has no data, so no new cluster was started"
    ).with_advice(steps)
