"""kubeadm copies its running member's data directory before an upgrade, and commands reach it."""

import os
import stat
import subprocess
from pathlib import Path

import pytest

from conformance.real_cluster.blocks import block
from tests.support.debian import succeed
from tests.support.messages import says, wording
from tests.support.previous_versions import RELEASES, previous_version
from tests.support.program import KVSHIM
from tests.system.deploy.kubeadm_pod import IN_POD, OUTSIDE_POD, member

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

WITH_MOUNT = 'mount --bind "$0" "$1"; shift; exec "$@"'
AS_ETCD_RUN = ("unshare", "--pid", "--fork", "--mount-proc", "sh", "-ec", WITH_MOUNT)


def unreadable(directory: Path) -> list[str]:
    """The entries on which kubeadm 1.38 fails: it opens all but folders.

    It tries again if the node has renamed a file meanwhile, so the types are those of the listing.
    """
    names = []
    for entry in os.scandir(directory):
        if entry.is_dir():
            names += unreadable(Path(entry.path))
        elif not entry.is_file():
            names.append(entry.name)
    return names


@pytest.fixture
def released(tmp_path):
    """The command of the last version whose pod had a socket file."""
    old = previous_version(tmp_path, RELEASES["0.6.0"])
    return "env", *(f"{name}={value}" for name, value in old.environment.items()), *old.program


def test_pod_has_only_plain_files_and_answers_old_and_new_commands(tmp_path, released):
    with member(tmp_path) as node:
        assert unreadable(node.data_dir) == []
        assert stat.S_IMODE((node.data_dir / "admin.json").stat().st_mode) == 0o600
        (mounted := tmp_path / "mounted").mkdir()
        for program in ((KVSHIM,), released):
            succeed(*AS_ETCD_RUN, node.data_dir, mounted, *program, "status", "--data-dir", mounted)


def test_command_on_kubeadms_copy_does_not_reach_the_node(tmp_path):
    with member(tmp_path) as node:
        succeed("cp", "-r", node.data_dir, copy := tmp_path / "copy")
        command = [KVSHIM, "status", "--data-dir", copy]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert says(done.stdout + done.stderr, wording("admin_socket.no_node"))


def test_command_on_another_network_is_told_where_to_run(tmp_path):
    with member(tmp_path) as node:
        command = ["unshare", "--net", KVSHIM, "status", "--data-dir", node.data_dir]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert says(done.stdout + done.stderr, wording("admin_socket.other_network"))


@pytest.mark.parametrize(
    ("launcher", "certificate"),
    [(OUTSIDE_POD, "etcd/peer.crt"), (IN_POD, "tls.crt")],
    ids=["kubeadm's certificates outside a pod", "another pod"],
)
def test_other_nodes_answer_from_another_network(tmp_path, launcher, certificate):
    with member(tmp_path, launcher, certificate) as node:
        succeed("unshare", "--net", KVSHIM, "status", "--data-dir", node.data_dir)


def test_upgrade_note_gets_an_old_pod_past_the_copy_and_back(tmp_path, released):
    node = member(tmp_path)
    node.program = released
    with node:
        assert unreadable(node.data_dir) == ["admin.sock"]
        succeed("sh", "-ec", block("kubeadm-remove-socket", {"/var/lib/etcd": str(node.data_dir)}))
        assert unreadable(node.data_dir) == []
        assert node.page("/readyz")[0] == 200

        for program, left in (((KVSHIM,), []), (released, ["admin.sock"]), ((KVSHIM,), [])):
            node.kill()  # which leaves the files of its socket
            node.program = tuple(map(str, program))
            node.start()
            assert unreadable(node.data_dir) == left
            succeed(*program, "status", "--data-dir", node.data_dir)
