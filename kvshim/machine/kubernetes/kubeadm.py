"""kubeadm's settings, as it has written them into the API server's static pod."""

import re
from pathlib import Path
from typing import Final

from kvshim.config import SetupFor
from kvshim.machine.kubernetes.distribution import DistributionSettings, ExternalEtcd, key_prefix
from kvshim.machine.kubernetes.foreign_settings import read_text
from raft.paths import exists

_MANIFESTS: Final = "etc/kubernetes/manifests"


class KubeadmSettings(DistributionSettings):
    """A control plane node of kubeadm. It counts as installed once it has its static pod."""

    kind = SetupFor.KUBEADM
    name = "kubeadm"
    page = "docs/kubernetes.md"
    unit = "kubelet"
    to_keep = "/etc/kubernetes/pki and kubeadm's configuration"
    identity = "CA"
    reset = "kubeadm reset"
    prefix_setting = "--etcd-prefix"

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.files = [root / _MANIFESTS / "kube-apiserver.yaml"] if self.is_installed else []
        text = "".join(map(read_text, self.files))
        flags = dict(re.findall(r"""(?m)^[^#\n]*?--etcd-(\w+)=([^\s"']+)""", text))
        self.prefix = key_prefix(flags.get("prefix", ""))
        self.kubectl = ["kubectl"]
        self.kubeconfig = root / "etc/kubernetes/admin.conf"
        self.certificates = root / "etc/kubernetes/pki/kvshim"
        self.has_store_files = exists(root / _MANIFESTS / "etcd.yaml")
        used = (flags.get(name, "") for name in ("servers", "cafile", "certfile", "keyfile"))
        self.etcd = ExternalEtcd(*used) if self.files and not self.has_store_files else None

    @classmethod
    def is_installed_in(cls, root: Path) -> bool:
        return exists(root / _MANIFESTS / "kube-apiserver.yaml")

    @property
    def has_run(self) -> bool:
        return self.is_installed
