"""Three control planes with the Debian package as external etcd, each on its own loopback port."""

import time

import pytest

from conformance.real_cluster import external, kubeadm
from conformance.real_cluster.blocks import block
from conformance.real_cluster.node import CommandFailed, Node
from kvshim import __version__
from kvshim.base.version import AUTOMATIC_VERSION
from kvshim.logs import LogEvent
from tests.support.waiting import wait_until

BREAK_PACKAGE = """
dpkg-deb --raw-extract kvshim_*.deb broken
printf '#!/bin/sh\\n[ "$1" = version ]\\n' > broken/usr/bin/kvshim  # which the package checks
dpkg-deb -Znone --build broken kvshim_*.deb
rm -r broken
"""


def install(lab):
    first, *others = lab.add(1, 2, 3)
    first.receive(lab.previous)
    first.follow("package-install", {__version__: lab.previous.version})
    first.follow("client-tls-install")
    first.follow("client-certificate")
    kubeadm.init(lab, first, block("external-config"))
    for node in others:
        external.install_package(node, lab.previous)


def join_two(lab):
    for node in lab.nodes[1:]:
        external.add_member(node, by=lab[1])
        kubeadm.join(lab, node)
    external.check_cluster(lab, "package-rollback-check")


def assert_runs(node, release):
    """By the log, since the installed program need not be the one that runs."""
    starts = node.run(f"journalctl -u kvshim -o cat | grep -F '{LogEvent.STARTING}'")
    assert release.version in starts.splitlines()[-1]


def upgrade_member(lab, node):
    node.receive(lab.current)
    node.follow("package-upgrade", {__version__: lab.current.version})
    node.follow("package-check")
    assert_runs(node, lab.current)


def failed_upgrade(lab):
    """The first member takes the new version and writes with it. The second does not start."""
    upgrade_member(lab, lab[1])
    lab.ledger.wait_for_write()
    lab[2].receive(lab.current)
    lab[2].run(BREAK_PACKAGE)
    lab[2].follow("package-upgrade", {__version__: lab.current.version})
    with pytest.raises(CommandFailed):
        lab[2].follow("package-check", {"--wait": "--wait --timeout 15s"})


def rollback(lab):
    for node in (lab[2], lab[1]):
        node.receive(lab.previous)
        node.follow("package-rollback")
        node.wait("kvshim status")
        assert_runs(node, lab.previous)
    # systemd may retry the broken package while dpkg replaces its files.
    failed_import = "from kvshim.cli.main import main"
    lab[2].expected_tracebacks = lab[2].run("journalctl -u kvshim").count(failed_import)
    external.check_cluster(lab, "package-rollback-check")


def upgrade(lab):
    for node in lab.nodes:
        upgrade_member(lab, node)
    wait_until(lambda: external.status(lab[1])["cluster_version"] == AUTOMATIC_VERSION, 60, every=1)
    assert "Compiled: yes" in lab[1].run("kvshim version")
    external.check_cluster(lab)


def power_cut_of_leader(lab):
    node = external.leader(lab)
    node.cut_power()
    lab.ledger.wait_for_write()
    node.boot()
    external.check_cluster(lab)


def power_cut_of_all(lab):
    for node in lab.nodes:
        node.cut_power()
    lab.each(lab.nodes, Node.boot)
    external.check_cluster(lab)


def event_times(node, since, until, *texts):
    """When systemd last logged each text in this time. All boots share the host's boot id."""
    window = f"--since=@{since:.0f} --until=@{until:.3f}"
    lines = node.run(f"journalctl -q {window} -o short-unix -t systemd").splitlines()
    return [max(float(line.split()[0]) for line in lines if text in line) for text in texts]


def reboot(lab):
    node, began = external.leader(lab), time.time()
    node.power_off()
    off = time.time()
    node.boot()
    external.check_cluster(lab)

    stops = "Stopped kubelet.service", "Stopped cri-containerd-", "Stopping kvshim.service"
    kubelet, pods, kvshim = event_times(node, began - 1, off, *stops)
    assert max(kubelet, pods) <= kvshim, "the API server lost its etcd while it was stopping"
    assert not {"kvshim", "kube-apiserver"} & node.killed_since(began)
    starts = "Started kvshim.service", "Started kubelet.service"
    kvshim, kubelet = event_times(node, off, time.time(), *starts)
    assert kvshim <= kubelet


def renew_member_certificate(lab):
    """A member that has lost its certificate gets another, and keeps its id."""
    node = lab[3]
    before = external.status(node)["member_id"]
    node.run("systemctl stop kvshim; rm /var/lib/kvshim/pki/node.pem")
    (line,) = external.printed_commands(lab[1].follow("renew-node"), "kvshim join")
    node.run(f"{line} --install-service")
    external.check_cluster(lab)
    assert external.status(node)["member_id"] == before


def replace_node(lab):
    """The lost machine is the one that founded both clusters."""
    lab.destroy(lab[1])
    [node] = lab.add(4)
    external.install_package(node, lab.current)
    external.add_member(node, by=lab[2])
    kubeadm.join(lab, node, by=lab[2])
    wait_until(lambda: node.name in external.voters(lab[2]), 180, every=2)
    lab[2].follow("remove-node", {"node-3": "node-1"})
    lab[2].follow("external-delete-node", {"node-3": "node-1"})
    external.check_cluster(lab)


@pytest.mark.nightly(part="real-cluster-external")
def test_external(story):
    story.run(
        install,
        join_two,
        failed_upgrade,
        rollback,
        upgrade,
        power_cut_of_leader,
        power_cut_of_all,
        reboot,
        renew_member_certificate,
        replace_node,
    )
