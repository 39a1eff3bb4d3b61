"""The next steps that `kvshim restore` prints: start the node, add members, connect clients."""

import os
from collections.abc import Iterator, Sequence
from typing import Final

from kvshim.advice.detection import own_machine
from kvshim.advice.next_steps import next_steps
from kvshim.advice.node_setup import NodeSetup
from kvshim.advice.rejoining import JoinMethod, add_others
from kvshim.base.advice import printed
from kvshim.base.text import shell
from kvshim.cluster.operator.newest_data import AFTER_A_PAIR
from kvshim.config.checks import same_addresses
from kvshim.config.joiner_flags import flags_for_joiner
from kvshim.config.managed_files import credentials_for
from kvshim.config.model import BackupConfig
from kvshim.config.service_variables import SERVICE_BACKUP_DIR
from kvshim.config.url import is_local
from kvshim.machine.facts.replaced_clusters import awaited_clusters, replacing_options
from kvshim.machine.kubernetes.advice import new_certificate_lines
from kvshim.machine.restore.restore_flags import NodeFlags, client_urls
from kvshim.machine.root_shell import as_root
from kvshim.node.startup.restored_peers import needs_own_ca
from kvshim.recovery.offline.restored_member import TOKEN_SECONDS, OldCluster, RestoredMember

_IN_TIME: Final = f"within {TOKEN_SECONDS // 3600} h"
_OLD_USERS: Final = (
    "Users, passwords and roles are those of the backup: repeat any later change to them."
)


def new_cluster_lines(made: RestoredMember, *, is_rehearsal: bool) -> Iterator[str]:
    """The id and the revision of the new cluster, and who may use it."""
    if made.old.had_tie_breaker and not is_rehearsal:
        yield from AFTER_A_PAIR
    yield f"The new cluster is {made.cluster_id:x}, and starts at revision {made.revision}."
    yield "Earlier revisions are compacted, so watchers list again. Leases restart with a full TTL."
    if made.old.had_auth:
        yield _OLD_USERS
    else:
        yield "The backup requires no login. If you ran `etcdctl auth enable` later, run it again."


def lines_after_preview(made: RestoredMember) -> Iterator[str]:
    """Those of `new_cluster_lines` that ask for an action, and that no preview has."""
    if made.old.had_tie_breaker:
        yield from AFTER_A_PAIR
    if made.old.had_auth:
        yield _OLD_USERS


def start_lines(flags: NodeFlags, *, starts: bool, is_rehearsal: bool = False) -> Iterator[str]:
    """The command that starts the node."""
    command = ["kvshim", "install-service"] if flags.as_service else ["kvshim"]
    if is_rehearsal:
        command = as_root("kvshim").split()
    elif flags.by_setup:
        command = _setup_command(flags.config.backup)
    yield "Starting the node. To start it again later:" if starts else "Start the node:"
    yield f"  {shell(*command, *flags.arguments())}"


def _setup_command(backup: BackupConfig | None) -> list[str]:
    command = as_root("kvshim setup").split()
    if backup is None or backup.url == str(SERVICE_BACKUP_DIR):
        return command
    if command[0] == "sudo" and (names := credentials_for(backup.url, os.environ)):
        command.insert(1, f"--preserve-env={','.join(sorted(names))}")  # sudo-rs ignores -E
    return command if backup.key_file else [*command, "--no-encryption"]


def runner_lines(flags: NodeFlags, old: OldCluster, *, starts: bool) -> Sequence[str]:
    """The steps where the node's flags are not this command's to print; nothing elsewhere."""
    config = flags.config
    knows_flags = starts or flags.as_service or flags.in_file or config.peer_urls_given
    steps = next_steps(
        own_machine(config.data_dir, NodeSetup.of(config)),
        (member.name for member in old.members),
        rules_out_kubeadm=knows_flags or not _may_be_formed_by_flags(old),
    )
    if steps.is_complete or not steps.lines:
        return steps.lines
    data_dir = shell(f"--data-dir={config.data_dir.absolute()}")
    return [*steps.lines, f"Start it with its old flags and {data_dir}"]


def _unknown_flags_lines(flags: NodeFlags, old: OldCluster) -> Iterator[str]:
    """Advice about flags that may be missing from the printed commands."""
    if flags.in_file:
        yield "The node reads all settings from the config file: check the backup settings there."
    elif not any(member.HasField("retention") for member in old.members):
        yield (
            "The backup does not record the old flags: add any that are missing, such as"
            " --quota-backend-bytes, --auto-compaction-retention or --backup-keep."
        )


def by_hand_lines(
    flags: NodeFlags, made: RestoredMember | None, *, starts: bool, is_newest: bool = True
) -> Iterator[str]:
    """The steps for a node that this command knows how to start. `made` is None for a snapshot.

    A snapshot does not show how its cluster ran, so it gets the steps for every set-up.
    """
    old = made.old if made else OldCluster()
    has_others = len(old.members) != 1 and not flags.config.datastore_endpoint
    if has_others:
        yield "Do not restore on the other machines: each would become a separate cluster."
        yield "If they have the old cluster's data, stop their nodes, and move that data aside."
    elif not is_newest and not flags.config.datastore_endpoint:
        yield (
            "If members joined after that moment, do not restore on them: stop their nodes, move"
            " their data aside, and add them again with kvshim add-node or etcdctl member add."
        )
    yield from _old_flags_lines(flags, old, starts=starts)
    yield from start_lines(flags, starts=starts)
    yield from _unknown_flags_lines(flags, old) if made else _snapshot_flags_lines(flags)
    if has_others:
        yield from _member_lines(flags, made)
    yield from _client_lines(flags, old)


def _snapshot_flags_lines(flags: NodeFlags) -> Iterator[str]:
    if not flags.in_file:
        yield "A snapshot does not record the old flags: add any that are missing."
        if not flags.config.client_tls.available:
            yield "If you add --client-tls, clients need new certificates, since the CA is new."


def _member_lines(flags: NodeFlags, made: RestoredMember | None) -> Iterator[str]:
    config = flags.config
    if not needs_own_ca(config):
        yield "Add the other machines in turn, with empty data directories, by kubeadm join or:"
        yield "  etcdctl member add NAME --peer-urls=URL"
        return
    data_dir = f"--data-dir={config.data_dir.absolute()}"
    if made is None:
        yield "When the node runs, print a join command for each other machine:"
        yield f"  kvshim add-node {shell(data_dir)}"
        return
    yield f"On each other machine, with an empty data directory, run one of these {_IN_TIME}:"
    yield from _join_commands(flags, made)


def rejoin_lines(flags: NodeFlags, made: RestoredMember) -> Iterator[str]:
    """After a guided restore: the commands that do the same on the other machines."""
    data_dir = flags.config.data_dir
    awaited = (len(old.peers or ()) for old in awaited_clusters(data_dir))
    if not made.tokens or not (others := max(len(made.old.members) - 1, 0, *awaited)):
        return
    options = replacing_options(data_dir, made.rebuilt.predecessors[0].cluster_id)
    yield ""
    yield f"On each other machine, run a different one of these {_IN_TIME}:"
    yield from _join_commands(flags, made, *options)
    if others > len(made.tokens):
        yield f"For each further machine, `{as_root('kvshim add-node')}` prints one."


def _join_commands(flags: NodeFlags, made: RestoredMember, *options: str) -> Iterator[str]:
    data_dir = f"--data-dir={flags.config.data_dir.absolute()}"
    service_flags = ["--install-service"] if flags.as_service else []
    join = as_root("kvshim join") if flags.by_setup else "kvshim join"
    others = [*options, data_dir, *service_flags, *flags_for_joiner(flags.config)]
    here = made.address.address
    for token in made.tokens:
        yield f"  {join} {shell(here)}#{token.text} {shell(*others)}"
    if is_local(here):
        yield (
            f"{here} is reachable only from this machine: to join other machines, restore with"
            " --address."
        )


def _old_flags_lines(flags: NodeFlags, old: OldCluster, *, starts: bool) -> Iterator[str]:
    """The steps for members with peer flags, if the old cluster may have had such."""
    config = flags.config
    if starts or config.peer_urls_given or config.datastore_endpoint:
        return
    if not _may_be_formed_by_flags(old):
        return
    if len(old.members) == 1:
        yield (
            "If the old node ran with --initial-cluster or --peer-cert-file, start it with its old"
            " flags and --initial-cluster-state=existing instead of the command below."
        )
        return
    yield (
        "With --initial-cluster-state=auto or auto-join, skip the steps below: stop the other"
        " members, start this node with its usual flags, and start them on empty data directories."
    )
    yield "If the old members ran with --initial-cluster or --peer-cert-file, keep their flags:"
    machine = own_machine(config.data_dir)
    yield from printed([machine.start_alone(), *add_others(machine, JoinMethod.BY_FLAGS)])
    yield "Otherwise follow the steps below."


def _may_be_formed_by_flags(old: OldCluster) -> bool:
    urls = [url for member in old.members for url in member.peer_urls]
    has_joined = any(member.managed for member in old.members)
    return not has_joined and urls != ["http://localhost:2380"]


def _client_lines(flags: NodeFlags, old: OldCluster) -> Iterator[str]:
    """What clients need; nothing if they keep working."""
    config, before = flags.config, client_urls(old)
    served = config.advertise_client_urls
    if flags.by_setup:  # it gives each API server its certificate and its address
        return
    if before and not any(same_addresses([one], [other]) for one in before for other in served):
        yield (
            f"Clients reached the old members at {','.join(map(str, before))}, but this node serves"
            f" {','.join(map(str, served))}: change the clients, or --listen-client-urls and"
            " --advertise-client-urls."
        )
    if config.client_tls.auto_tls:
        yield "--auto-tls creates a new server certificate: update clients that trust the old one."
    if not config.client_tls.uses_cluster_ca:
        return
    yield "The cluster has a new CA, so clients are refused until they have new certificates."
    yield from new_certificate_lines(config.data_dir)
    if any(url.tls for url in before) and not any(member.shared_flags for member in old.members):
        yield (
            "If the old members ran with --cert-file, use their TLS flags instead of --client-tls:"
            " then clients keep their certificates."
        )


def rehearsal_lines(flags: NodeFlags) -> Iterator[str]:
    """How to inspect a rehearsal, and how to remove it."""
    config = flags.config
    data_dir, tls = config.data_dir.absolute(), config.client_tls
    etcdctl = ["etcdctl", f"--endpoints={config.advertise_client_urls[0]}"]
    yield "This is a rehearsal: it never sends or deletes backups. When it runs, check the data:"
    yield f"  {as_root('kvshim status')} {shell(f'--data-dir={data_dir}')}"
    made = str(data_dir)
    if tls.uses_cluster_ca:
        folder = data_dir.with_name(f"{data_dir.name}-client")
        made += f" and {folder}"
        yield f"  {as_root(_certs_command(flags, str(folder)))}"
        files = {"cacert": "ca.crt", "cert": "client.crt", "key": "client.key"}
        etcdctl += [f"--{option}={folder / name}" for option, name in files.items()]
        etcdctl[:1] = as_root("etcdctl").split()  # only their owner reads these files
    yield f"  {shell(*etcdctl, 'get', '', '--prefix', '--keys-only', '--limit=10')}"
    if not (tls.demands_client_cert and all(url.tls for url in config.listen_client_urls)):
        yield "With these flags it needs no client certificate, so every local user can connect."
    yield f"When you are done, stop it and delete {made}."


def _certs_command(flags: NodeFlags, folder: str) -> str:
    data_dir = flags.config.data_dir.absolute()
    return shell("kvshim", "certs", "client", f"--data-dir={data_dir}", f"--into={folder}")
