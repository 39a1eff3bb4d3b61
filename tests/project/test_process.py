"""`tests.support.process`: a server that does not come up or go down leaves no process."""

import signal
from pathlib import Path

import pytest

from tests.support.datastore import Datastore, Kind, start_together
from tests.support.process import Server, ServerError, StartError, serving
from tests.system.cluster.cluster import Cluster

pytestmark = pytest.mark.ci

SLEEPS = "echo up; exec sleep 60"


def started(directory: Path, script: str) -> Server:
    server = Server(directory / "log")
    server.spawn(["sh", "-c", script])
    server.wait_started(lambda: "up" in server.tail())
    return server


def test_server_that_is_not_ready_in_time_is_killed(tmp_path):
    server = started(tmp_path, SLEEPS)
    process = server.process
    with pytest.raises(StartError, match=r"not ready after 0.01 s(.|\n)*up"):
        server.wait_started(lambda: False, 0.01)
    assert process.poll() == -signal.SIGKILL


def test_interrupted_start_kills_the_server(tmp_path):
    def interrupt():
        raise KeyboardInterrupt

    server = started(tmp_path, SLEEPS)
    process = server.process
    with pytest.raises(KeyboardInterrupt):
        server.wait_started(interrupt)
    assert process.poll() == -signal.SIGKILL


def test_server_that_exits_is_reported_with_its_log(tmp_path):
    with (
        pytest.raises(StartError, match=r"exited with code 3(.|\n)*no such flag"),
        serving(["sh", "-c", "echo no such flag; exit 3"], tmp_path / "log", lambda: False),
    ):
        pytest.fail("the block was entered")


def test_server_that_ignores_sigterm_is_killed(tmp_path):
    server = started(tmp_path, f"trap '' TERM; {SLEEPS}")
    process = server.process
    with pytest.raises(ServerError, match="has not exited"):
        server.stop_cleanly(0.05)
    assert process.poll() == -signal.SIGKILL


def test_stop_checks_the_exit_code_and_the_log(tmp_path):
    with pytest.raises(ServerError, match="exited with code -15 after SIGTERM"):
        started(tmp_path / "code", SLEEPS).stop_cleanly(10)
    server = started(tmp_path / "log", f"echo 'Traceback (most recent call last)'; {SLEEPS}")
    with pytest.raises(AssertionError, match="a traceback in log"):
        server.stop_cleanly(10, -signal.SIGTERM)


def test_variables_that_steer_tests_do_not_reach_a_server(tmp_path, monkeypatch):
    monkeypatch.setenv("KVSHIM_CLUSTER_SECONDS", "7")
    monkeypatch.setenv("KVSHIM_TRANSPORT", "grpcio")
    server = Server(tmp_path / "log")
    server.spawn(["sh", "-c", 'echo "$KVSHIM_CLUSTER_SECONDS,$KVSHIM_TRANSPORT"'])
    assert server.wait_exit() == 0
    assert server.tail() == ",grpcio\n"


def test_cluster_with_a_member_that_exits_leaves_no_process(tmp_path):
    with Cluster(2, tmp_path) as cluster:
        cluster.members[0].program = ["sh", "-c", SLEEPS]
        cluster.members[1].program = ["false"]
        with pytest.raises(StartError, match="exited with code 1"):
            cluster.start()
        assert not any(member.running for member in cluster.members)


@pytest.mark.long
def test_datastores_that_start_together_are_killed_if_one_exits(tmp_path):
    good = Datastore(Kind.KVSHIM, tmp_path / "good")
    with pytest.raises(StartError, match="exited with code 1"):
        start_together([good, Datastore(Kind.KVSHIM, tmp_path / "bad", program=["false"])])
    assert "starting kvshim" in good.log.read_text()
    assert not good.running
