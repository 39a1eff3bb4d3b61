"""The playbook on made-up hosts: each has its own /etc, and stand-ins for systemd and the nodes."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from kvshim.config.loading import load
from kvshim.config.service_variables import variables_in
from tests.support.datastore import REPOSITORY

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    pytest.mark.skipif(shutil.which("ansible-playbook") is None, reason="needs Ansible"),
]

PYTHON = """#!/bin/sh
exec unshare --mount sh -ec '
  for folder in etc var/lib run; do mount --bind {root}/$folder /$folder; done
  PATH={root}/bin:$PATH exec /usr/bin/python3 "$@"' sh "$@"
"""
STAND_INS = {
    "dpkg-query": "printf 'installed 0.9.0'",
    "runuser": 'shift 3; exec "$@"',
    "systemctl": """
        case "$1" in
          show) printf 'LoadState=loaded\\nActiveState=%s\\n' "$(cat /run/state || echo inactive)";;
          is-enabled) echo enabled;;
          start|restart) ! grep -q BROKEN /etc/default/kvshim || exit 1
            touch /var/lib/kvshim/raft.db
            grep -q STATE= /etc/default/kvshim || ! test -e /run/backups || exit 0
            echo active > /run/state;;
        esac""",
    "kvshim": """
        case "$1" in
          status) test -e /run/state || { echo 'run kvshim serve-anyway'; exit 3; }
            echo '{"can_read": true, "quorum": {"voters": 1,
            "failures_tolerated": 0},
            "members": [{"name": "a", "role": "voter", "reached": true}]}';;
          add-node) echo 'kvshim join 10.0.0.1:2380#token';;
          join) touch /var/lib/kvshim/joined.json;;
          certs) mkdir "$4"; cd "$4"; for each in ca.crt client.crt client.key; do
            echo PEM > $each; done;;
        esac""",
}
PLAIN_MEMBER = """\
# Written by Ansible.
ETCD_NAME=a
ETCD_INITIAL_CLUSTER_STATE=existing
ETCD_LISTEN_CLIENT_URLS=http://127.0.0.1:2379
ETCD_ADVERTISE_CLIENT_URLS=http://127.0.0.1:2379
"""
"""As the role of 0.8.0 writes it by default."""


class Host:
    def __init__(self, root: Path) -> None:
        self.root, self.data = root, root / "var/lib/kvshim"
        self.settings, self.client = root / "etc/default/kvshim", root / "etc/kubernetes/pki/kvshim"
        for folder in ("bin", "run", "etc/default", "var/lib/kvshim"):
            (root / folder).mkdir(parents=True)
        (root / "etc/passwd").write_text(f"root:x:0:0::{root}:/bin/sh\nkvshim:x:9:9::/:/bin/sh\n")
        (root / "etc/group").write_text("root:x:0:\nkvshim:x:9:\n")
        shutil.copy(REPOSITORY / "deploy/debian/default", self.settings)
        programs = {f"bin/{name}": f"#!/bin/sh\n{text}\n" for name, text in STAND_INS.items()}
        for name, text in (programs | {"python": PYTHON.format(root=root)}).items():
            (root / name).write_text(text)
            (root / name).chmod(0o755)

    def has_run_without_tls(self) -> None:
        self.settings.write_text(PLAIN_MEMBER)
        self.settings.chmod(0o600)
        (drop_ins := self.root / "etc/systemd/system/kvshim.service.d").mkdir(parents=True)
        (drop_ins / "ansible.conf").write_text("# Written by Ansible.\n[Service]\n")
        (self.data / "raft.db").touch()
        (self.root / "run/state").write_text("active\n")

    def serves(self) -> tuple[list[str], bool]:
        """The URLs, and whether they need the cluster's certificates, as a node reads them."""
        variables = variables_in(self.settings.read_text())
        config = load([f"--data-dir={self.data}"], variables).config
        return list(map(str, config.listen_client_urls)), config.client_tls.uses_cluster_ca


def play(*hosts: Host, limit: str = "all", **variables: object) -> subprocess.CompletedProcess[str]:
    folder = hosts[0].root.parent
    listed = {h.root.name: {"ansible_python_interpreter": str(h.root / "python")} for h in hosts}
    variables |= {"kvshim_package": "kvshim_0.9.0_amd64.deb"}
    variables |= {"ansible_connection": "local", "ansible_become": False}
    groups = {"kvshim": {"hosts": listed, "vars": variables}, "kvshim_outdated": {}}
    (folder / "inventory.yml").write_text(yaml.safe_dump(groups))
    return subprocess.run(
        ["ansible-playbook", "-i", folder / "inventory.yml", "--limit", limit, "site.yml"],
        cwd=REPOSITORY / "deploy/ansible",
        env={"PATH": "/usr/sbin:/usr/bin:/bin", "HOME": str(folder), "LC_ALL": "C.UTF-8"}
        | {"ANSIBLE_PIPELINING": "1", "ANSIBLE_REMOTE_TMP": str(folder / "tmp")},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


def changes(*hosts: Host, **variables: object) -> list[bool]:
    """Run the playbook, which must succeed. Returns whether it has changed each host."""
    done = play(*hosts, **variables)
    assert done.returncode == 0, done.stdout
    recap = done.stdout.partition("PLAY RECAP")[2].strip().splitlines()[1:]
    return ["changed=0 " not in line for line in recap]


@pytest.fixture
def a(tmp_path: Path) -> Host:
    return Host(tmp_path / "a")


@pytest.fixture
def b(tmp_path: Path) -> Host:
    return Host(tmp_path / "b")


def test_new_cluster_has_client_tls_and_each_host_a_certificate(a: Host, b: Host):
    assert changes(a, b) == [True, True]
    for host in (a, b):
        assert host.serves() == (["https://127.0.0.1:2379"], True)
        external = yaml.safe_load((host.client / "kubeadm.yaml").read_text())["etcd"]["external"]
        assert external.pop("endpoints") == ["https://127.0.0.1:2379"]
        assert [(host.root / file[1:]).read_text() for file in external.values()] == ["PEM\n"] * 3
    assert changes(a, b) == [False, False]


def test_cluster_without_tls_stays_as_it_is_and_so_does_its_new_member(a: Host, b: Host):
    a.has_run_without_tls()
    assert changes(a, b) == [False, True]
    for host in (a, b):
        assert host.serves() == (["http://127.0.0.1:2379"], False)
        assert not host.client.exists()


def test_members_with_a_given_url_get_no_client_certificate(a: Host):
    changes(a, kvshim_client_url="https://10.0.0.1:2379")
    assert a.serves() == (["https://10.0.0.1:2379", "https://127.0.0.1:2379"], True)
    assert not a.client.exists()


def test_host_whose_disk_is_not_mounted_founds_a_cluster_only_as_advised(a: Host):
    a.has_run_without_tls()
    (a.data / "raft.db").unlink()
    (a.root / "run/state").unlink()
    refused = play(a)
    assert refused.returncode != 0
    assert "remove ETCD_INITIAL_CLUSTER_STATE from /etc/default/kvshim" in refused.stdout
    assert (a.settings.read_text(), list(a.data.iterdir())) == (PLAIN_MEMBER, [])

    a.settings.write_text(PLAIN_MEMBER.replace("ETCD_INITIAL_CLUSTER_STATE=existing\n", ""))
    assert changes(a) == [True]


def test_new_first_host_founds_nothing_beside_a_member_without_its_disk(a: Host, b: Host):
    b.has_run_without_tls()
    (b.data / "raft.db").unlink()
    refused = play(a, b, limit="a")  # or b would wait two minutes for it
    assert "a cluster has run on b." in refused.stdout
    assert not list(a.data.iterdir())


def test_run_after_a_failed_first_run_founds_the_cluster(a: Host):
    assert play(a, kvshim_settings={"ETCD_BROKEN": "1"}).returncode != 0
    assert changes(a) == [True]
    assert a.serves() == (["https://127.0.0.1:2379"], True)
    assert "ETCD_INITIAL_CLUSTER_STATE=existing" in a.settings.read_text()


def test_first_host_waits_beside_backups_and_the_playbook_shows_its_status(a: Host):
    (a.root / "run/backups").touch()
    refused = play(a)
    assert refused.returncode != 0
    assert "run kvshim serve-anyway" in refused.stdout
    assert "STATE=" not in a.settings.read_text()
