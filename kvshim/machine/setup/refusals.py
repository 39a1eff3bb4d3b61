"""The refusals of `kvshim setup` and of a join, each with its ways on. Their steps delete no data
of kvshim's.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.advice.machine import Machine
from kvshim.advice.runners import Runner
from kvshim.base.advice import Step, finding_and_steps, under
from kvshim.base.errors import CommandUsageError, KvshimError
from kvshim.base.text import shell
from kvshim.config.backup_url import BackupUrl
from kvshim.config.model import SetupFor
from kvshim.config.service_variables import (
    SERVICE_BACKUP_DIR,
    SERVICE_DATA_DIR,
    VARIABLES,
    service_data_dir,
)
from kvshim.config.settings_version import VERSION_FILE
from kvshim.machine.facts.service_settings import is_installed
from kvshim.machine.facts.state import STATE_FLAG, Host, HostState, can_guide_restore
from kvshim.machine.kubernetes.distribution import UsedStore
from kvshim.machine.setup.fetching import peer_addresses
from kvshim.store.backend.member_file import Began
from raft.paths import exists

_REPEAT: Final = Step("repeat this command")
_MIGRATE: Final = Step("print the steps that move its data to kvshim", "kvshim migrate plan")
MOVE_BY_REPEATING: Final = Step("repeat this command at a terminal, or with --move")
MOVE_BY_SETUP: Final = Step("move its data to kvshim", "kvshim setup")
MICROK8S_JOIN: Final = (
    Step("run `microk8s add-node` on a control plane node"),
    Step("run the printed `microk8s join` here", loses="this machine's own cluster"),
)
_SINGLE: Final = {
    SetupFor.K3S: "a single server on SQLite",
    SetupFor.MICROK8S: "the only control plane node",
}


def other_store(host: Host, move: Step | None = None) -> KvshimError:
    """For `HostState.OTHER_STORE`. `move` is the way for a single server, if one is left."""
    found = host.kubernetes
    has_no_cluster = not found.has_run and not found.has_store_files
    if has_no_cluster and (sign := found.sign_of_use()):
        by_hand = Step(
            "see docs/without-setup.md#migrate-by-hand", condition="if you want to move it by hand"
        )
        return KvshimError(
            f"{found.name} may have a cluster here that kvshim cannot find ({sign.finding}), so"
            " nothing was changed"
        ).with_advice([sign.cure, by_hand])
    if has_no_cluster and found.files:
        files = ", ".join(map(str, found.files))
        return KvshimError(
            f"{found.name}'s settings name another store, so nothing was changed"
        ).with_advice([Step(f"remove that store from {files}"), _REPEAT])
    steps = [_MIGRATE]
    if move and found.kind in _SINGLE:
        steps = [*under(f"if this is {_SINGLE[found.kind]}", [move]), *under("otherwise", steps)]
    steps += found.saved_plan_steps
    if found.kind is SetupFor.K3S:
        again = Step("repeat this command, and then install K3s")
        steps += under("if you have only just installed K3s", [*_reset(host), again])
    return _keeps_data_elsewhere(host).with_advice(steps)


def incomplete_trial(warnings: Sequence[str]) -> KvshimError:
    """For a move. Only a printed plan lets the operator accept a loss."""
    plan = Step("print the steps", "kvshim migrate plan", condition="if you accept that")
    findings = "; ".join(finding_and_steps(warning)[0] for warning in warnings)
    return KvshimError(f"{findings}. Nothing was changed").with_advice([plan])


def bypassed(host: Host) -> KvshimError:
    """For `HostState.BYPASSED`: the operator chooses between two clusters."""
    found = host.kubernetes
    if host.awaits_microk8s_join and host.began is Began.JOINED:
        return _keeps_data_elsewhere(host).with_advice(MICROK8S_JOIN)
    if found.store is not UsedStore.OWN or found.kind is SetupFor.MICROK8S:
        return other_store(host)
    install = Step(f"install {found.name} as that command says, with the old {found.identity}")
    connect = Step("connect it again", "kvshim setup") if is_installed() else _REPEAT
    keep_ours = [*_reset(host), connect, install]
    move = replace(MOVE_BY_SETUP, command=shell("kvshim", "setup", *_data_dir_flag(host)))
    migrate = move if found.kind in _SINGLE else _MIGRATE  # `setup` names the plan if it needs one
    steps = [
        *under(
            f"if you want the cluster that kvshim holds, and have its {found.identity}", keep_ours
        ),
        *under(
            f"if you want the one that {found.name} has now",
            [*_leave(host), *_set_aside(host), migrate],
        ),
    ]
    return _keeps_data_elsewhere(host).with_advice(steps)


def no_new_cluster(
    host: Host, settings: Mapping[str, str], saved: Mapping[str, str]
) -> KvshimError:
    """For a machine without data, where it or the backups' destination has had a cluster."""
    source = settings.get("backup-to") or "BACKUPS"
    if host.state is HostState.FRESH:
        reason = f"{source} holds backups of a cluster"
    elif host.has_used_kvshim:
        reason = f"{host.kubernetes.name} has used kvshim on this machine"
    else:
        reason = "the kvshim service has had data on this machine"
    restore = shell("kvshim", "restore", "--from", source)
    if not (can_guide_restore() and host.data_dir == service_data_dir()):
        restore += f" {shell('--data-dir', host.data_dir)}"
    if key_file := settings.get("backup-key-file"):
        restore += f" {shell('--key-file', key_file)}"
    join = [
        Step("run `kvshim add-node` on a voter, with --replace NAME if this was a member"),
        Step("run the printed `kvshim join` here"),
    ]
    afresh = [*_reset(host), Step("repeat this command with --new-cluster")]
    steps = [
        *(host.kubernetes.saved_plan_steps if host.kubernetes.awaits_certificate else ()),
        *under("if other members still run", join),
        Step("restore it", restore, condition="if the whole cluster is lost"),
        *under("if you want an empty cluster", afresh),
    ]
    if STATE_FLAG in saved:
        steps.insert(0, Step("mount it", condition="if the data's disk is not mounted"))
    return KvshimError(
        f"{reason}, but {host.data_dir} has no data, so no new cluster was started"
    ).with_advice(steps)


def used_destination(url: str) -> KvshimError:
    """For a move. The distribution may have been installed again, in that cluster's place."""
    steps = [
        Step("repeat this command with --backup-to and another folder or path"),
        Step("see docs/restoring.md", condition="if you want that cluster back instead"),
    ]
    if (folder := BackupUrl(url).folder) == SERVICE_BACKUP_DIR:
        aside = [Step("move them aside", _move_aside(folder)), _REPEAT]
        steps += under("if you no longer need them here", aside)
    return KvshimError(f"{url} holds backups of another cluster").with_advice(steps)


def holds_cluster(host: Host) -> KvshimError:
    """For --new-cluster on a machine with data."""
    again = shell(
        "kvshim",
        "setup",
        "--for",
        host.kubernetes.kind.value,
        "--new-cluster",
        *_data_dir_flag(host),
    )
    start = Step("start the new one", again)
    afresh = [*_leave(host), *_reset(host), *_set_aside(host), start]
    steps = [
        Step("omit --new-cluster", condition="if you want to keep it"),
        *under("if you want an empty cluster in its place", afresh),
    ]
    return CommandUsageError(f"{host.data_dir} already holds a cluster").with_advice(steps)


def own_cluster(host: Host) -> KvshimError:
    """For a join with another cluster's data. After a restore, the settings and keys still hold."""
    steps = [
        *under("if the other one was restored from it", [*_data_aside(host), _REPEAT]),
        *under(
            "if it is only a trial",
            [*_leave(host), *_reset(host), *_set_aside(host), _repeat_afresh(host)],
        ),
    ]
    return KvshimError(
        "this machine already has a cluster of its own, so it has not joined"
    ).with_advice(steps)


def replaced_cluster(host: Host) -> KvshimError:
    """For a join on an old member of a recovered cluster, which has kept its CA."""
    return KvshimError(
        "this machine has the data from before the recovery, so it has not joined"
    ).with_advice([*_data_aside(host), _REPEAT])


def clone(host: Host, original: str) -> KvshimError:
    """For a join with the data of a member of the same cluster."""
    keep = Step("keep its data, and run this on the new machine", condition="if it is the original")
    afresh = [*_reset(host), *_set_aside(host), _repeat_afresh(host)]
    return KvshimError(
        f"{host.data_dir} has the data of {original}, so this machine has not joined"
    ).with_advice([keep, *under("if this machine is its clone", afresh)])


def inviting_member() -> KvshimError:
    """For a join on the machine whose address it names."""
    return KvshimError("this is the machine that printed the command").with_advice(
        [Step("run it on the new machine")]
    )


def _keeps_data_elsewhere(host: Host) -> KvshimError:
    name = host.kubernetes.name
    return KvshimError(f"{name} keeps its data in another store, so nothing was changed")


def _leave(host: Host) -> list[Step]:
    if not peer_addresses(host.data_dir)[1]:
        return []
    return [Step("unless its other members go too, run `kvshim remove-node NAME` for this one")]


def _reset(host: Host) -> list[Step]:
    """The step that removes the distribution, if one is needed.

    A distribution that has run keeps the token and the certificates of its cluster.
    """
    found = host.kubernetes
    if not found.has_run and not (found.has_store_files and found.is_installed):
        return []
    loses = f"its {found.identity}, its own database and its local volumes"
    return [Step(f"remove {found.name} from this machine", found.reset, loses=loses)]


def _data_aside(host: Host) -> list[Step]:
    here = Machine(str(host.data_dir), Runner.SERVICE)
    return [Step("stop kvshim", "systemctl disable --now kvshim"), here.move_data_aside()]


def _set_aside(host: Host) -> list[Step]:
    """The steps that move the cluster's data and settings aside.

    Leaves nothing of the cluster that a join or a new cluster would take over.
    """
    paths = [path for path in (VARIABLES, VERSION_FILE.parent, SERVICE_BACKUP_DIR) if exists(path)]
    moves = " && ".join(map(_move_aside, paths))
    rest = Step("move its settings, keys and local backups aside", moves)
    return [*_data_aside(host), *([rest] if paths else [])]


def _repeat_afresh(host: Host) -> Step:
    flag = _data_dir_flag(host)
    return Step(f"{_REPEAT.text} with {shell(*flag)}") if flag else _REPEAT


def _data_dir_flag(host: Host) -> list[str]:
    """The flag for a data directory other than the default.

    Once the settings are set aside, the data would go to another disk.
    """
    return [] if host.data_dir == SERVICE_DATA_DIR else [f"--data-dir={host.data_dir}"]


def _move_aside(path: Path) -> str:
    return shell("mv", "-T", "--backup=numbered", path, f"{path}.old")
