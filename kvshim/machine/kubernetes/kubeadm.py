"""kubeadm's settings, as it has written them into the API server's static pod."""

import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from kvshim.base.text import printable_json, shell
from kvshim.config.model import SetupFor
from kvshim.machine.kubernetes.distribution import DistributionSettings, ExternalEtcd, key_prefix
from kvshim.machine.kubernetes.foreign_settings import read_text
from kvshim.machine.root_shell import as_root
from kvshim.pki.client_paths import FILE_NAMES, ClientFiles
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

    def install_lines(self, endpoint: str, files: ClientFiles, *, is_empty: bool) -> Iterator[str]:
        if is_empty:
            yield "Next, put this into the ClusterConfiguration for `kubeadm init --config`. For"
            yield "more machines to join, HOST must be a DNS name or a load balancer for them all:"
            yield "  controlPlaneEndpoint: HOST:6443"
            yield from kubeadm_settings(files.ca.parent, [endpoint])
        else:
            yield "Next, run `kubeadm join --control-plane`. After a restore, put back"
            yield f"/etc/kubernetes/pki, run `{as_root('kvshim setup')}` again, and `kubeadm init`."


def kubeadm_settings(folder: Path, servers: Sequence[str]) -> list[str]:
    """The indented lines of YAML for an external etcd."""
    ca, certificate, key = (folder / name for name in FILE_NAMES)
    return [
        "  etcd:",
        "    external:",
        f"      endpoints: [{', '.join(map(_yaml, servers))}]",
        f"      caFile: {_yaml(ca)}",
        f"      certFile: {_yaml(certificate)}",
        f"      keyFile: {_yaml(key)}",
    ]


def _yaml(value: object) -> str:
    """A path or URL as a YAML string. If a shell needs no quotes for it, YAML does not either."""
    text = str(value)
    return text if shell(text) == text else printable_json(json.dumps(text, ensure_ascii=False))
