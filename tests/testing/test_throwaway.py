"""`kvshim.testing.server` serves inside its block, and ends with its process."""

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.error import HTTPError

import pytest

from kvshim.config.errors import ConfigError
from kvshim.logs import LogEvent
from kvshim.testing import Server, ServerError, cluster, process, reset, server
from kvshim.testing.ports import reserved_port
from tests.support.messages import pattern, wording
from tests.support.waiting import wait_until
from tests.testing.support import assert_nothing_left, call, encoded, keys, processes, put

pytestmark = pytest.mark.long

HOLDER = """
import sys, time
from kvshim.testing import server
with server() as etcd:
    {then}
    print(etcd.endpoint, flush=True)
    time.sleep(60)
"""


@pytest.fixture
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The parent of the servers' temporary directories."""
    directory = tmp_path / "temporary"
    directory.mkdir()
    monkeypatch.setenv("TMPDIR", str(directory))
    monkeypatch.setattr("tempfile.tempdir", None)
    return directory


def revision(etcd: Server) -> int:
    return int(call(etcd.endpoint, "maintenance/status")["header"]["revision"])


@pytest.fixture(scope="module")
def shared() -> Iterator[Server]:
    with server() as etcd:
        yield etcd


def test_server_serves_inside_the_block_and_leaves_nothing(temporary: Path):
    with server() as etcd:
        put(etcd.endpoint, "greeting")
        assert keys(etcd.endpoint) == 1
        assert etcd.endpoint == f"http://{etcd.host}:{etcd.port}"
        assert etcd.data_dir.is_dir()
        assert len(processes(temporary)) == 1
    assert processes(temporary) == []
    assert list(temporary.iterdir()) == []


def test_server_comes_back_on_the_same_port_with_its_data(shared: Server):
    shared.clear()
    put(shared.endpoint, "greeting")
    shared.stop()
    with pytest.raises(OSError, match="refused"):
        keys(shared.endpoint)
    shared.start()
    assert keys(shared.endpoint) == 1
    shared.restart()
    assert keys(shared.endpoint) == 1


def test_killed_server_is_reported_and_can_start_again(temporary: Path):
    with server() as etcd:
        put(etcd.endpoint, "greeting")
        processes(temporary)[0].kill()
        etcd.stop()
        with pytest.raises(
            ServerError,
            match=pattern(wording("throwaway.ended", log=wording("throwaway.log_follows"))),
        ):
            etcd.check()
        etcd.start()
        assert keys(etcd.endpoint) == 1


def test_clear_deletes_all_that_a_test_can_leave(shared: Server):
    at = shared.endpoint
    put(at, "plain")
    lease = call(at, "lease/grant", TTL=60)["ID"]
    call(at, "kv/put", key=encoded("leased"), value="", lease=lease)
    call(at, "auth/user/add", name="ann", password="secret")
    call(at, "auth/role/add", name="reader")
    member = call(at, "maintenance/status")["header"]["member_id"]
    call(at, "maintenance/alarm", action="ACTIVATE", memberID=member, alarm="NOSPACE")

    shared.clear()

    assert keys(at) == 0
    assert not call(at, "lease/leases").get("leases")
    assert not call(at, "auth/user/list").get("users")
    assert not call(at, "auth/role/list").get("roles")
    put(at, "again")
    assert call(at, "maintenance/status")["header"]["member_id"] == member, "the server stayed"


def test_clear_gives_the_quota_back():
    with server("--quota-backend-bytes=4000000") as etcd:
        with suppress(HTTPError):
            for number in range(100):
                put(etcd.endpoint, f"key-{number}", "x" * 100_000)
        assert call(etcd.endpoint, "maintenance/alarm", action="GET")["alarms"]
        etcd.clear()
        put(etcd.endpoint, "next", "x" * 100_000)


def test_clear_bears_a_lease_that_runs_out_meanwhile(shared: Server, monkeypatch):
    real = reset._call

    def late(connection, method, **fields):
        if method == "lease/revoke":
            real(connection, method, **fields)
        return real(connection, method, **fields)

    monkeypatch.setattr(reset, "_call", late)
    call(shared.endpoint, "lease/grant", TTL=60)
    before = revision(shared)
    shared.clear()
    assert revision(shared) >= before, "the server was replaced"


def test_clear_starts_a_stopped_server(tmp_path: Path):
    with server(data_dir=tmp_path / "kept") as etcd:
        put(etcd.endpoint, "left")
        before = revision(etcd)
        etcd.stop()
        etcd.clear()
        assert keys(etcd.endpoint) == 0
        assert revision(etcd) > before, "the server was replaced"


def test_clear_names_tls_as_the_reason(tmp_path: Path):
    flags = ("--listen-client-urls=https://127.0.0.1:0", "--auto-tls")
    with server(*flags, data_dir=tmp_path) as etcd, pytest.raises(ServerError, match="TLS"):
        etcd.clear()


def test_cluster_serves_without_its_first_member(temporary: Path):
    with cluster(3) as members:
        put(members[0].endpoint, "greeting")
        members[0].stop()
        put(members[1].endpoint, "farewell")
        assert keys(members[2].endpoint) == 2
        members[0].start()
        assert keys(members[0].endpoint) == 2
        members[0].clear()
        assert keys(members[1].endpoint) == 0
    assert_nothing_left(temporary)


def test_member_that_waits_for_others_ends_with_a_sentence(monkeypatch):
    monkeypatch.setattr(process, "SILENT_SECONDS_MAX", 12.0)
    with reserved_port() as port, reserved_port() as other:
        peer = f"http://127.0.0.1:{port}"
        flags = (
            "--name=a",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=a={peer},b=http://127.0.0.1:{other}",
        )
        with pytest.raises(ServerError, match=LogEvent.WAITING_FOR_MEMBERS), server(*flags):
            pass


def test_clear_replaces_a_server_that_asks_for_a_login(shared: Server):
    at = shared.endpoint
    call(at, "auth/user/add", name="root", password="secret")
    call(at, "auth/role/add", name="root")
    call(at, "auth/user/grant", user="root", role="root")
    call(at, "auth/enable")
    shared.clear()
    put(at, "greeting")
    assert keys(at) == 1


def test_server_keeps_data_in_the_callers_directory(tmp_path: Path):
    with server(data_dir=tmp_path / "kept") as etcd:
        put(etcd.endpoint, "greeting")
    with server(f"--data-dir={tmp_path / 'kept'}") as etcd:
        assert etcd.data_dir == tmp_path / "kept"
        assert keys(etcd.endpoint) == 1
        call(etcd.endpoint, "auth/user/add", name="root", password="secret")
        call(etcd.endpoint, "auth/role/add", name="root")
        call(etcd.endpoint, "auth/user/grant", user="root", role="root")
        call(etcd.endpoint, "auth/enable")
        with pytest.raises(ServerError, match=pattern(wording("throwaway.not_emptied"))):
            etcd.clear()


def test_server_ignores_settings_in_the_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setenv("ETCD_DATA_DIR", str(tmp_path / "real"))
    monkeypatch.setenv("ETCD_LISTEN_CLIENT_URLS", "http://127.0.0.1:1")
    monkeypatch.setenv("ETCDCTL_DISCOVERY_SRV", "production.example")
    with server() as etcd:
        assert keys(etcd.endpoint) == 0
        assert "ETCDCTL_DISCOVERY_SRV" not in etcd.environment
    assert not (tmp_path / "real").exists()


def test_server_on_a_taken_port_is_one_sentence(temporary: Path):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        url = f"http://127.0.0.1:{taken.getsockname()[1]}"
        refused = pytest.raises(
            ServerError,
            match="^"
            + pattern(wording("throwaway.not_started", log="…" + wording("listen.address_in_use"))),
        )
        with refused as told, server(f"--listen-client-urls={url}"):
            pass
    assert "\n" not in str(told.value)
    assert list(temporary.iterdir()) == []


def test_server_refuses_impossible_flags_before_it_starts():
    with (
        pytest.raises(ConfigError, match=pattern(wording("flags.unknown", name="nothing"))),
        server("--nothing"),
    ):
        pass


@pytest.mark.parametrize("then", ["pass", "etcd.restart()"])
def test_server_ends_with_a_killed_process(temporary: Path, then: str):
    command = [sys.executable, "-c", HOLDER.format(then=then)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline().startswith(b"http://127.0.0.1:")
        assert len(processes(temporary)) == 1
        holder.kill()
    assert_nothing_left(temporary)


@pytest.mark.parametrize("seconds", [0.1, 0.4])
def test_starting_server_ends_with_a_killed_process(temporary: Path, seconds: float):
    with subprocess.Popen([sys.executable, "-c", HOLDER.format(then="pass")]) as holder:
        wait_until(lambda: processes(temporary), 60, every=0.01)
        time.sleep(seconds)
        holder.kill()
    assert_nothing_left(temporary)


def test_server_ends_although_children_of_the_killed_process_live(temporary: Path):
    fork = "import os; os.fork() or (time.sleep(20), os._exit(0))"
    command = [sys.executable, "-c", HOLDER.format(then=fork)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as holder:
        assert holder.stdout is not None
        holder.stdout.readline()
        holder.kill()
        assert_nothing_left(temporary)
        os.killpg(holder.pid, signal.SIGKILL)
