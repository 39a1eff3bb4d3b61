"""A node from the command line: `make run`, Ctrl-C, and a restart."""

import http.client
import json
import re
import shlex
import signal
import socket
import threading
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

import grpc
import psutil
import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import REPOSITORY
from tests.support.grpc_client import ALL, EtcdClient
from tests.support.messages import pattern, says, wording
from tests.support.ports import free_ports
from tests.support.process import Server, inherited_environment
from tests.support.program import KVSHIM

pytestmark = pytest.mark.long

START_SECONDS_MAX = 30.0
STOP_SECONDS_MAX = 5.0
READY = LogEvent.READY


def make_run_command() -> list[str]:
    """The command line of `make run`."""
    makefile = (REPOSITORY / "Makefile").read_text()
    recipe = re.search(r"^run:.*\n\t\$\(RUN_BIN\)/(.+)$", makefile, re.MULTILINE)
    assert recipe, "the Makefile has no `run` that starts kvshim"
    program, *flags = shlex.split(recipe[1])
    return [str(KVSHIM.with_name(program)), *flags]


class Node(Server):
    """A running process and its log."""

    def output(self) -> str:
        return self.log.read_text()

    def wait_for(self, text: str) -> str:
        """Wait until the output holds the text; returns the output."""
        self.wait_started(lambda: text in self.output(), START_SECONDS_MAX)
        return self.output()

    def stop(self, number: signal.Signals = signal.SIGTERM) -> float:
        """Send a signal; returns the seconds until a clean exit."""
        return self.stop_cleanly(4 * STOP_SECONDS_MAX, how=number)


@contextmanager
def started(command: list[str], where: Path, **variables: str) -> Iterator[Node]:
    """A process in a directory of its own, killed at the end if it still runs."""
    node = Node(where / "output")
    kept = {k: text for k, text in inherited_environment().items() if not k.startswith("ETCD_")}
    node.spawn(command, cwd=where, env={**kept, **variables})
    try:
        yield node
    finally:
        node.kill()


def addresses(metrics: int | None = None) -> Mapping[str, str]:
    """Settings for ports of our own, as the environment gives them."""
    client, *_ = free_ports(1)
    url = f"http://127.0.0.1:{client}"
    found = {"ETCD_LISTEN_CLIENT_URLS": url, "ETCD_ADVERTISE_CLIENT_URLS": url}
    if metrics is not None:
        found["ETCD_LISTEN_METRICS_URLS"] = f"http://127.0.0.1:{metrics}"
    return found


def target(variables: Mapping[str, str]) -> str:
    return variables["ETCD_LISTEN_CLIENT_URLS"].removeprefix("http://")


@pytest.mark.alone
def test_make_run_prints_addresses_and_first_commands(tmp_path: Path):
    metrics = free_ports(1)[0]
    variables = addresses(metrics)
    with started(make_run_command(), tmp_path, **variables) as node:
        node.wait_for("endpoint status")
        banner = node.output().partition(wording("banner.ready", name="default"))[2]
        assert says(
            banner, "  " + wording("banner.clients", clients=f"http://{target(variables)}") + "\n"
        )
        assert f"/metrics, http://127.0.0.1:{metrics}/metrics\n" in banner
        data = re.search(
            "^  " + pattern(wording("banner.data", absolute="")) + "(.+)$", banner, re.MULTILINE
        )
        assert data
        assert Path(data[1]) == tmp_path / "kvshim.data"
        assert {file.name for file in Path(data[1]).iterdir()} >= {"raft.db", "kv-1.db"}
        commands = (
            banner.partition(wording("banner.commands_follow") + "\n")[2].strip().splitlines()
        )
        assert len(commands) == 3
        for command in commands:
            words = shlex.split(command)
            assert words[:2] == ["etcdctl", f"--endpoints=http://{target(variables)}"]
        client = EtcdClient(target(variables))
        assert client.put(b"greeting", b"hello").header.revision == 2
        client.close()
        assert node.stop(signal.SIGINT) < STOP_SECONDS_MAX


@pytest.mark.parametrize(("log_format", "discourages"), [("console", False), ("json", True)])
def test_loopback_port_is_discouraged_only_for_scripts(log_format, discourages, tmp_path: Path):
    command = [make_run_command()[0], "--data-dir=data", f"--log-format={log_format}"]
    with started(command, tmp_path, **addresses(free_ports(1)[0])) as node:
        node.wait_for(READY)
        assert "serving client traffic insecurely" in node.output()
        assert ("insecurely; this is strongly discouraged!" in node.output()) == discourages


def test_supervised_node_prints_only_log_lines(tmp_path: Path):
    flags = ["--data-dir=data", "--log-format=json"]
    program = make_run_command()[0]
    with started([program, *flags], tmp_path, **addresses(free_ports(1)[0])) as node:
        node.wait_for(READY)
        node.stop()
        lines = [json.loads(line) for line in node.output().splitlines()]
    said = [line["msg"] for line in lines]
    assert said[0] == LogEvent.STARTING
    assert said.index(LogEvent.LISTENING) < said.index(READY) < said.index("stopping")
    assert said[-1] == "stopped"


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.alone
def test_waiting_clients_do_not_delay_the_stop(tmp_path: Path, number: signal.Signals):
    """Idle watches, a keepalive stream, half a request and an open page do not use the grace."""
    metrics = free_ports(1)[0]
    variables = addresses(metrics)
    program = [make_run_command()[0], "--data-dir=data"]
    with started(program, tmp_path, **variables) as node, ExitStack() as stack:
        node.wait_for(READY)
        client = EtcdClient(target(variables))
        stack.callback(client.close)
        streams = [stack.enter_context(client.watch_stream()) for _ in range(5)]
        for stream in streams:
            for key in range(20):
                stream.create(b"%d" % key, watch_id=key + 1)
        lease_id = client.grant(60).ID
        kept = stack.enter_context(keep_alive_stream(client, lease_id))
        page = http.client.HTTPConnection("127.0.0.1", metrics, timeout=5)
        stack.callback(page.close)
        page.request("GET", "/health")
        assert page.getresponse().read()
        for port, sent in ((metrics, b"GET /metrics HTTP/1.1\r\n"), (metrics, b""), (0, b"")):
            address = ("127.0.0.1", port or int(target(variables).partition(":")[2]))
            half = stack.enter_context(socket.create_connection(address, timeout=5))
            half.sendall(sent)

        assert node.stop(number) < STOP_SECONDS_MAX

        for stream in streams:
            with pytest.raises(grpc.RpcError) as ended:
                stream.next()
            assert ended.value.code() is grpc.StatusCode.UNAVAILABLE
        kept.join(5)
        assert not kept.is_alive()


@contextmanager
def keep_alive_stream(client: EtcdClient, lease_id: int) -> Iterator[threading.Thread]:
    """A stream that has renewed once and stays open."""
    answered, done = threading.Event(), threading.Event()

    def requests() -> Iterator[bytes]:
        yield pb.LeaseKeepAliveRequest(ID=lease_id).SerializeToString()
        done.wait()

    call = client.channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")(requests())

    def read() -> None:
        try:
            for _ in call:
                answered.set()
        except grpc.RpcError:
            return

    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    assert answered.wait(10)
    try:
        yield reader
    finally:
        done.set()
        call.cancel()


@pytest.mark.alone
def test_second_signal_does_not_change_the_stop(tmp_path: Path):
    variables = addresses(free_ports(1)[0])
    program = [make_run_command()[0], "--data-dir=data"]
    with started(program, tmp_path, **variables) as node:
        node.wait_for(READY)
        client = EtcdClient(target(variables))
        with client.watch_stream() as stream:
            stream.create(ALL, ALL)
            node.send_signal(signal.SIGINT)
            assert node.stop(signal.SIGINT) < STOP_SECONDS_MAX
        client.close()


def test_restarted_node_serves_the_same_data(tmp_path: Path):
    """Data, history, revisions, leases and identity, over a clean stop and over SIGKILL."""
    variables = addresses(free_ports(1)[0])
    command = make_run_command()
    pictures = []
    for end in (signal.SIGTERM, signal.SIGKILL, signal.SIGTERM):
        with started(command, tmp_path, **variables) as node:
            node.wait_for("Try:")
            client = EtcdClient(target(variables))
            if not pictures:
                write_some_history(client)
            pictures.append(picture(client))
            client.close()
            if end is signal.SIGTERM:
                node.stop()
            (tmp_path / "output").unlink()
    assert pictures[0] == pictures[1] == pictures[2]
    assert len(pictures[0]["live"]) == 7


def write_some_history(client: EtcdClient) -> None:
    lease_id = client.grant(600, 7587).ID
    for number in range(30):
        client.put(b"key-%d" % (number % 8), b"%d" % number, lease=lease_id if number > 20 else 0)
    client.delete(b"key-3")
    client.compact(20)


def picture(client: EtcdClient) -> dict[str, object]:
    """Everything that a client can see and that a restart must not change."""
    status, members = client.status(), client.members()
    everything = client.range(ALL, ALL)
    lease = client.time_to_live(7587, keys=True)
    with client.watch_stream() as stream:
        stream.create(ALL, ALL, start_revision=21, prev_kv=True)
        events = stream.events(12)
    return {
        "live": [kv.SerializeToString() for kv in everything.kvs],
        "revision": everything.header.revision,
        "cluster": (everything.header.cluster_id, everything.header.member_id),
        "members": [member.SerializeToString() for member in members.members],
        "leader": status.leader,
        "past": [kv.SerializeToString() for kv in client.range(ALL, ALL, revision=25).kvs],
        "hash": client.hash_kv().hash,
        "lease": (lease.grantedTTL, sorted(lease.keys), [one.ID for one in client.leases().leases]),
        "events": [event.SerializeToString() for event in events],
    }


def test_pages_are_on_the_client_port_by_default(tmp_path: Path):
    variables = addresses()
    with started([make_run_command()[0], "--data-dir=data"], tmp_path, **variables) as node:
        lines = [json.loads(line) for line in node.wait_for(READY).splitlines()]
        assert not any(line["msg"] == LogEvent.METRICS_LISTENING for line in lines)
        url = variables["ETCD_LISTEN_CLIENT_URLS"]
        with urllib.request.urlopen(f"{url}/metrics", timeout=10) as page:
            assert b"etcd_server_has_leader 1" in page.read()
        listening = psutil.Process(node.pid).net_connections(kind="tcp")
        ports = {each.laddr.port for each in listening if each.status == psutil.CONN_LISTEN}
        assert ports == {int(url.rpartition(":")[2])}
        node.stop()


@pytest.fixture
def taken_metrics_port() -> Iterator[int]:
    """A port that another process uses."""
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        yield other.getsockname()[1]


def test_metrics_address_in_use_is_an_error(tmp_path: Path, taken_metrics_port: int):
    program = [make_run_command()[0], "--data-dir=data"]
    with started(program, tmp_path, **addresses(taken_metrics_port)) as node:
        assert node.wait_exit(START_SECONDS_MAX) == 1
        said = [line for line in node.output().splitlines() if line.startswith("kvshim: ")]
    assert len(said) == 1
    assert str(taken_metrics_port) in said[0]


def test_refused_first_start_founds_no_cluster(tmp_path: Path):
    """The flags that were corrected since count, as in etcd."""
    variables, (one, two) = addresses(), free_ports(2)
    own, other = f"a=http://127.0.0.1:{one}", f"b=http://127.0.0.1:{two}"
    url = own.removeprefix("a=")
    urls = [f"--listen-peer-urls={url}", f"--initial-advertise-peer-urls={url}"]
    command = [make_run_command()[0], "--data-dir=data", "--name=a", *urls]
    host, _, port = target(variables).partition(":")
    with socket.create_server((host, int(port))), started(command, tmp_path, **variables) as node:
        assert node.wait_exit(START_SECONDS_MAX) == 1
    with started([*command, f"--initial-cluster={own},{other}"], tmp_path, **variables) as node:
        node.wait_for(LogEvent.WAITING_FOR_MEMBERS)


def test_start_that_fails_on_the_disk_is_logged(tmp_path: Path):
    (tmp_path / "data" / "member.json.tmp").mkdir(parents=True)  # member.json cannot be written
    program = [make_run_command()[0], "--data-dir=data", "--log-outputs=log"]
    with started(program, tmp_path, **addresses()) as node:
        assert node.wait_exit(START_SECONDS_MAX) == 1
    last = json.loads((tmp_path / "log").read_text().splitlines()[-1])
    assert last["msg"] == LogEvent.START_FAILED
    assert node.output() == f"kvshim: {last['error']}\n"


def test_log_file_may_lie_in_the_data_directory(tmp_path: Path):
    """The log is there before the data."""
    command = [make_run_command()[0], "--data-dir=data", "--log-outputs=data/logs/node.log,stderr"]
    (tmp_path / "data" / "logs").mkdir(parents=True)
    with started(command, tmp_path, **addresses()) as node:
        node.wait_for(READY)
        node.stop()
    assert READY in (tmp_path / "data" / "logs" / "node.log").read_text()


@pytest.mark.parametrize("closed", [">&-", "2>&-", "<&- >&- 2>&-"])
def test_node_runs_with_closed_standard_streams(tmp_path: Path, closed: str):
    program = make_run_command()[0]
    command = ["sh", "-c", f'exec "$0" --data-dir=data --log-outputs=output {closed}', program]
    with started(command, tmp_path, **addresses()) as node:
        node.wait_for(READY)
        node.stop()
