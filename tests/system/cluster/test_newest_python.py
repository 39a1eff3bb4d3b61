"""A smoke test on the newest Python. All other tests run on that of `.python-version`."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.datastore import BUILD_DIR
from tests.support.messages import says, wording
from tests.support.ports import free_ports
from tests.support.waiting import wait_until
from tests.system.cluster.backup_checks import restored_keys, wait_sender
from tests.system.cluster.clients import client, put
from tests.system.released.nodes import SECONDS_MAX, Version, fetch, peer_flags

PROGRAM = BUILD_DIR / "newest/bin/kvshim"

pytestmark = [
    pytest.mark.ci,
    pytest.mark.skipif(not PROGRAM.exists(), reason="needs make programs/python"),
]


@pytest.fixture
def newest(tmp_path: Path) -> Iterator[Version]:
    with Version(tmp_path, (str(PROGRAM),)) as version:
        yield version


def test_joined_cluster_serves_and_backs_up_on_the_newest_python(newest: Version, tmp_path: Path):
    def voters_reached() -> int:
        shown = newest.run("status", "--data-dir=c", "-o", "json").stdout
        return json.loads(shown)["quorum"]["voters_reached"]

    backups, ports = tmp_path / "backups", free_ports(3)
    backups.mkdir()
    a = newest.start("a", f"--backup-to={backups}").ready()
    b, c = newest.join("b", a, ports[0], ports[1]), newest.join("c", a, ports[0], ports[2])
    wait_until(lambda: voters_reached() == 3, SECONDS_MAX, a.tail, every=1)

    with client(c.target) as etcd, etcd.watch_stream() as stream:
        stream.create(b"key")
        put(b.target, b"key")
        assert stream.events(1)[0].kv.value == b"value"
    assert "\netcd_server_has_leader 1\n" in fetch(b.metrics_port, "/metrics")[1]

    wait_sender(tmp_path / "a")
    newest.output("backup", "now", "--data-dir=a")
    assert restored_keys(backups, "--allow-running", program=newest.program) == {b"key"}
    for node in (c, b, a):
        node.stop()


def test_waiting_member_answers_status_on_the_newest_python(newest: Version):
    def says_that_it_waits() -> bool:
        said = newest.run("status", "--data-dir=a").stderr
        return says(said, wording("admin_socket.cluster_not_started"))

    own, other = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    node = newest.start("a", *peer_flags(own), f"--initial-cluster=a={own},b={other}")
    node.wait_started(says_that_it_waits, every=0.5)
    assert says_that_it_waits()
    node.stop()
