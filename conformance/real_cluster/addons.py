"""What a chart expects of a cluster: Helm, CoreDNS and volumes. All are on node-1."""

from pathlib import Path

import yaml

from conformance.real_cluster import host
from conformance.real_cluster.node import Node

HELM = "4.2.0"
COREDNS = "1.8.4"
DNS_ADDRESS = "10.96.0.10"
"""Where kubeadm tells pods to ask."""

COREFILE = """
.:53 {{
    bind {address}
    errors
    kubernetes cluster.local {{
        kubeconfig /etc/kubernetes/admin.conf kubernetes-admin@kubernetes
        ttl 30
    }}
    {cache}
}}
"""
UNIT = f"""
[Service]
ExecStartPre=ip address replace {DNS_ADDRESS}/32 dev lo
ExecStart=/usr/local/bin/coredns -conf /etc/Corefile
Restart=always
RestartSec=2

[Install]
WantedBy=multi-user.target
"""
STORAGE = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: backups}
spec:
  accessModes: [ReadWriteMany]
  capacity: {storage: 1Gi}
  hostPath: {path: /mnt/shared/backups}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 1Gi}}
  storageClassName: ""
"""
VOLUMES = 50


def helm() -> Path:
    return _program("helm", "kubernetes-helm", HELM)


def install(node: Node) -> None:
    for program in (helm(), _program("coredns", "coredns", COREDNS)):
        node.copy_in(program, "/usr/local/bin")
    node.write("/etc/systemd/system/coredns.service", UNIT)
    node.run("systemctl enable coredns")
    start_dns(node)
    node.run(f"mkdir -p /srv/volume-{{1..{VOLUMES}}}; install -d -o 65532 /mnt/shared/backups")
    volumes = [_volume(node, f"volume-{number + 1}") for number in range(VOLUMES)]
    node.run("kubectl create -f -", input=f"{STORAGE}---\n{yaml.safe_dump_all(volumes)}")


def start_dns(node: Node, cache_seconds: int = 0) -> None:
    cache = f"cache {cache_seconds}" if cache_seconds else ""
    node.write("/etc/Corefile", COREFILE.format(address=DNS_ADDRESS, cache=cache))
    node.run("systemctl restart coredns")
    node.wait(f"busybox nslookup -type=a kubernetes.default.svc.cluster.local {DNS_ADDRESS}")


def _program(name: str, package: str, version: str) -> Path:
    """From conda-forge. The first call installs it."""
    wanted = f"{package}={version}"
    folder = host.cached(f"{name}-{version}", lambda into: host.install_from_conda(into, wanted))
    return folder / "env/bin" / name


def _volume(node: Node, name: str) -> dict:
    """It serves one claim, and keeps its data afterwards."""
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node.name]}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": name},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "10Gi"},
            "storageClassName": "local",
            "local": {"path": f"/srv/{name}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
        },
    }
