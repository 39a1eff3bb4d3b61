"""Finds out which machine this is, and what runs its node."""

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

from kvshim.advice.machine import Machine
from kvshim.advice.pod import ChartPod
from kvshim.advice.runners import Runner
from kvshim.base.launch import in_container, in_service

if TYPE_CHECKING:
    from kvshim.advice.node_setup import NodeSetup

KUBEADM_CA: Final = Path("/etc/kubernetes/pki/etcd/ca.crt")
"""kubeadm creates this for the etcd that it manages, and mounts it in the static pod."""
_TERMINATION_LOG: Final = Path("/dev/termination-log")
"""The kubelet mounts this in every container whose manifest names no other path."""


def own_machine(data_dir: Path, setup: NodeSetup | None = None, *, name: str = "") -> Machine:
    """This machine, for advice about `data_dir`.

    `setup` adds what the process does not show: a command learns from it that the service runs
    the node, and a node that `auto` was given as a flag.
    """
    runner = own_runner()
    is_auto = os.environ.get("ETCD_INITIAL_CLUSTER_STATE", "").startswith("auto")
    is_auto = is_auto and _data_dir_in_variable() == data_dir.resolve()
    if setup is not None:
        path = str(data_dir.resolve())
        if setup.service_dir == path:
            runner = Runner.SERVICE
        elif setup.service_dir and runner is Runner.SERVICE:  # a copy is not the service's
            runner = Runner.SHELL
        is_auto = is_auto or setup.auto_dir == path
    return Machine(str(data_dir.absolute()), runner, name, _pod_of(data_dir), is_auto)


def own_runner() -> Runner:
    """What starts and stops this process."""
    if in_service():
        return Runner.SERVICE
    if own_pod():
        return Runner.CONTAINER
    if not in_container():
        return Runner.SHELL
    return Runner.KUBEADM if os.path.exists(KUBEADM_CA) else Runner.CONTAINER


def may_be_kubeadm(here: Machine) -> bool:
    """Also true in a shell on a machine with kubeadm's CA, which an earlier setup may have left."""
    return here.runner in (Runner.KUBEADM, Runner.SHELL) and os.path.exists(KUBEADM_CA)


def is_kubeadm_pod() -> bool:
    """Was this process started by kubeadm's static pod?

    Stricter than `Runner.KUBEADM`, which any container with kubeadm's CA is taken for, and true
    with any `certificatesDir`.
    """
    return os.path.exists(_TERMINATION_LOG) and any(
        word.startswith("--peer-cert-file=") and word.endswith("/etcd/peer.crt")
        for word in sys.argv
    )


def own_pod() -> ChartPod | None:
    """The chart's pod in which this process runs. `kubectl exec` passes on its variables."""
    return ChartPod.of(os.environ)


def pod_data_dir() -> Path | None:
    """The data directory of the chart's pod, whether or not its node runs."""
    return _data_dir_in_variable() if own_pod() else None


def pod_backups(data_dir: Path) -> str:
    """The backup destination of the pod that uses this directory; empty without one."""
    return os.environ.get("KVSHIM_BACKUP_TO", "") if _pod_of(data_dir) else ""


def _pod_of(data_dir: Path) -> ChartPod | None:
    """The pod whose node uses this directory. Advice about a copy must not touch the volumes."""
    used = pod_data_dir()
    return own_pod() if used is not None and used == data_dir.resolve() else None


def _data_dir_in_variable() -> Path | None:
    path = os.environ.get("ETCD_DATA_DIR")
    return Path(path).resolve() if path else None
