"""The table of distributions, and which of them this machine has."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from kvshim.config import SetupFor
from kvshim.host.distribution import DistributionSettings
from kvshim.host.k0s import K0sSettings
from kvshim.host.k3s import K3sSettings
from kvshim.host.kubeadm import KubeadmSettings
from kvshim.host.microk8s import MicroK8sSettings

ROOT: Final = Path("/")

DISTRIBUTIONS: Final[Mapping[SetupFor, type[DistributionSettings]]] = {
    each.kind: each for each in (K3sSettings, K0sSettings, MicroK8sSettings, KubeadmSettings)
}


def installed(root: Path) -> list[SetupFor]:
    return [kind for kind, settings in DISTRIBUTIONS.items() if settings.is_installed_in(root)]


def read(kind: SetupFor) -> DistributionSettings:
    """Its settings on this machine. Raises `KvshimError`."""
    return DISTRIBUTIONS[kind](ROOT)
