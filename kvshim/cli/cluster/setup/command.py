"""`kvshim setup`: makes this machine a production node, or changes one (ADR 0072)."""

import os
import platform
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import click

from kvshim.base.errors import CommandUsageError
from kvshim.base.text import shell
from kvshim.cli import service
from kvshim.cli.admin_options import FilePath, run_command
from kvshim.cli.cluster.setup import ordering, refusals
from kvshim.cli.cluster.setup.actions import ACTIONS, SetupAction
from kvshim.cli.cluster.setup.choices import (
    Choices,
    asks_questions,
    clusters_with_backups,
    holds_backups,
)
from kvshim.cli.cluster.setup.completion import complete, complete_fetch, described, say_fetched
from kvshim.cli.cluster.setup.moving import SetupMove, refuse_running_move, unattended
from kvshim.cli.cluster.setup.plan import SetupPlan
from kvshim.cli.cluster.setup.target import detected
from kvshim.cli.output import outliving_reader, say
from kvshim.config import ClusterState, SetupFor
from kvshim.config.environment import as_flags
from kvshim.config.flag import Passing
from kvshim.config.flag_tables import names_with
from kvshim.config.managed_files import FETCHED_FLAGS, KEY_FLAG, RETENTION_FLAGS
from kvshim.config.service_variables import SERVICE_BACKUP_DIR
from kvshim.machine.facts import service_settings
from kvshim.machine.facts.state import STATE_FLAG, Host, HostState
from kvshim.machine.migration.move import flags_for_import, own_clusters
from kvshim.pki.files import Pki

CLIENT_SETTINGS: Final = {"client-tls": "true", "listen-client-urls": "https://0.0.0.0:2379"}
"""Without an advertised address, each start detects the machine's."""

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
@click.option("--dry-run", is_flag=True, help="Show the files that would be written.")
@click.argument("flags", nargs=-1, type=click.UNPROCESSED)
def _setup(
    *,
    flags: Sequence[str],
    member: str | None,
    overwrite: bool,
    new_cluster: bool,
    moves: bool,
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
    chooses = no_backups or no_encryption or new_key or credentials_file or new_cluster
    _refuse_contradictions(
        given, member, chooses=bool(chooses), no_backups=no_backups, overwrite=overwrite
    )
    plan = _plan(given)
    refuse_running_move()
    host = Host.read(plan.config, plan.saved)
    may_move = (moves or dry_run or sys.stdin.isatty()) and not (new_cluster or member)
    action = _action(plan, host, new_cluster=new_cluster, fetches=bool(member), may_move=may_move)
    if action is SetupAction.CHANGE and not member:
        others = ordering.other_members(plan)
        if missed := ordering.missed_changes(plan.saved, others):
            say_fetched(*missed, dry_run=dry_run)
            if dry_run and missed[1].shared_changes:
                return 0
            if not dry_run:
                complete_fetch(missed[1])
                plan = _plan(given)
        if chooses or given.keys() & FETCHED_FLAGS or asks_questions(plan):
            chosen = [*given, *["backup-to"] * no_backups, *[KEY_FLAG] * new_key]
            ordering.require_same_backups(plan, others, chosen)
        elif conflict := ordering.changed_apart(plan, others):
            say(f"Warning: {conflict}")
    _choose_clients(plan, host, has_served=action is SetupAction.CHANGE)
    move = None if member else _move(plan, host, action, asks=not (moves or dry_run))
    if member:
        ordering.fetch_into(plan, member, overwrites=overwrite)
        say_fetched(member, plan, dry_run=dry_run)
    else:
        choices = Choices(
            plan, given, no_backups, no_encryption, new_key, credentials_file, dry_run
        )
        choices.choose_destination(is_new_cluster=host.begins_cluster)
        url = plan.settings.get("backup-to")
        if action is SetupAction.FOUND and not new_cluster and url and holds_backups(url):
            raise refusals.no_new_cluster(host, plan.settings, plan.saved)
        if url and host.begins_cluster and (move or host.is_switched_to_import):
            _refuse_other_backups(url, host)
        choices.choose_key()
        choices.refuse_dropped_protections()
        choices.choose_recipients()
        ordering.count_change(plan, given.keys() & RETENTION_FLAGS)
    if host.begins_cluster:
        plan.settings.setdefault("name", platform.node() or plan.config.name)
    state = plan.config.initial_cluster_state.without_founding
    plan.settings[STATE_FLAG] = (state if host.has_data or move else ClusterState.NEW).value
    if dry_run:
        files = [f"  {line}" for line in described(plan, host)]
        say("Without --dry-run, this would write:" if files else "Nothing would change.", *files)
        return 0
    if move is None:
        return complete(plan, host, has_fetched=bool(member))
    plan.save_key()
    with unattended(), move.switched():
        return complete(plan, Host.read(plan.config, plan.saved), has_fetched=False, move=move)


def _refuse_contradictions(
    given: Mapping[str, str],
    member: str | None,
    *,
    chooses: bool,
    no_backups: bool,
    overwrite: bool,
) -> None:
    if member and (chooses or given.keys() & FETCHED_FLAGS):
        raise CommandUsageError("--from takes that member's settings, so pass no others with it")
    if no_backups and given.get("backup-to"):
        raise CommandUsageError("--no-backups and --backup-to cannot be used together")
    if overwrite and not member:
        raise CommandUsageError("--overwrite needs --from")


def _move(plan: SetupPlan, host: Host, action: SetupAction, *, asks: bool) -> SetupMove | None:
    """The move to begin or to finish. Raises `KvshimError` for a refusal."""
    if action is SetupAction.MOVE:
        return SetupMove.offered(plan, host, asks=asks)
    if host.is_switched_to_import and host.state is HostState.UNSERVED:
        plan.settings = flags_for_import(host.data_dir) | plan.settings
    is_by_setup = host.is_switched_to_import or "setup-for" in plan.saved
    return SetupMove.unfinished(host) if is_by_setup else None


def _refuse_other_backups(url: str, host: Host) -> None:
    if clusters_with_backups(url) - own_clusters(host.data_dir):
        raise refusals.used_destination(url)


def _action(
    plan: SetupPlan, host: Host, *, new_cluster: bool, fetches: bool, may_move: bool = False
) -> SetupAction:
    """What to do on this machine. Raises `KvshimError` for a refusal."""
    action = ACTIONS[host.state].setup
    if new_cluster and host.has_data:
        raise refusals.holds_cluster(host)
    if action is SetupAction.MOVE and not (may_move and host.kubernetes.has_run):
        raise refusals.other_store(host, names_move=not (new_cluster or fetches))
    if action is SetupAction.REFUSE_BYPASSED:
        raise refusals.bypassed(host)
    if fetches and not Pki.of(host.data_dir).exists():
        raise CommandUsageError(
            "this machine is not a member: run `kvshim add-node` on a voter, and run the printed"
            " command here"
        )
    if action is SetupAction.FOUND_IF_TOLD and not new_cluster:
        raise refusals.no_new_cluster(host, plan.settings, plan.saved)
    return action


def _plan(given: Mapping[str, str]) -> SetupPlan:
    """The service's settings with the given ones. Raises `KvshimError` if there can be none."""
    service.require_root_and_systemd()
    saved = service_settings.saved_settings()
    if file := given.get("config-file") or saved.get("config-file"):
        raise CommandUsageError(
            f"the service reads all its settings from {file}: change them there"
        )
    if given.get("datastore-endpoint") or saved.get("datastore-endpoint"):
        raise CommandUsageError(
            "a front end cannot use `kvshim setup`: run `kvshim install-service`"
        )
    plan = SetupPlan(saved, {**saved, **given})
    if (plan.settings.get("setup-for") or "none").lower() == SetupFor.NONE.value:
        if (found := detected()) is SetupFor.NONE:
            raise CommandUsageError(
                "name the distribution: pass --for k3s, --for k0s or --for kubeadm"
            )
        plan.settings["setup-for"] = found.value
    service.check(plan.config.data_dir)
    return plan


def _choose_clients(plan: SetupPlan, host: Host, *, has_served: bool) -> None:
    """Plan the client URLs and their TLS.

    A service that has served its data keeps the addresses that its clients use.
    """
    if not has_served and not plan.settings.keys() & names_with(Passing.WITH_TLS):
        plan.settings |= CLIENT_SETTINGS
    if not plan.config.client_tls.uses_cluster_ca and not host.uses_kvshim:
        flags = shell(*(f"--{name}={text}" for name, text in CLIENT_SETTINGS.items()))
        raise CommandUsageError(
            f"{host.kubernetes.name} needs a certificate from this node, whose clients use none: if"
            f" no other client depends on that, add {flags}"
        )
