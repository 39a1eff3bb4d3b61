"""The table of distributions, and which of them this machine has."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from kvshim.config.model import SetupFor
from kvshim.machine.kubernetes.distribution import DistributionSettings
from kvshim.machine.kubernetes.k0s.settings import K0sSettings
from kvshim.machine.kubernetes.k3s.settings import K3sSettings
from kvshim.machine.kubernetes.kubeadm import KubeadmSettings
from kvshim.machine.kubernetes.microk8s.settings import MicroK8sSettings

ROOT: Final = Path("/")

DISTRIBUTIONS: Final[Mapping[SetupFor, type[DistributionSettings]]] = {
    each.kind: each for each in (K3sSettings, K0sSettings, MicroK8sSettings, KubeadmSettings)
}


def installed(root: Path) -> list[SetupFor]:
    return [kind for kind, settings in DISTRIBUTIONS.items() if settings.is_installed_in(root)]


def read(kind: SetupFor) -> DistributionSettings:
    """Its settings on this machine. Raises `KvshimError`."""
    return DISTRIBUTIONS[kind](ROOT)
