"""Modules that a serving node must not load, since they would take memory as long as it runs."""

import os
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from tests.support.authority import Authority
from tests.support.ports import free_ports
from tests.system.cluster.joined_nodes import Node, TlsNode, wait_on_nodes

pytestmark = pytest.mark.long

NEEDLESS = {
    "apprise": "notifications, which a child process sends",
    "bcrypt": "passwords, once there are users",
    "click": "the other commands",
    "compression.zstd": "backups, and snapshots between members",
    "cryptography": "making certificates, which a child process does",
    "decimal": "floats in --config-file",
    "difflib": "misspelled flags",
    "email": "nothing; `http.client` and `urllib.request` import it",
    "google.protobuf.json_format": "the JSON gateway",
    "grpc": "--transport=grpcio",
    "jwt": "--auth-token=jwt",
    "kvshim.inspection.kubernetes": "the commands that look inside the store",
    "kvshim.machine": "setup, restore and the move from K3s, k0s or MicroK8s",
    "kvshim.notifications.notifier": "--notify-file and --heartbeat-url-file",
    "kvshim.store.backend.kept_files": "repairs",
    "kvshim.recovery.offline.recovery": "kvshim recover",
    "prometheus_client": "the metrics page",
    "rich": "help and progress bars",
    "shutil": "the other commands; it loads three compression libraries",
    "structlog": "tests",
    "uuid": "kvshim move",
    "yaml": "--config-file",
}
"""By module, its purpose."""

OF_A_SCRAPE = {"prometheus_client", "email", "shutil", "compression.zstd"}
"""The library and its imports, which only the first scrape may load."""

RECORDER = """
import os, sys

class Recorder:
    file = open(f"{os.path.dirname(__file__)}/{os.getpid()}", "w", buffering=1)

    def find_spec(self, name, path, target=None):
        print(name, file=self.file)

sys.meta_path.insert(0, Recorder())
"""
"""Lists the imports of each Python process in a file, which an exec truncates."""

Needless = Callable[[Node], set[str]]


@pytest.fixture
def nodes() -> Iterator[list[Node]]:
    started: list[Node] = []
    yield started
    for node in started:
        node.kill()


@pytest.fixture
def needless(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Needless:
    """Returns what a node has loaded needlessly, once it has shown its metrics and its status."""
    folder = tmp_path / "imports"
    folder.mkdir()
    (folder / "sitecustomize.py").write_text(RECORDER)
    monkeypatch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)

    def loaded(node: Node) -> set[str]:
        return set((folder / str(node.pid)).read_text().split())

    def of(node: Node) -> set[str]:
        assert node.status()
        before = loaded(node)
        assert "kvshim.node.run" in before
        with urllib.request.urlopen(f"http://127.0.0.1:{node.metrics}/metrics", timeout=30) as page:
            assert b"etcd_server_has_leader" in page.read()
        return (before | (loaded(node) - OF_A_SCRAPE)) & NEEDLESS.keys()

    return of


def wait_for(node: Node, event: LogEvent) -> None:
    node.wait_started(lambda: event in node.log.read_text())


def test_first_node_that_makes_its_ca(tmp_path: Path, nodes: list[Node], needless: Needless):
    nodes.append(node := Node(tmp_path, "first"))
    node.start()
    wait_for(node, LogEvent.READY)
    assert (node.data / "pki" / "ca.key").exists()
    assert needless(node) == set()


@pytest.mark.ci
def test_node_that_setup_has_made(tmp_path: Path, nodes: list[Node], needless: Needless):
    nodes.append(node := Node(tmp_path, "first", "--setup-for=k3s"))
    node.start()
    wait_for(node, LogEvent.READY)
    assert needless(node) == set()


def test_node_with_self_signed_certificates(tmp_path: Path, nodes: list[Node], needless: Needless):
    url = f"https://127.0.0.1:{free_ports(1)[0]}"
    nodes.append(node := Node(tmp_path, "first", "--auto-tls", f"--listen-client-urls={url}"))
    node.start()
    wait_for(node, LogEvent.READY)
    assert (node.data / "fixtures" / "client" / "key.pem").exists()
    assert needless(node) == set()


def test_members_with_kubeadms_flags(tmp_path: Path, nodes: list[Node], needless: Needless):
    # given two members with certificates of another CA
    authority = Authority(tmp_path)
    own = authority.issue("member")
    nodes += [Node(tmp_path, name) for name in ("one", "two")]
    peers = {node.name: f"https://127.0.0.1:{node.peer}" for node in nodes}
    for node in nodes:
        node.flags = (
            f"--listen-client-urls=https://127.0.0.1:{node.client}",
            f"--advertise-client-urls=https://127.0.0.1:{node.client}",
            f"--listen-peer-urls={peers[node.name]}",
            f"--initial-advertise-peer-urls={peers[node.name]}",
            f"--initial-cluster={','.join(map('='.join, peers.items()))}",
            "--peer-cert-allowed-cn=member",
        )
        for side in ("--", "--peer-"):
            node.flags += (f"{side}cert-file={own.cert_file}", f"{side}key-file={own.key_file}")
            node.flags += (f"{side}trusted-ca-file={authority.ca_file}", f"{side}client-cert-auth")
        node.start()
    for node in nodes:
        wait_for(node, LogEvent.READY)
    # when the files are renewed, and a client comes
    authority.issue("member")
    tls = ssl.create_default_context(cafile=authority.ca_file)
    tls.load_cert_chain(own.cert_file, own.key_file)
    for node in nodes:
        urllib.request.urlopen(f"https://127.0.0.1:{node.client}/version", context=tls).close()
        # then
        assert needless(node) == set()


def test_members_that_admit_join_and_renew(tmp_path: Path, nodes: list[Node], needless: Needless):
    # given a node that has joined, and serves a client
    nodes += (first := TlsNode(tmp_path, "first"), second := TlsNode(tmp_path, "second"))
    first.start()
    wait_for(first, LogEvent.READY)
    second.join(line := first.join_line())
    files, _ = first.make_client_certificate(tmp_path / "client")
    wait_on_nodes(lambda: second.put(files), "the second node serves no client")
    # then its process is a plain node under the old name, without the token
    assert needless(second) <= {"compression.zstd"}
    assert line.partition("#")[2][:20] not in Path(f"/proc/{second.pid}/cmdline").read_text()
    assert (
        Path(f"/proc/{second.pid}/comm").read_text() == Path(f"/proc/{first.pid}/comm").read_text()
    )
    second.stop_cleanly(30)
    # when its certificate must name another host, and the first node signs it
    second.flags += (f"--advertise-client-urls=https://node.example:{second.client}",)
    second.start()
    wait_for(second, LogEvent.CERTIFICATE_RENEWED)
    # then
    assert needless(first) | needless(second) <= {"compression.zstd"}


def test_node_that_sends_backups_or_was_restored(
    tmp_path: Path, nodes: list[Node], needless: Needless
):
    # given a node that has sent a backup
    (tmp_path / "backups").mkdir()
    nodes.append(node := Node(tmp_path, "first", f"--backup-to={tmp_path / 'backups'}"))
    node.start()
    wait_for(node, LogEvent.BACKUP_COPIED)
    assert needless(node) <= {"compression.zstd"}
    node.stop_cleanly(30)
    # when a command restores it and starts the node
    nodes.append(restored := Node(tmp_path, "restored"))
    where = ("--data-dir", str(restored.data), "--address", f"127.0.0.1:{restored.peer}")
    restored.start("restore", f"--from={tmp_path / 'backups'}", *where, "--start", "--")
    wait_for(restored, LogEvent.READY)
    # then
    assert needless(restored) <= {"compression.zstd"}


COLLECTIONS = """
import gc, sys
from kvshim.cli.main import main

def count(phase, details):
    loading = getattr(sys.modules.get("kvshim.node.run"), "__spec__", None)
    if loading is not None and loading._initializing:
        print("collected while the node was loading")

gc.callbacks.append(count)
main()
print("enabled:", gc.isenabled(), "left for the exit to search:", len(gc.get_objects()) > 1000)
"""


def test_start_and_exit_do_not_search_modules_for_garbage(tmp_path: Path) -> None:
    """That would take a third of the CPU time of both."""
    (tmp_path / "file").touch()
    command = [sys.executable, "-c", COLLECTIONS, f"--data-dir={tmp_path / 'file'}"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    assert LogEvent.START_FAILED in ended.stderr
    assert ended.stdout == "enabled: True left for the exit to search: False\n"
