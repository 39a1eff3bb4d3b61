"""The steps of `kvshim join` for a cluster that `kvshim setup` has made."""

import time
from collections.abc import Sequence

from kvshim.backup.destination.destinations import DestinationError
from kvshim.base.advice import Step
from kvshim.base.cancellation import run_cancellable
from kvshim.cluster.joining.joiner import is_first_node, is_running_at, url_of
from kvshim.cluster.membership.joined import Joined
from kvshim.cluster.membership.setup_messages import SetupRequest
from kvshim.config.backup_url import BackupUrl
from kvshim.config.managed_files import RETENTION_FLAGS
from kvshim.config.model import Config
from kvshim.config.own_host import is_own_host
from kvshim.config.url import parse_url
from kvshim.machine.dialog import Dialog
from kvshim.machine.facts import service_settings
from kvshim.machine.facts.state import Host
from kvshim.machine.services import service_user
from kvshim.machine.services.guard import ProcedureGuard
from kvshim.machine.setup import ordering, refusals
from kvshim.machine.setup.actions import ACTIONS, SetupAction
from kvshim.machine.setup.choices import NotMounted, prepare_folder, require_share
from kvshim.machine.setup.completion import complete, say_fetched
from kvshim.machine.setup.fetching import adopt, fetch
from kvshim.machine.setup.plan import SetupPlan
from kvshim.pki.files import Pki
from kvshim.pki.tokens import JoinToken
from kvshim.store.backend.member_file import WaitReason, read_member


def check_before_joining(
    dialog: Dialog, config: Config, token: JoinToken, address: str, *, replaces: bool
) -> None:
    """Raise `KvshimError` before the token is spent, if the join could not be completed."""
    host = Host.read(config, service_settings.saved_settings())
    action = ACTIONS[host.state].join
    if action in (SetupAction.JOIN_IF_OWN_DATA, SetupAction.REFUSE_BYPASSED) and not replaces:
        _refuse_foreign_data(host, token, address)
    if action is SetupAction.REFUSE_OTHER_STORE and not host.awaits_microk8s_join:
        raise refusals.other_store(host, refusals.MOVE_BY_SETUP)
    if action is SetupAction.REFUSE_BYPASSED and not host.awaits_microk8s_join:
        raise refusals.bypassed(host)
    if config.backup is None or (folder := BackupUrl(config.backup.url).folder) is None:
        return
    try:
        require_share(dialog, folder)
    except NotMounted:
        elsewhere = "on a member, pass another --backup-to to `kvshim setup`"
        steps = [
            Step("mount its share, and run this command again"),
            Step(elsewhere, condition="if this machine cannot mount it"),
        ]
        raise DestinationError(
            f"the cluster's backups go to {folder}, which is not on a mounted share or disk here"
        ).with_advice(steps) from None
    prepare_folder(
        dialog, folder, service_user.planned_uid(folder, service_settings.saved_settings())
    )


def has_been_member(config: Config, token: JoinToken, *, replaces: bool) -> bool:
    """Was this node in the token's cluster?

    One that has lost its data has no certificate to show it.
    """
    pki = Pki.of(config.data_dir)
    return pki.ca_fingerprint() == token.ca_fingerprint if pki.exists() else replaces


def _refuse_foreign_data(host: Host, token: JoinToken, address: str) -> None:
    """Refuse a data directory that is not this joining node's.

    The operator may have run `kvshim setup` here too, or cloned a member's machine.
    """
    pki = Pki.of(host.data_dir)
    if not pki.exists():
        return
    if pki.ca_fingerprint() != token.ca_fingerprint:
        raise refusals.own_cluster(host)
    if (note := read_member(host.data_dir)) and note.wait.kind is WaitReason.RECOVERED:
        raise refusals.replaced_cluster(host)
    if (joined := Joined.load(host.data_dir)) is None:
        if is_first_node(host.data_dir) and pki.node().holds(time.time()):  # else it may renew
            if is_own_host(url_of(address).host):
                raise refusals.inviting_member()
            raise refusals.clone(host, "the cluster's first node")
        return
    for url in map(parse_url, joined.peer_urls):
        if not is_own_host(url.host) and run_cancellable(is_running_at(pki, url)):
            raise refusals.clone(host, f"the member that is running at {url.address}")


def complete_join(
    guard: ProcedureGuard,
    flags: Sequence[str],
    address: str,
    joined: Joined | None,
    *,
    was_member: bool,
) -> int:
    """Set up a node that has joined through `address`, and return the exit code.

    `was_member` says that its settings are this cluster's, and so may be newer than the others'.
    """
    plan = SetupPlan(service_settings.saved_settings(), service_settings.settings_in(flags))
    voters = [
        url for m in (joined.members if joined else ()) if not m.learner for url in m.peer_urls
    ]
    reply = fetch(plan.config.data_dir, [address, *voters], SetupRequest())
    if was_member and plan.saved:
        ordering.fetch_again(plan, reply)
    else:
        adopt(plan, reply)
        # Where no member has such a flag, one that is left from another cluster would decide.
        plan.settings |= {flag: "" for flag in RETENTION_FLAGS if not reply.settings.get(flag)}
    if "setup-for" in plan.saved or (was_member and plan.saved):
        say_fetched(guard, address, plan)
    return complete(guard, plan, Host.read(plan.config, plan.saved), has_fetched=True)
