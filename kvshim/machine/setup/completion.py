"""What `kvshim setup` and a join have in common: start the service, connect Kubernetes, check."""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Final

from kvshim.admin.calls import BACKUP_SETTINGS, Empty
from kvshim.admin.status import NodeStatus
from kvshim.admin.status_codes import StatusCode
from kvshim.base.advice import printed
from kvshim.base.text import duration_flag
from kvshim.cluster.membership.own_address import PEER_PORT
from kvshim.cluster.membership.role_steps import MemberRole
from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.config.backup_url import BackupUrl
from kvshim.config.managed_files import FETCHED_FLAGS, KEY_FLAG, MANAGED_FILES, RETENTION_FLAGS
from kvshim.config.model import Config, SetupFor
from kvshim.config.service_variables import SERVICE_BACKUP_DIR
from kvshim.config.url import parse_url
from kvshim.config.values import parse_duration
from kvshim.machine.dialog import Dialog
from kvshim.machine.facts import unfinished
from kvshim.machine.facts.local_node import node_at
from kvshim.machine.facts.replaced_clusters import awaited_clusters
from kvshim.machine.facts.state import Host, HostState
from kvshim.machine.kubernetes.sources import StoreEndpoint
from kvshim.machine.root_shell import as_root
from kvshim.machine.services import hook_drop_ins, k3s_drop_ins, systemd
from kvshim.machine.services.guard import ProcedureGuard, guarded
from kvshim.machine.setup import certificate, checks, refusals
from kvshim.machine.setup.k3s_token import K3sPreparation, prepare_k3s
from kvshim.machine.setup.moving import SetupMove
from kvshim.machine.setup.plan import SetupPlan
from kvshim.machine.setup.target import SetupTarget, local_endpoint
from kvshim.pki.files import Pki
from raft.paths import exists

_EMPTY_REVISION: Final = 1
"""That of a store that has never had a key."""


def described(plan: SetupPlan, host: Host) -> Iterator[str]:
    """The files that `complete` would write."""
    config, target = plan.config, SetupTarget(host)
    yield from plan.described()
    yield from hook_drop_ins.described(config.setup_for)
    if _needs_certificate(config, target):
        yield from map(str, target.files)
    if host.state is HostState.OTHER_STORE:
        yield f"{host.data_dir}, with the imported data"
        yield f"{host.kubernetes.name}'s settings, so that they name kvshim"
    elif file := target.settings_file(config):
        yield f"{file[0]}, with:"
        yield from (f"  {line}" for line in file[1].splitlines())
    yield from k3s_drop_ins.described(host.kubernetes)
    yield from target.notes()


def complete(
    guard: ProcedureGuard,
    plan: SetupPlan,
    host: Host,
    *,
    has_fetched: bool,
    move: SetupMove | None = None,
) -> int:
    """Carry out the plan, and return the exit code. Raises `KvshimError`."""
    config, target, was_node = plan.config, SetupTarget(host), host.state is HostState.NODE
    needs_certificate = _needs_certificate(config, target)
    follows_plan = move is None and target.has_run and host.kubernetes.awaits_certificate
    plan.carry_out(guard)
    is_restored = exists(unfinished.RESTORE)
    if move is None:  # a second restore would now lose writes
        guard.commit(unfinished.AFTER_SWAP if is_restored else None)
    hook_drop_ins.install(config.setup_for)
    status = checks.wait_for_data(guard, config)
    if needs_certificate:
        _issue_certificate(guard, config, target, status)
    target.write_settings(config)
    k3s_drop_ins.write_leases(guard, host.kubernetes)
    if move is not None:
        move.start_api_server(guard)
    client = _client(config, target)
    failures = list(checks.refusal_of(client))
    k3s = prepare_k3s(guard, target.kind, is_serving=status.health.can_write and not failures)
    failures += k3s.problems
    if not (k3s.problems or k3s.awaits_rotation):  # or the next `setup` tries again
        systemd.remove(unfinished.RESTORE)
    if move is None:
        guard.finish()
    if "listen-client-urls" in plan.changed:
        guard.say(*_port_lines(config, status))
    if was_node and (retention := list(_retention_lines(plan))):
        guard.say(*retention)
    failures += checks.failures(guard, config, status)
    if move is not None:
        failures += move.failures(guard, config)
        guard.finish()
    if not target.has_run and not failures:
        failures += k3s_drop_ins.take_settings(guard, host.kubernetes, client)
    problems = [f"Problem: {each}" for each in failures]

    for_others = [] if has_fetched else list(_fetch_lines(plan, status))
    next_steps: list[str] = []
    if not target.has_run and not problems:
        next_steps += _install_lines(guard, host, target, config, status, k3s=k3s)
    elif host.awaits_microk8s_join:
        next_steps.append(
            "Next, MicroK8s must join. A pasted `&& microk8s join` does that only if this ends with"
            " OK. Otherwise:"
        )
        next_steps += printed(refusals.MICROK8S_JOIN)
    elif target.has_run and not is_restored and move is None:
        next_steps += target.connect_lines(
            has_new_certificate=needs_certificate, follows_plan=follows_plan
        )
    if is_restored:
        next_steps += _restored_lines(target, config)
    to_keep = [] if has_fetched else list(_keep_lines(plan, target, is_move=bool(move)))
    for lines in filter(None, (to_keep, next_steps, for_others, problems)):
        guard.say("", *lines)
    guard.say("")
    ending = {StatusCode.OWN_STORE: host.awaits_microk8s_join, StatusCode.K3S_TOKEN: k3s.will_ask}
    return checks.verdict(
        guard,
        config,
        [StatusCode.UNFINISHED, *filter(ending.get, ending)],
        has_failed=bool(problems),
        awaits_others=bool(for_others),
    )


def say_fetched(dialog: Dialog, address: str, plan: SetupPlan, *, dry_run: bool = False) -> None:
    if changes := plan.shared_changes:
        verb = "Without --dry-run, this would first fetch" if dry_run else "Fetching"
        dialog.say(f"{verb} these changes from {address}:", *(f"  {change}" for change in changes))


def complete_fetch(dialog: Dialog, plan: SetupPlan) -> None:
    """Carry out a plan that only fetches, before another one. Raises `KvshimError`."""
    with guarded(dialog) as guard:
        plan.carry_out(guard)
    if plan.changed.keys() & RETENTION_FLAGS:
        checks.wait_for_data(dialog, plan.config)
        dialog.say(*_retention_lines(plan))


def _install_lines(
    guard: ProcedureGuard,
    host: Host,
    target: SetupTarget,
    config: Config,
    status: NodeStatus,
    *,
    k3s: K3sPreparation,
) -> Iterator[str]:
    is_alone = len(status.view.members) == 1
    is_empty = is_alone and status.view.revision == _EMPTY_REVISION
    yield from target.notes()
    lines = partial(target.install_lines, config, is_empty=is_empty)
    if k3s.will_ask:  # they depend on the answer
        guard.afterwards.append(lambda dialog: None if k3s.lacks_token else dialog.say(*lines()))
    else:
        yield from lines()
    if k3s.awaits_rotation:
        yield (
            "K3s then changes to its latest token, and restarts. Once `kvshim status` says OK,"
            f" `{as_root('kvshim add-node')}` prints the join command for each other server."
        )
    if is_alone and not is_empty and host.state is HostState.NODE:
        yield (
            f"For an empty cluster instead, `{as_root('kvshim setup --new-cluster')}` prints the"
            " steps."
        )


def _needs_certificate(config: Config, target: SetupTarget) -> bool:
    if not config.client_tls.uses_cluster_ca:
        return False
    return certificate.needs_certificate(target.files, config.data_dir)


def _client(config: Config, target: SetupTarget) -> StoreEndpoint | None:
    """The node as the API server reaches it, if that is with a certificate of the cluster's CA."""
    if config.client_tls.uses_cluster_ca and exists(target.files.certificate):
        return StoreEndpoint.of(local_endpoint(config), *target.files)
    return None


def _issue_certificate(
    dialog: Dialog, config: Config, target: SetupTarget, status: NodeStatus
) -> None:
    voters = (m for m in status.view.members if m.role == MemberRole.VOTER.value)
    certificate.issue(target.files, config.data_dir, [url for m in voters for url in m.peer_urls])
    dialog.say(f"Issued the API server's certificate in {target.files.certificate.parent}.")


def _own_peer_address(status: NodeStatus) -> str:
    own = (m for m in status.view.members if m.id == status.view.member_id)
    urls = (parse_url(url) for member in own for url in member.peer_urls)
    return next((url.address for url in urls if url.tls), "")


def _port_lines(config: Config, status: NodeStatus) -> Iterator[str]:
    if ports := [url.port for url in config.listen_client_urls if url.tls and not url.is_local]:
        peer_port = _own_peer_address(status).rpartition(":")[2] or PEER_PORT
        yield (
            f"Other machines can reach port {ports[0]}, for clients, and port {peer_port}, for"
            " members. Both require certificates."
        )


def _restored_lines(target: SetupTarget, config: Config) -> Iterator[str]:
    if target.kind is not SetupFor.K3S and target.has_run:
        yield from target.restart_lines("so that it uses the restored cluster")
    yield f"Once all servers run, restart {target.on_workers}: its caches are newer than the data."
    if awaited_clusters(config.data_dir):
        yield (
            "The pods of a server that has not joined are evicted after about five minutes."
            f" `{as_root('kvshim add-node')}` prints its join command."
        )


def _retention_lines(plan: SetupPlan) -> Iterator[str]:
    """Say so if a retention that was just set is not the one in force.

    The longest retention of all members is in force.
    """
    config = plan.config
    if config.backup is None or not plan.changed.keys() & RETENTION_FLAGS:
        return
    with suppress(AdminError):
        node = node_at(config.data_dir).call(BACKUP_SETTINGS, Empty())
        in_force = dict(zip(RETENTION_FLAGS, (node.keep_ms, node.keep_daily_ms), strict=True))
        texts = {flag: duration_flag(ms / 1000) for flag, ms in in_force.items()}
        flags = " ".join(f"--{flag}={text}" for flag, text in texts.items())
        yield f"The retention in force is {flags}."
        own = ((plan.settings.get(flag), text) for flag, text in texts.items())
        if any(wanted and parse_duration(wanted) < parse_duration(text) for wanted, text in own):
            yield "A shorter one takes effect once every member has fetched it."


def _keep_lines(plan: SetupPlan, target: SetupTarget, *, is_move: bool) -> Iterator[str]:
    backup = plan.config.backup
    is_news = is_move or "backup-to" in plan.changed or MANAGED_FILES[KEY_FLAG] in plan.files
    if backup is None or (target.has_run and not is_news):
        return
    yield "To restore on new machines, keep these somewhere else:"
    if BackupUrl(backup.url).folder == SERVICE_BACKUP_DIR:
        keep = plan.settings.get("backup-keep")
        points = f"has restore points for {keep}, and " if keep else ""
        yield f"  - a copy of {backup.url}, which {points}is lost with this machine"
    else:
        credentials = "" if BackupUrl(backup.url).folder else ", with its endpoint and credentials"
        yield f"  - the address {backup.url}{credentials}"
    if backup.key_file is not None:
        yield f"  - the backup keys in {backup.key_file}"
    if target.kind is not SetupFor.K3S or backup.key_file is None:  # or the backups have it
        yield f"  - {target.to_keep}"


def _fetch_lines(plan: SetupPlan, status: NodeStatus) -> Iterator[str]:
    """What the other members need after a change."""
    changed = plan.changed.keys() - {"data-dir", "initial-cluster-state"}
    has_secrets = bool(plan.files or plan.credentials)
    if len(status.view.members) == 1 or not (changed or has_secrets):
        return
    address = _own_peer_address(status)
    if not address or not Pki.of(plan.config.data_dir).exists():
        yield "Run this command on each other member too, one at a time, with the same files."
        return
    if has_secrets or changed & {"setup-for", *FETCHED_FLAGS}:
        yield "Run this on each other member, one at a time:"
        distribution = f" --for {plan.config.setup_for.value}" * ("setup-for" in changed)
        yield f"  {as_root('kvshim setup')}{distribution} --from {address}"
    if others := sorted(changed - {"setup-for", *FETCHED_FLAGS}):
        yield f"Other members do not fetch these flags: {', '.join(f'--{n}' for n in others)}."
