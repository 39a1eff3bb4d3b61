"""The Debian package as kubeadm's external etcd: what its two stories share."""

import json
import re

from conformance.real_cluster import kubeadm
from conformance.real_cluster.blocks import block
from conformance.real_cluster.lab import Lab
from conformance.real_cluster.node import Node
from conformance.real_cluster.releases import Release
from kvshim import __version__
from tests.support.waiting import wait_until


def install_package(node: Node, release: Release) -> None:
    """The first line of the installation, which is all that a further machine runs."""
    node.receive(release)
    node.run(block("package-install", {__version__: release.version}).splitlines()[0])


def printed_commands(output: str, beginning: str) -> list[str]:
    return re.findall(rf"^ *({beginning} .*)$", output, re.MULTILINE)


def add_member(node: Node, by: Node) -> None:
    (line,) = printed_commands(by.follow("add-node"), "kvshim join")
    node.follow("package-join", {"10.0.0.1:2380#…": line.removeprefix("kvshim join ")})


def status(node: Node) -> dict:
    return json.loads(node.wait("kvshim status -o json"))


def voters(node: Node) -> set[str]:
    members = status(node)["members"]
    return {member["name"] for member in members if member["role"] == "voter"}


def leader(lab: Lab) -> Node:
    found = status(lab.nodes[0])
    (name,) = (each["name"] for each in found["members"] if each["id"] == found["leader_id"])
    return next(node for node in lab.nodes if node.name == name)


def check_cluster(lab: Lab, check: str = "package-check") -> None:
    """All machines are healthy voters and ready control planes, and none has logged a crash."""
    names = {node.name for node in lab.nodes}
    wait_until(lambda: voters(lab.nodes[0]) == names, 180, every=2)
    for node in lab.nodes:
        node.follow(check)
        assert node.run("journalctl -u kvshim").count("Traceback") == node.expected_tracebacks
    kubeadm.wait_ready(*lab.nodes)
    lab.nodes[0].wait(f"kubectl wait --for=condition=Ready node {' '.join(names)}")
    assert len(lab.nodes[0].run("kubectl get nodes -o name").split()) == len(names)
