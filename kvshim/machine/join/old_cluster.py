"""`kvshim join --replace-cluster`: sets aside this machine's part of that cluster."""

from collections.abc import Collection
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

from kvshim.advice.node_setup import NodeSetup
from kvshim.base.advice import Step
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import KvshimError
from kvshim.cluster.joining.joiner import JoinFailed, ask_before_replacing, calls_before_joining
from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.config.model import Config
from kvshim.machine.dialog import ALMOST_YES, Dialog
from kvshim.machine.facts.local_node import ask_node
from kvshim.machine.services import node_units, service
from kvshim.machine.services.guard import ProcedureGuard, uninterrupted
from kvshim.pki.tokens import JoinToken
from kvshim.recovery.comparison.data_survey import compare_now
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.local_data import read_local
from kvshim.recovery.offline.replaced_member import move_aside, owners_of
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.own_files import BACKUPS_NAME


def is_held(data_dir: Path, cluster_ids: Collection[int]) -> bool:
    """Do all files that name a cluster name one of these?"""
    own = {cluster_id for cluster_id, _ in owners_of(data_dir)}
    return bool(own) and own <= set(cluster_ids)


def agree(dialog: Dialog, config: Config, token: JoinToken, address: str, *, asks: bool) -> None:
    """Check and ask before `set_aside`. Raises `KvshimError`."""
    data_dir, kind = config.data_dir, config.setup_for
    run_cancellable(ask_before_replacing(address, token, 0, calls_before_joining(data_dir)))
    if _node_has_quorum(data_dir):
        raise _has_quorum(config)
    if asks:
        dialog.say(
            f"This stops {node_units.names(kind)} here, moves the old cluster's data to"
            f" {data_dir / BACKUPS_NAME}, and joins the restored cluster."
        )
        dialog.confirm(repeats=ALMOST_YES)


def set_aside(guard: ProcedureGuard, config: Config) -> None:
    """Stop the services, and move the data, which commits. Raises `KvshimError`."""
    node_units.stop(guard, config.setup_for)
    with closing(service.open_between_starts(guard, config.data_dir)) as directory:
        if _others_have_quorum(directory):
            raise _has_quorum(config)
        with uninterrupted():
            guard.commit()
            guard.say(f"The old files are kept in {move_aside(config.data_dir)}.")


def _node_has_quorum(data_dir: Path) -> bool:
    with suppress(AdminError):
        health = ask_node(data_dir).health
        return health.can_read or health.can_write
    return False


def _others_have_quorum(directory: DataDir) -> bool:
    with suppress(KvshimError, OSError):  # damaged data is set aside too
        setup = replace(NodeSetup.recorded(directory.path), backup_to="")
        return bool(compare_now(read_local(gather(directory)), setup).rejoin)
    return False


def _has_quorum(config: Config) -> KvshimError:
    stop = node_units.stop_command(config.setup_for)
    return JoinFailed(
        "the old cluster is running again, and may have taken writes since the restore, so nothing"
        " was changed"
    ).with_advice(
        [
            Step("stop it on each machine that has not joined", stop, loses="those writes"),
            Step("repeat this command"),
        ]
    )
