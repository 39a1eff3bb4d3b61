"""`kubeadm upgrade` copies the data directory of the running member."""

import os
import subprocess

import pytest

from conformance.build import TARGETS, binary, build
from tests.support.debian import succeed
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until
from tests.system.deploy.kubeadm_pod import OUTSIDE_POD, member

pytestmark = [
    pytest.mark.nightly(part="conformance"),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    pytest.mark.timeout(600),
]


@pytest.fixture(scope="module")
def copy_directory():
    build(TARGETS["kubeadm-copy"])
    return binary("kubeadm-copy")


def test_kubeadm_copies_the_data_directory_of_its_running_pod(tmp_path, copy_directory):
    with member(tmp_path) as node:
        node.etcdctl("put", "before", "the copy")
        command = [copy_directory, node.data_dir, backup := tmp_path / "backup"]
        # kubeadm tries for this long too, since a file may be renamed during the copy.
        wait_until(lambda: subprocess.run(command, check=False).returncode == 0, 30)

        assert {"admin.json", "kv-1.db", "raft.db"} <= set(os.listdir(backup))
        assert not (backup / "member").exists()  # so kubeadm never copies it back
        node.etcdctl("put", "after", "the copy")
        succeed(KVSHIM, "status", "--data-dir", node.data_dir)


def test_kubeadm_cannot_copy_the_socket_of_a_node_outside_its_pod(tmp_path, copy_directory):
    """This is why the pod has no socket file."""
    with member(tmp_path, OUTSIDE_POD) as node:
        command = [copy_directory, node.data_dir, tmp_path / "backup"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "admin.sock: no such device or address" in done.stderr
