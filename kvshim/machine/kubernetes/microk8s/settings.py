"""MicroK8s's settings. Each of its services has a file of flags."""

import re
from pathlib import Path
from typing import Final

from kvshim.config.model import SetupFor
from kvshim.machine.kubernetes.distribution import (
    DistributionError,
    DistributionSettings,
    ExternalEtcd,
    UnsupportedSettings,
    key_prefix,
)
from kvshim.machine.kubernetes.foreign_settings import flags_in, read_text, split_words
from raft.paths import exists

SNAP_DATA: Final = "var/snap/microk8s/current"


ETCD_FLAGS: Final = ("etcd-servers", "etcd-cafile", "etcd-certfile", "etcd-keyfile")


class MicroK8sSettings(DistributionSettings):
    """A control plane node of MicroK8s."""

    kind = SetupFor.MICROK8S
    name = "MicroK8s"
    page = "docs/microk8s.md"
    unit = "snap.microk8s.daemon-kubelite"
    to_keep = "certs, credentials and args in /var/snap/microk8s/current"
    identity = "CA"
    reset = "snap remove microk8s"
    prefix_setting = "--etcd-prefix"
    has_store_files = True  # it has data as soon as it is installed

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.snap_dir = root / SNAP_DATA
        self.folder = self.snap_dir.parent
        if exists(self.snap_dir / "var/lock/clustered.lock"):
            raise DistributionError(
                "this MicroK8s is a worker, which needs no change: run this command on a control"
                " plane node"
            )
        if self.is_installed and not exists(self.snap_dir / "var/lock/ha-cluster"):
            raise UnsupportedSettings(
                "the addon ha-cluster disabled, where flanneld shares the etcd"
            )
        self.api_server_args, dqlite_args = (
            self.snap_dir / "args/kube-apiserver",
            self.snap_dir / "args/k8s-dqlite",
        )
        self.files = [path for path in (self.api_server_args, dqlite_args) if exists(path)]
        self.api_server_flags = self._read(self.api_server_args) if self.is_installed else {}
        self.dqlite_flags = self._read(dqlite_args) if exists(dqlite_args) else {}
        self.prefix = key_prefix(self.api_server_flags.get("etcd-prefix", ""))
        self.cluster_lock = self.snap_dir / "var/lock/no-cert-reissue"
        """`microk8s join` creates it on both nodes."""
        self.kubectl = ["microk8s", "kubectl"]
        self.kubeconfig = self.snap_dir / "credentials/client.config"
        self.certificates = self.snap_dir / "certs/kvshim"
        used = ExternalEtcd(*(self.api_server_flags.get(name, "") for name in ETCD_FLAGS))
        self.etcd = used if used.urls and "/kine.sock" not in used.urls else None

    @classmethod
    def is_installed_in(cls, root: Path) -> bool:
        return exists(root / SNAP_DATA / "args")

    def _read(self, path: Path) -> dict[str, str]:
        """MicroK8s evaluates the file as the words of a shell array."""
        text = re.sub(r"(?m)(^|\s)#.*", "", read_text(path))
        folders = {"DATA": str(self.snap_dir), "COMMON": str(self.snap_dir.with_name("common"))}
        words = [
            re.sub(r"\$\{?SNAP_(DATA|COMMON)}?", lambda found: folders[found[1]], word)
            for word in split_words(text, path)
        ]
        return dict(flags_in(words))
