"""The procedure of `kvshim setup`: it plans first, and then changes the machine."""

import platform
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from kvshim.base.errors import CommandUsageError
from kvshim.base.text import shell
from kvshim.cluster.membership.setup_messages import SetupReply
from kvshim.config.flag import Passing
from kvshim.config.flag_tables import names_with
from kvshim.config.managed_files import KEY_FLAG, RETENTION_FLAGS
from kvshim.config.model import ClusterState, SetupFor
from kvshim.machine.backups.store_credentials import StoreCredentials, lend
from kvshim.machine.dialog import Dialog
from kvshim.machine.facts import service_settings, unfinished
from kvshim.machine.facts.state import STATE_FLAG, Host, HostState
from kvshim.machine.facts.unfinished import Unfinished
from kvshim.machine.migration.move import flags_for_import, own_clusters
from kvshim.machine.services import service
from kvshim.machine.services.guard import guarded, refuse_running_procedure
from kvshim.machine.services.restart_consent import RestartConsent
from kvshim.machine.setup import ordering, refusals
from kvshim.machine.setup.actions import ACTIONS, SetupAction
from kvshim.machine.setup.choices import (
    Choices,
    asks_questions,
    clusters_with_backups,
    holds_backups,
)
from kvshim.machine.setup.completion import complete, complete_fetch, described, say_fetched
from kvshim.machine.setup.moving import SetupMove
from kvshim.machine.setup.options import SetupOptions
from kvshim.machine.setup.plan import SetupPlan
from kvshim.machine.setup.target import detected
from kvshim.pki.files import Pki

CLIENT_SETTINGS: Final = {"client-tls": "true", "listen-client-urls": "https://0.0.0.0:2379"}
"""Without an advertised address, each start detects the machine's."""


def set_up(dialog: Dialog, options: SetupOptions, credentials: StoreCredentials) -> int:
    """Make this machine a node, or change it. Returns the exit code. Raises `KvshimError`."""
    member, dry_run = options.member, options.dry_run
    lend(credentials)
    plan = _plan(options.given)
    refuse_running_procedure(dialog)
    host = Host.read(plan.config, plan.saved)
    may_move = (options.moves or dry_run or dialog.can_ask) and not (options.new_cluster or member)
    action = _action(
        plan, host, new_cluster=options.new_cluster, fetches=bool(member), may_move=may_move
    )
    restart = RestartConsent(dialog, options.allows_outage)
    if action is SetupAction.CHANGE and not member:
        others = ordering.other_members(plan)
        if missed := ordering.missed_changes(dialog, plan.saved, others):
            say_fetched(dialog, *missed, dry_run=dry_run)
            if dry_run and missed[1].shared_changes:
                return 0
            if not dry_run:
                if missed[1].needs_start:
                    restart.require()
                complete_fetch(dialog, missed[1])
                plan = _plan(options.given)
        _compare_with_others(dialog, options, plan, others)
    _choose_clients(plan, host, has_served=action is SetupAction.CHANGE)
    move = (
        None if member else _move(dialog, plan, host, action, asks=not (options.moves or dry_run))
    )
    if member:
        ordering.fetch_into(dialog, plan, member, overwrites=options.overwrite)
        say_fetched(dialog, member, plan, dry_run=dry_run)
    else:
        _choose(Choices(dialog, plan, options, credentials), host, action, moves=bool(move))
    if host.begins_cluster:
        plan.settings.setdefault("name", platform.node() or plan.config.name)
    state = plan.config.initial_cluster_state.without_founding
    plan.settings[STATE_FLAG] = (state if host.has_data or move else ClusterState.NEW).value
    if dry_run:
        files = [f"  {line}" for line in described(plan, host)]
        dialog.say(
            "Without --dry-run, this would write:" if files else "Nothing would change.", *files
        )
        return 0
    if plan.needs_start:
        restart.require()
    if not member and (url := plan.changed.get("backup-to")):  # it may have been an answer
        options = replace(options, given={**options.given, "backup-to": url})
    with guarded(dialog) as guard:
        if move is not None:
            plan.save_key()
            guard.begin(Unfinished("the move to kvshim", options.command))
            move.switch(guard)
            host = Host.read(plan.config, plan.saved)
        elif unfinished.noted() is None:  # that of an earlier procedure says more
            guard.begin(Unfinished("the setup", options.command))
        return complete(guard, plan, host, has_fetched=bool(member), move=move)


def _compare_with_others(
    dialog: Dialog, options: SetupOptions, plan: SetupPlan, others: Mapping[str, SetupReply]
) -> None:
    """Raises `KvshimError` if the change would cost another member its newer settings."""
    if options.chooses or asks_questions(dialog, plan):
        switched = [*["backup-to"] * options.no_backups, *[KEY_FLAG] * options.new_key]
        ordering.require_same_backups(plan, others, [*options.given, *switched])
    elif conflict := ordering.changed_apart(plan, others):
        dialog.say(f"Warning: {conflict}")


def _choose(choices: Choices, host: Host, action: SetupAction, *, moves: bool) -> None:
    """Plan the backups and the messages. Raises `KvshimError`."""
    plan, options = choices.plan, choices.options
    choices.choose_destination(is_new_cluster=host.begins_cluster)
    url = plan.settings.get("backup-to")
    if action is SetupAction.FOUND and not options.new_cluster and url and holds_backups(url):
        raise refusals.no_new_cluster(host, plan.settings, plan.saved)
    if url and host.begins_cluster and (moves or host.is_switched_to_import):
        _refuse_other_backups(url, host)
    choices.choose_key()
    choices.refuse_dropped_protections()
    choices.choose_recipients()
    ordering.count_change(plan, options.given.keys() & RETENTION_FLAGS)


def _move(
    dialog: Dialog, plan: SetupPlan, host: Host, action: SetupAction, *, asks: bool
) -> SetupMove | None:
    """The move to begin or to finish. Raises `KvshimError` for a refusal."""
    if action is SetupAction.MOVE:
        return SetupMove.offered(dialog, plan, host, asks=asks)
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
        raise refusals.other_store(
            host, None if new_cluster or fetches else refusals.MOVE_BY_REPEATING
        )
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
