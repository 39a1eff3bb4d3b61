"""Forms clusters by the blocks of docs/kubeadm.md, and adds the settings that the lab needs."""

import yaml

from conformance.real_cluster.blocks import block
from conformance.real_cluster.images import VERSIONS
from conformance.real_cluster.lab import Lab
from conformance.real_cluster.node import Node
from conformance.real_cluster.releases import Release
from kvshim import __version__

SHARE = {"/mnt/nas": "/mnt/shared"}
KEY = "/etc/kubernetes/pki/etcd/backup.key"
PATCHES = "--patches /etc/kubernetes/patches"

REAL_ETCD = """
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
etcd:
  local: {imageRepository: localhost/real, imageTag: 3.7.5}
"""

CLUSTER = {
    "kubernetesVersion": VERSIONS[0],  # or kubeadm asks the internet
    "controlPlaneEndpoint": "cp:6443",
    "dns": {"disabled": True},
    "proxy": {"disabled": True},
}
INIT = {"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "InitConfiguration"}
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "oomScoreAdj": 0,  # root may lack CAP_SYS_RESOURCE
    "imageGCHighThresholdPercent": 100,  # no image could be pulled again
}


def init(lab: Lab, node: Node, cluster_yaml: str) -> None:
    """Create a cluster from this ClusterConfiguration, and start its ledger."""
    documents = [CLUSTER | yaml.safe_load(cluster_yaml), INIT | {"skipPhases": ["addon"]}, KUBELET]
    node.write("kubeadm.yaml", yaml.safe_dump_all(documents))
    node.follow("kubeadm-init")
    finish(node)
    lab.start_ledger(node.read("/etc/kubernetes/admin.conf"))


def join(lab: Lab, node: Node, by: Node | None = None) -> None:
    """Make the node a control plane, with a token from `by`, or from node-1."""
    node.run((by or lab[1]).follow("kubeadm-print-join-command"), 900)
    finish(node)


def stacked(lab: Lab, release: Release, count: int = 3) -> list[Node]:
    """A new cluster with kvshim as its stacked etcd."""
    first, *others = nodes = lab.add(*range(1, count + 1))
    lab.each(nodes, lambda node: node.import_image(release))
    init(lab, first, block("kubeadm-config", {__version__: release.version}))
    for node in others:
        join(lab, node)
    for node in nodes:
        node.follow("kubeadm-check")
    return nodes


def turn_on_backups(lab: Lab) -> None:
    """On a cluster that has only node-1."""
    node = lab[1]
    node.follow("stacked-backup-key", SHARE)
    lab.notes["key"] = node.read(KEY)
    node.follow("stacked-backup-patch")
    node.follow("stacked-backup-settings", SHARE)
    node.follow("stacked-backup-apply")
    node.follow("kubeadm-check")
    node.follow("stacked-backup-verify")


def join_with_backups(lab: Lab, node: Node, by: Node) -> None:
    node.import_image(lab.current)
    node.run(f"install -D -m 600 /dev/stdin {KEY}", input=lab.notes["key"])
    node.follow("stacked-backup-patch")
    node.run(f"{by.follow('kubeadm-print-join-command').strip()} {PATCHES}", 900)
    node.follow("kubeadm-check")
    node.follow("stacked-backup-verify")


def wait_ready(*nodes: Node) -> None:
    for node in nodes:
        node.wait("curl -fks -m 5 https://127.0.0.1:6443/readyz", 300)


def wait_for_controllers(node: Node) -> None:
    """After an outage they restart, and wait for their old leases to expire."""
    for name in ("kube-controller-manager", "kube-scheduler"):
        renewed = f"kubectl -n kube-system get lease {name} -o jsonpath={{.spec.renewTime}}"
        node.wait(f'old=$({renewed}) && sleep 3 && new=$({renewed}) && [ "$old" != "$new" ]', 300)


def start_proxy(node: Node) -> None:
    """Make the addresses of Services work on this control plane node, and for its pods."""
    node.run("systemctl enable --now kube-proxy")
    node.wait("curl -fks -m 5 https://10.96.0.1/readyz")  # the Service `kubernetes`


def etcd_log(node: Node) -> str:
    """What the newest container of the node's etcd pod has logged. It needs no API server."""
    lines = node.run('cat "$(ls -t /var/log/pods/kube-system_etcd-*/etcd/*.log | sed -n 1p)"')
    return "".join(line.split(" ", 3)[3] for line in lines.splitlines(keepends=True))


def finish(node: Node) -> None:
    """Let the node run pods. kubeadm does not sync its files, which a power cut would lose."""
    wait_ready(node)
    node.wait(f"""kubectl patch node {node.name} -p '{{"spec": {{"taints": []}}}}'""")
    node.run("sync -f /")
