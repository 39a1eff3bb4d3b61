"""Restored nodes start the way their cluster ran, and rehearsals leave it alone: real processes."""

import json
import shlex
import shutil
import subprocess

import pytest

from kvshim.logs import LogEvent
from kvshim.pki.files import Pki
from tests.backup.old_clusters import backups_of, commands, start_flags
from tests.support.certs import write_certs
from tests.support.datastore import ETCDCTL
from tests.support.messages import says, wording
from tests.support.ports import free_ports
from tests.support.process import Server
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.skipif(not ETCDCTL.exists(), reason="needs etcdctl"),
    pytest.mark.timeout(300),
]
nightly = pytest.mark.nightly(part="clusters")

SECONDS_MAX = 90


def run(*command, check=True):
    program = {"kvshim": KVSHIM, "etcdctl": ETCDCTL}[command[0]]
    done = subprocess.run(
        [program, *command[1:]], capture_output=True, text=True, timeout=SECONDS_MAX, check=False
    )
    assert not (check and done.returncode), done.stderr
    return done


class Node(Server):
    def __init__(self, directory, name):
        super().__init__(directory / f"{name}.log")
        self.name, self.data = name, directory / name
        self.data_dir = f"--data-dir={self.data}"
        self.client, self.peer = (f"127.0.0.1:{port}" for port in free_ports(2))

    def client_flags(self, scheme="http"):
        return [
            f"--{kind}-client-urls={scheme}://{self.client}" for kind in ("listen", "advertise")
        ]

    def flags(self, scheme):
        """As a member of a cluster formed by flags has them."""
        peers = [f"--{k}-peer-urls={scheme}://{self.peer}" for k in ("listen", "initial-advertise")]
        return [self.data_dir, f"--name={self.name}", *self.client_flags(), *peers]

    def start(self, *arguments):
        self.log.unlink(missing_ok=True)
        self.spawn([KVSHIM, *arguments])
        self.wait_started(lambda: LogEvent.READY in self.log.read_text(), SECONDS_MAX)

    def stop(self):
        self.stop_cleanly(SECONDS_MAX)

    def etcdctl(self, *arguments, check=True):
        return run("etcdctl", f"--endpoints={self.client}", *arguments, check=check)

    def status(self):
        return json.loads(run("kvshim", "status", self.data_dir, "-o", "json").stdout)

    def ignored_flags(self):
        lines = (json.loads(line) for line in self.log.read_text().splitlines() if line[:1] == "{")
        return [line["name"] for line in lines if line["msg"] == LogEvent.FLAG_NO_EFFECT]

    def restore(self, source, *arguments):
        return run("kvshim", "restore", f"--from={source}", self.data_dir, *arguments).stdout

    def back_up(self):
        wait_until(
            lambda: run("kvshim", "backup", "now", self.data_dir),
            SECONDS_MAX,
            self.tail,
            ignoring=AssertionError,
            every=1,
        )

    def join(self, words, *flags):
        self.start(*words[1:], *self.flags("https"), *flags)


@pytest.fixture
def nodes(tmp_path):
    made = [Node(tmp_path, name) for name in ("one", "two", "three")]
    yield made
    for node in made:
        node.kill()


@pytest.fixture
def peer_tls(tmp_path):
    files = write_certs(tmp_path / "certs")
    return [
        *(f"--peer-cert-file={files.server_cert}", f"--peer-key-file={files.server_key}"),
        *(f"--peer-trusted-ca-file={files.ca_cert}", "--peer-client-cert-auth=true"),
    ]


def add_as_kubeadm_does(one, two, scheme, *flags):
    url = f"{scheme}://{two.peer}"
    added = one.etcdctl("member", "add", two.name, "--learner", f"--peer-urls={url}").stdout
    initial = next(line for line in added.splitlines() if line.startswith("ETCD_INITIAL_CLUSTER="))
    cluster = initial.partition("=")[2].strip('"')
    assert f"{one.name}={scheme}://{one.peer}" in cluster.split(",")
    existing = (f"--initial-cluster={cluster}", "--initial-cluster-state=existing")
    two.start(*two.flags(scheme), *flags, *existing)
    wait_until(
        lambda: one.etcdctl("member", "promote", added.split()[1]),
        SECONDS_MAX,
        two.tail,
        ignoring=AssertionError,
        every=0.3,
    )
    # The promotion is answered once the leader has applied it; the learner does so a moment later.
    wait_until(lambda: "isLearner" not in two.etcdctl("endpoint", "status", "-w", "json").stdout)
    two.etcdctl("put", "a", "b")


@pytest.mark.parametrize(
    "scheme", [pytest.param("https", marks=pytest.mark.long), pytest.param("http", marks=nightly)]
)
def test_restored_member_takes_members_with_its_old_peer_flags(tmp_path, nodes, peer_tls, scheme):
    one, two, _ = nodes
    tls = peer_tls if scheme == "https" else []
    one.restore(backups_of(tmp_path), "--address=127.0.0.9")
    both = f"--initial-cluster=one={scheme}://{one.peer},two={scheme}://{two.peer}"
    one.start(*one.flags(scheme), *tls, both)
    assert one.ignored_flags() == ["--initial-cluster"]
    add_as_kubeadm_does(one, two, scheme, *tls)


@nightly
def test_restored_member_takes_peer_flags_after_a_start_without_them(tmp_path, nodes, peer_tls):
    one, two, three = nodes
    one.restore(backups_of(tmp_path), f"--address={three.peer}")
    one.start(one.data_dir, *one.client_flags())
    one.stop()
    one.start(*one.flags("https"), *peer_tls)
    wait_until(lambda: one.peer in one.etcdctl("member", "list").stdout, SECONDS_MAX, one.tail)
    assert one.ignored_flags() == []
    add_as_kubeadm_does(one, two, "https", *peer_tls)


@nightly
def test_node_with_its_own_ca_warns_of_peer_flags(nodes, peer_tls):
    one, two, _ = nodes
    one.start(one.data_dir, *one.client_flags())
    run("kvshim", "add-node", one.data_dir, f"--address={one.peer}")
    one.stop()
    others = f"--initial-cluster=one=http://{one.peer},two=http://{two.peer}"
    one.start(*one.flags("http"), *peer_tls, others)
    assert one.ignored_flags() == [
        "--peer-cert-file, --peer-key-file, --peer-trusted-ca-file",
        "--initial-cluster",
        "--initial-advertise-peer-urls",
    ]
    one.stop()
    shutil.move(Pki.of(one.data).folder, one.data.with_name("old-pki"))  # as the warning advises
    one.start(*one.flags("https"), *peer_tls)
    add_as_kubeadm_does(one, two, "https", *peer_tls)


@nightly
def test_cluster_with_client_tls_is_restored_by_the_printed_commands(tmp_path, nodes):
    one, two, _ = nodes
    destination, folder = tmp_path / "backups", tmp_path / "client"
    destination.mkdir()
    settings = ["--quota-backend-bytes=8000000000", "--backup-keep=2160h", "--client-tls=true"]
    client = [f"--endpoints=https://{one.client}", f"--cacert={folder}/ca.crt"]
    client += [f"--cert={folder}/client.crt", f"--key={folder}/client.key"]
    one.start(one.data_dir, *one.client_flags("https"), *settings, f"--backup-to={destination}")
    run("kvshim", "certs", "client", one.data_dir, f"--into={folder}")
    run("etcdctl", *client, "put", "a", "b")
    one.back_up()
    one.stop()
    shutil.rmtree(one.data)

    printed = one.restore(destination, f"--address={one.peer}")
    assert set(settings) <= set(start_flags(printed))
    one.start(*start_flags(printed))
    assert run("etcdctl", *client, "--command-timeout=1s", "get", "a", check=False).returncode
    shutil.rmtree(folder)
    run(*commands(printed, "kvshim certs client")[0], f"--into={folder}")
    assert run("etcdctl", *client, "get", "a").stdout == "a\nb\n"
    join = run("kvshim", "add-node", one.data_dir).stdout  # a single node's restore prints none
    two.join(shlex.split(join.splitlines()[0]), *two.client_flags("https"))
    second = (f"--endpoints=https://{two.client}", *client[1:])
    wait_until(lambda: run("etcdctl", *second, "get", "a"), SECONDS_MAX, ignoring=AssertionError)


@nightly
def test_snapshot_is_restored_with_the_flags_of_a_joined_node(tmp_path, nodes):
    one, two, three = nodes
    one.start(one.data_dir, *one.client_flags())
    one.etcdctl("put", "a", "b")
    one.etcdctl("snapshot", "save", str(tmp_path / "snapshot"))
    assert says(run("kvshim", "status", one.data_dir).stdout, wording("service.backup_advice"))
    run("kvshim", "status", one.data_dir, "--check")
    one.stop()
    printed = two.restore(tmp_path / "snapshot", "--", *two.flags("https"))
    two.start(*start_flags(printed))
    three.join(shlex.split(run(*commands(printed, "kvshim add-node")[0]).stdout))
    assert three.etcdctl("get", "a").stdout == "a\nb\n"


def files_in(destination):
    return {path: path.stat().st_mtime_ns for path in destination.rglob("*")}


def assert_sends_no_backups(node):
    wait_until(lambda: node.ignored_flags() == ["--backup-to"], SECONDS_MAX, node.tail)
    refused = run("kvshim", "backup", "now", node.data_dir, check=False)
    assert refused.returncode == 1
    assert says(refused.stderr, wording("rehearsal.no_backups"))


@pytest.mark.long
def test_rehearsal_sends_no_backups_whatever_its_flags(tmp_path, nodes):
    one, destination = nodes[0], backups_of(tmp_path)
    before = files_in(destination)
    printed = one.restore(destination, "--rehearse")
    one.start(*start_flags(printed), f"--backup-to={destination}")
    run(*commands(printed, "kvshim certs client")[0])
    assert run(*commands(printed, "etcdctl")[0]).stdout
    status = run(*commands(printed, "kvshim status")[0]).stdout
    assert says(status, wording("rehearsal.status"))
    assert not says(status, wording("service.backup_advice"))
    assert_sends_no_backups(one)
    one.stop()
    assert files_in(destination) == before


@nightly
def test_rehearsal_stays_one_on_joined_members_and_after_recovery(tmp_path, nodes):
    one, two, _ = nodes
    destination = backups_of(tmp_path)
    before, backup_to = files_in(destination), f"--backup-to={destination}"
    one.start(*start_flags(one.restore(destination, "--rehearse")), backup_to)
    line = run("kvshim", "add-node", one.data_dir).stdout
    assert "--backup" not in line
    two.join(shlex.split(line), backup_to)
    assert_sends_no_backups(two)
    one.kill()
    two.stop()
    run("kvshim", "recover", "--from-this-node", "--yes", two.data_dir)
    two.start(*two.flags("https"), backup_to)
    assert_sends_no_backups(two)
    two.stop()
    assert files_in(destination) == before


@nightly
def test_rehearsal_of_a_snapshot_is_another_cluster_even_with_the_real_flags(tmp_path, nodes):
    real, trial, _ = nodes
    flags = [*real.flags("http"), f"--initial-cluster=one=http://{real.peer}"]
    real.start(*flags)
    real.etcdctl("put", "a", "b")
    real.etcdctl("snapshot", "save", str(tmp_path / "snapshot"))
    real_id = real.status()["cluster_id"]
    printed = trial.restore(tmp_path / "snapshot", "--rehearse")
    shutil.copytree(trial.data, tmp_path / "unstarted")
    trial.start(*start_flags(printed))  # beside the real node
    run(*commands(printed, "kvshim certs client")[0])
    assert run(*commands(printed, "etcdctl")[0]).stdout.split() == ["a"]
    trial.stop()
    real.stop()
    shutil.rmtree(trial.data)
    shutil.move(tmp_path / "unstarted", trial.data)
    trial.start(*flags, trial.data_dir)
    status = trial.status()
    assert status["cluster_id"] != real_id
    assert "rehearsal" in [cause["code"] for cause in status["causes"]]
