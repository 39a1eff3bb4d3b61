"""`kvshim status` on one node: quota, --watch, --endpoints and permissions."""

import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from kvshim.logs import LogEvent
from tests.support.datastore import REPOSITORY, Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.messages import pattern, says, without_progress, wording
from tests.support.ports import free_ports
from tests.support.program import KVSHIM
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.joined_nodes import run, wait_on_nodes

QUOTA_BYTES = 4 << 20


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Datastore]:
    with Datastore(
        Kind.KVSHIM, tmp_path / "node", [f"--quota-backend-bytes={QUOTA_BYTES}"]
    ) as store:
        yield store


def data_of(node: Datastore) -> tuple[str, str]:
    return "--data-dir", str(node.directory / "data")


def fill(etcd: EtcdClient) -> None:
    """Write until writes are refused."""
    while True:
        etcd.put(b"key", b"x" * 200_000)


def test_status_advice_for_a_full_store_works(node: Datastore) -> None:
    with client(node.target) as etcd:
        with pytest.raises(grpc.RpcError) as refused:
            fill(etcd)
        assert refused.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED

        here = run("status", "--check", *data_of(node), code=3).stdout
        elsewhere = run("status", "--check", "--endpoints", node.target, code=3).stdout
        assert says(elsewhere, wording("diagnosis.quota_reached", member="story"))
        assert says(here, wording("diagnosis.quota_reached", member="story"))
        advised = re.search(r"etcdctl compact (\d+)", here)
        assert advised is not None
        assert advised[0] in elsewhere
        raised = [
            line for line in node.log.read_text().splitlines() if LogEvent.ALARM_RAISED in line
        ]
        assert f"etcdctl compact {advised[1]}" in json.loads(raised[0])["advice"]

        etcd.compact(int(advised[1]))
        wait_on_nodes(lambda: etcd.put(b"key", b"value"), "there is no room after the compaction")
    assert run("status", "--check", *data_of(node)).stdout.startswith("OK: ")


def test_status_of_a_waiting_member_names_the_missing_members(tmp_path: Path) -> None:
    with Cluster(3, tmp_path) as cluster:
        first, second, _ = cluster.members
        first.start(cluster.initial_cluster())
        here = ("--data-dir", str(first.data_dir))
        wait_on_nodes(
            lambda: says(
                run("status", *here, code=1).stderr, wording("admin_socket.cluster_not_started")
            ),
            first.tail,
        )
        said = run("remove-node", second.name, *here, code=1).stderr
        assert second.peer_url in said
        for words in (("backup", "now"), ("backup", "list"), ("backup", "verify"), ("repair",)):
            assert second.peer_url in run(*words, *here, code=1).stderr, words
        elsewhere = run("status", "--endpoints", first.target, code=1).stderr
        assert says(elsewhere, wording("connect.no_grpc"))


def test_status_watch_continues_while_the_node_is_down(node: Datastore) -> None:
    command = [str(KVSHIM), "status", "--watch", "-o", "json", *data_of(node)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watching:
        assert watching.stdout is not None
        try:
            assert json.loads(watching.stdout.readline())["can_write"]
            node.stop()
            while "error" not in (found := json.loads(watching.stdout.readline())):
                pass
            assert says(found["error"], wording("admin_socket.no_node"))
            watching.send_signal(signal.SIGINT)
            assert watching.wait(10) == 0
        finally:
            watching.kill()


def test_status_of_endpoints_names_one_that_does_not_answer(node: Datastore) -> None:
    dead = f"http://127.0.0.1:{free_ports(1)[0]}"
    shown = run("status", "--endpoints", f"{dead},{node.client_url}").stdout
    assert shown.startswith("WARNING   Writes: yes   Reads: yes\n")
    assert says(shown, wording("status.endpoint_silent", endpoint=dead, error="Connection refused"))
    assert says(
        run("status", "--endpoints", dead, code=1).stderr, wording("status.all_endpoints_silent")
    )
    for wrong in (
        ("--cluster",),
        ("--endpoints", "ftp://x"),
        ("--endpoints", node.target, "--cacert", "/absent"),
        ("--watch", "--check"),
    ):
        said = run("status", *data_of(node), *wrong, code=None)
        assert said.returncode in (1, 2)
        assert said.stderr.count("\n") == 1


@pytest.mark.parametrize("call", ["status", "roles", "certs", "add-node", "repair"])
def test_status_without_permission_names_the_users_that_have_it(
    node: Datastore, tmp_path: Path, call: str
) -> None:
    data = node.directory / "data"
    data.chmod(0)
    try:
        without_root = [sys.executable, "-m", "tests.system.crash.without_root"]
        done = subprocess.run(
            [*without_root, str(KVSHIM), call, *data_of(node)],
            capture_output=True,
            text=True,
            cwd=REPOSITORY,
            timeout=30,
            check=False,
        )
    finally:
        data.chmod(0o700)
    assert done.returncode == 1
    who = r"(?!root and)(\S+ and )?root"
    expected = pattern(wording("admin_socket.no_permission", users="WHO")).replace("WHO", who)
    (line,) = without_progress(done.stderr).splitlines()
    assert re.fullmatch(f"kvshim: {expected}", line)


def test_status_tells_a_hanging_node_from_a_stopped_one(node: Datastore) -> None:
    os.kill(node.pid, signal.SIGSTOP)
    began = time.monotonic()
    try:
        said = run("status", *data_of(node), code=1).stderr
    finally:
        os.kill(node.pid, signal.SIGCONT)
    assert says(said, wording("admin_socket.timeout"))
    assert time.monotonic() - began < 20


def test_status_with_stale_reads_reports_no_slow_disk(tmp_path: Path) -> None:
    with Cluster(3, tmp_path, "--read-only-without-quorum=stale-reads") as cluster:
        cluster.start()
        first, *others = cluster.members
        cluster.wait_leader(everyone=True)
        for member in others:
            member.kill()
        elsewhere = ("status", "--check", "--cluster", "--endpoints", first.target)
        wait_on_nodes(
            lambda: says(
                run(*elsewhere, code=3).stdout,
                wording("diagnosis.no_leader"),
                wording("diagnosis.no_quorum"),
            ),
            first.tail,
        )
        assert LogEvent.SLOW_FSYNC not in run(*elsewhere, code=3).stdout
