"""The role in deploy/ansible forms a cluster on three bare machines, over SSH."""

import os
import re
from pathlib import Path

import pytest
import yaml

from conformance.real_cluster import host
from conformance.real_cluster.bare_disk import bare_disk
from conformance.real_cluster.lab import Lab
from tests.support.datastore import REPOSITORY

SETTINGS = {
    "kvshim_client_url": "https://{{ ansible_host }}:2379",
    "kvshim_settings": {"ETCD_LISTEN_METRICS_URLS": "http://0.0.0.0:2381"},
}


@pytest.fixture
def disk() -> Path:
    host.require()
    return bare_disk("openssh-server", "python3", "python3-apt")


def play(lab: Lab) -> list[int]:
    """Run the playbook on the lab's bridge. Returns the number of changes on each machine."""
    hosts = {node.name: {"ansible_host": node.address} for node in lab.nodes}
    members = {"hosts": hosts, "vars": SETTINGS | {"kvshim_package": str(lab.current.deb)}}
    inventory = lab.folder / "inventory.yml"
    inventory.write_text(yaml.safe_dump({"kvshim": members, "kvshim_outdated": {}}))
    printed = host.run(
        *("nsenter", f"--net={lab.network.namespace}", "ansible-playbook", "site.yml"),
        *(f"--inventory={inventory}", "--user=root", f"--private-key={lab.shared / 'key'}"),
        "--ssh-common-args=-o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null",
        cwd=REPOSITORY / "deploy/ansible",
        env={**os.environ, "ANSIBLE_HOME": str(lab.folder)},
    )
    return [int(count) for count in re.findall(r"changed=(\d+)", printed)]


def boot(lab):
    host.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", lab.shared / "key")
    for node in lab.add(1, 2, 3):
        node.run("install -D -m600 /mnt/shared/key.pub .ssh/authorized_keys")


def install(lab):
    assert all(play(lab))
    lab[1].wait("grep -q '3 of 3 reached' <(kvshim status)")
    for node in lab.nodes:
        metrics = lab[1].run(f"curl -fsS http://{node.address}:2381/metrics")
        assert "etcd_server_has_leader 1" in metrics.splitlines()


def run_again(lab):
    assert play(lab) == [0, 0, 0]


@pytest.mark.nightly(part="real-cluster-ansible")
def test_ansible(story):
    story.run(boot, install, run_again)
