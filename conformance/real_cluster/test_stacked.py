"""Three control planes with kvshim as kubeadm's stacked etcd, by docs/kubeadm.md."""

import json
import time

import pytest

from conformance.real_cluster import kubeadm
from conformance.real_cluster.blocks import block
from conformance.real_cluster.images import VERSIONS
from conformance.real_cluster.node import CommandFailed, Node
from kvshim import __version__
from kvshim.base.version import AUTOMATIC_VERSION
from kvshim.logs import LogEvent

IN_POD = 'kubectl -n kube-system exec "etcd-$(hostname)" --'
PKI = "/etc/kubernetes/pki"
SERVED = {2379: "etcd/server.crt", 2380: "etcd/peer.crt", 6443: "apiserver.crt"}
QUIET_SECONDS = 70
HANDOVER_SECONDS_MAX = 10


def install(lab):
    kubeadm.stacked(lab, lab.current)
    assert_voters(lab, lab.current)


def install_previous(lab):
    [node] = lab.add(1)
    node.import_image(lab.previous)
    kubeadm.init(lab, node, block("kubeadm-config", {__version__: lab.previous.version}))
    node.follow("kubeadm-check")


def join_two(lab):
    for node in lab.add(2, 3):
        join(lab, node, lab.previous)
    assert_voters(lab, lab.previous)


def deployment(lab):
    lab[1].run("""
        kubectl create deployment web --replicas=3 --image=localhost/busybox:1 -- \
          sh -c 'trap exit TERM; echo hello > /index.html; httpd -f -p 8080 -h / & wait'
    """)
    assert_deployment_serves(lab)


def failed_upgrade(lab):
    """node-1 is upgraded. On node-2 the new tag names an image that cannot start."""
    set_tag(lab, lab.current)
    lab[1].import_image(lab.current)
    upgrade_node(lab[1], lab.current)
    lab[2].run(f"ctr -n k8s.io images tag localhost/busybox:1 {image_of(lab.current)}")
    with pytest.raises(CommandFailed, match="rolled back"):
        lab[2].follow("kubeadm-upgrade-node")
    lab[2].follow("kubeadm-check")
    assert_runs(lab[2], lab.previous)
    lab[2].run(f"ctr -n k8s.io images remove {image_of(lab.current)}")


def roll_back(lab):
    set_tag(lab, lab.previous)
    lab[1].follow("kubeadm-roll-back-node")
    lab[1].follow("kubeadm-check")
    assert_voters(lab, lab.previous)


def upgrade(lab):
    before = status(lab[1])["cluster_version"]
    lab.each(lab.nodes, lambda node: node.import_image(lab.current))
    set_tag(lab, lab.current)
    lab[2].follow("kubeadm-remove-socket")  # as kubeadm 1.38 needs it
    for node in lab.nodes:
        upgrade_node(node, lab.current)
        assert node.run("find /var/lib/etcd ! -type d ! -type f") == ""
    lab[1].follow("stacked-etcd-run", {__version__: lab.previous.version})
    lab[1].run("etcd-run kvshim status --data-dir /var/lib/etcd")
    assert_voters(lab, lab.current)
    after = status(lab[1])
    assert before == after["cluster_version"] == AUTOMATIC_VERSION


def upgrade_kubernetes(lab):
    """It must keep kvshim's image. The lab has no CoreDNS, and its checks would fail."""
    ignored = "--ignore-preflight-errors=CoreDNSUnsupportedPlugins,CoreDNSMigration"
    printed = lab[1].run(f"kubeadm upgrade apply {VERSIONS[1]} --yes {ignored} 2>&1", 900)
    assert "Skipping etcd upgrade" not in printed
    lab[1].follow("kubeadm-check")
    assert lab[1].succeeds(f"kubectl -n kube-system get pods -o yaml | grep server:{VERSIONS[1]}")
    assert_voters(lab, lab.current)


def cut_power_of_leader(lab):
    node = leader(lab)
    lab.each(lab.nodes, lambda node: node.run("sync -f /"))  # kubeadm does not sync its files
    node.cut_power()
    lab.ledger.wait_for_write()
    lab.ledger.verify()
    node.boot()
    node.follow("kubeadm-check")


def cut_power_of_all(lab):
    lab.each(lab.nodes, Node.cut_power)
    lab.each(lab.nodes, Node.boot)
    lab.each(lab.nodes, lambda node: node.follow("kubeadm-check"))
    assert_voters(lab, lab.current)
    assert_deployment_serves(lab)


def reboot_leader(lab):
    """containerd stops with the pods, so their logs may lack the last lines."""
    node, began = leader(lab), time.time()
    node.reboot()
    assert "etcd" not in node.killed_since(began)
    assert lab.ledger.longest_pause(began) < HANDOVER_SECONDS_MAX
    node.follow("kubeadm-check")


def renew_certificates(lab):
    for node in lab.nodes:
        before, member = certificates(node), node.run("pgrep -x etcd")
        api_server = node.run("pgrep -x kube-apiserver")
        node.follow("kubeadm-renew")
        node.follow("kubeadm-restart-control-plane")
        node.follow("kubeadm-check")
        after = certificates(node)
        assert "apiserver-etcd-client.crt" in after
        assert [name for name in before if before[name] == after[name]] == []
        assert {file: served(node, port) for port, file in SERVED.items()} == {
            file: after[file] for file in SERVED.values()
        }
        assert node.run("pgrep -x kube-apiserver") != api_server
        assert node.run("pgrep -x etcd") == member


def replace_lost_node(lab):
    """The new node has the old name and address."""
    lab.destroy(lab[3])
    lab.ledger.wait_for_write()
    lab[1].follow("kubeadm-remove-member")
    lab[1].follow("kubeadm-delete-node")
    join(lab, *lab.add(3), lab.current)
    assert_voters(lab, lab.current)


def replace_running_node(lab):
    lab[1].run("kubectl drain node-2 --ignore-daemonsets")
    lab[2].follow("kubeadm-reset")
    assert lab[2].run("ls -A /var/lib/etcd") == ""
    lab[1].follow("kubeadm-delete-node", {"node-3": "node-2"})
    lab.destroy(lab[2])
    join(lab, *lab.add(4), lab.current)
    assert_voters(lab, lab.current)
    assert_deployment_serves(lab)


def quiet_log(lab):
    seen = {node: len(kubeadm.etcd_log(node)) for node in lab.nodes}
    time.sleep(QUIET_SECONDS)
    for node, length in seen.items():
        lines = [json.loads(line) for line in kubeadm.etcd_log(node)[length:].splitlines()]
        assert [line for line in lines if line["level"] != "info"] == []
        assert sum(line["msg"] == LogEvent.LEASES_EXPIRED for line in lines) <= 2


@pytest.mark.nightly(part="real-cluster-stacked")
def test_stacked(story):
    story.run(
        *(install, deployment),
        *(cut_power_of_leader, cut_power_of_all, reboot_leader, renew_certificates),
        *(replace_lost_node, replace_running_node, quiet_log),
    )


@pytest.mark.nightly(part="real-cluster-stacked-upgrade")
def test_stacked_upgrade(story):
    story.run(
        *(install_previous, join_two, deployment),
        *(failed_upgrade, roll_back, upgrade, upgrade_kubernetes),
    )


def join(lab, node, release):
    node.import_image(release)
    kubeadm.join(lab, node)
    node.follow("kubeadm-check")


def set_tag(lab, release):
    lab[1].follow("kubeadm-set-tag", {__version__: release.version})


def upgrade_node(node, release):
    node.follow("kubeadm-upgrade-node")
    node.follow("kubeadm-check")
    assert_runs(node, release)


def image_of(release):
    return f"localhost/kvshim/etcd:{release.version}"


def status(node):
    return json.loads(node.run(f"{IN_POD} kvshim status --data-dir /var/lib/etcd -o json"))


def leader(lab):
    found = status(lab[1])
    [name] = [each["name"] for each in found["members"] if each["id"] == found["leader_id"]]
    return next(node for node in lab.nodes if node.name == name)


def certificates(node):
    """Serial numbers by file, without the CAs, which are not renewed."""
    names = node.run(f"cd {PKI}; ls *.crt etcd/*.crt | grep -v 'ca.crt$'").split()
    return {name: node.run(f"openssl x509 -noout -serial -in {PKI}/{name}") for name in names}


def served(node, port):
    client = f"-cert {PKI}/etcd/peer.crt -key {PKI}/etcd/peer.key"
    connect = f"openssl s_client -connect {node.address}:{port} {client} < /dev/null"
    return node.run(f"{connect} > served.txt; openssl x509 -noout -serial -in served.txt")


def assert_runs(node, release):
    assert release.version in node.run(f"{IN_POD} kvshim version").splitlines()[0]


def assert_voters(lab, release):
    members = {each["name"]: each["role"] for each in status(lab[1])["members"]}
    assert members == {node.name: "voter" for node in lab.nodes}
    for node in lab.nodes:
        assert_runs(node, release)


def assert_deployment_serves(lab):
    """With new pods, so that the controllers, the scheduler and the kubelets all have to work."""
    lab[1].run("kubectl rollout restart deployment web; kubectl rollout status deployment web")
    lab[1].wait("""
        for address in $(kubectl get pods -l app=web -o jsonpath='{.items[*].status.podIP}'); do
          curl -fs -m 5 "http://$address:8080"
        done | grep -c hello | grep -x 3
    """)
