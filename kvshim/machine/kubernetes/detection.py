"""Finds the distribution that is installed on a machine."""

from pathlib import Path
from typing import Final

from kvshim.machine.kubernetes.distribution import UnsupportedSettings
from kvshim.machine.kubernetes.distributions import installed
from kvshim.machine.kubernetes.k0s.steps import K0s
from kvshim.machine.kubernetes.k3s.steps import K3s
from kvshim.machine.kubernetes.microk8s.steps import MicroK8s
from kvshim.machine.kubernetes.steps import BY_HAND, Distribution, MigrationError, unsupported
from raft.paths import exists

_MOVABLE: Final = {each.kind: each for each in (K3s, K0s, MicroK8s)}

_BY_HAND: Final = f"which this command does not support: {BY_HAND}"
_WORKER: Final = "which needs no change: run this command on a control plane node"
_OTHERS: Final = {
    "etc/kubernetes/manifests/kube-apiserver.yaml": (
        "kubeadm, which has its own steps: see docs/migrating.md#kubeadm"
    ),
    "var/lib/rancher/rke2": "RKE2, which cannot be moved: docs/kubernetes.md covers a new cluster",
    "var/snap/k8s": f"Canonical Kubernetes, {_BY_HAND}",
    "var/lib/rancher/k3s/server": f"K3s without the systemd service k3s, {_BY_HAND}",
    "var/lib/k0s/pki/admin.conf": f"k0s without the systemd service k0scontroller, {_BY_HAND}",
    "var/lib/rancher/k3s/agent": f"a K3s agent, {_WORKER}",
    "var/lib/k0s/kubelet.conf": f"a k0s worker, {_WORKER}",
}


def find_distribution(root: Path, chosen: str | None = None) -> Distribution:
    """Read the configuration of the only distribution, or the chosen one. Raises `KvshimError`."""
    found = [kind for kind in installed(root) if kind in _MOVABLE and chosen in (None, kind.value)]
    if len(found) > 1:
        names = " and ".join(kind.value for kind in found)
        raise MigrationError(f"found {names}: choose one with --distribution")
    if found:
        try:
            return _MOVABLE[found[0]](root)
        except UnsupportedSettings as error:
            raise unsupported(error.what) from None
    for path, what in _OTHERS.items():
        if chosen is None and exists(root / path):
            raise MigrationError(f"found {what}")
    raise MigrationError(
        f"found no {chosen or 'K3s, k0s or MicroK8s'} on this machine: run this command on a"
        " control plane node, or see docs/without-setup.md#migrate-by-hand"
    )
