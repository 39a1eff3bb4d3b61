"""Three commands restore a lost cluster: real processes on three loopback addresses."""

import asyncio
import re
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from kvshim.backup.destination.folder import Folder
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from kvshim.pb.etcd import rpc_pb2
from tests.support.backups import Source
from tests.support.ports import free_ports
from tests.support.process import Server
from tests.support.program import KVSHIM
from tests.system.cluster.joined_nodes import wait_on_nodes

pytestmark = pytest.mark.ci

STEP_SECONDS_MAX = 100.0
"""Enough for a busy machine."""

JOIN = re.compile(r"kvshim (join \S+) --data-dir")


class Machine(Server):
    """One of three machines, with an address of its own."""

    def __init__(self, directory: Path, host: str, ports: tuple[int, int, int]) -> None:
        super().__init__(directory / "log")
        self.directory, self.host = directory, host
        self.client, self.peer, metrics = ports
        self.data = directory / "data"
        url = f"http://{host}:{self.client}"
        self.flags = [
            *(f"--listen-client-urls={url}", f"--advertise-client-urls={url}"),
            *(f"--listen-metrics-urls=http://{host}:{metrics}", f"--name={host}"),
        ]

    def type(self, *command: str) -> None:
        """Run a command that becomes the node."""
        self.spawn([KVSHIM, *command])

    def content(self) -> dict[bytes, bytes]:
        request = rpc_pb2.RangeRequest(key=b"\0", range_end=b"\0")
        with grpc.insecure_channel(f"{self.host}:{self.client}") as channel:
            call = channel.unary_unary(
                "/etcdserverpb.KV/Range",
                request_serializer=rpc_pb2.RangeRequest.SerializeToString,
                response_deserializer=rpc_pb2.RangeResponse.FromString,
            )
            return {kv.key: kv.value for kv in call(request, timeout=8).kvs}

    def voters(self) -> int:
        members = AdminClient(self.data / SOCKET_NAME).call_json("status", {})["members"]
        return sum(member["role"] == "voter" for member in members)


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[list[Machine]]:
    ports = free_ports(3)
    hosts = [f"127.0.0.{number}" for number in (1, 2, 3)]
    made = [Machine(tmp_path / host, host, (ports[0], ports[1], ports[2])) for host in hosts]
    yield made
    for machine in made:
        machine.terminate()


@pytest.mark.long
@pytest.mark.timeout(5 * STEP_SECONDS_MAX)
def test_restored_cluster_has_three_nodes_after_three_commands(
    tmp_path: Path, machines: list[Machine]
) -> None:
    async def back_up() -> dict[bytes, bytes]:
        (tmp_path / "place").mkdir()
        source = Source(tmp_path / "source", await Folder.open(tmp_path / "place"))
        await source.copy()
        source.write(120)
        await source.send()
        source.close()
        return dict(source.contents[source.index])

    expected = asyncio.run(back_up())
    one, *others = machines
    restore = ("restore", "--from", str(tmp_path / "place"), "--data-dir", str(one.data))
    one.type(*restore, "--address", f"{one.host}:{one.peer}", "--start", "--", *one.flags)
    wait_on_nodes(lambda: one.content() == expected, one.tail, STEP_SECONDS_MAX)
    lines = JOIN.findall(one.log.read_text())
    for machine, line in zip(others, lines, strict=True):
        url = f"https://{machine.host}:{machine.peer}"
        peers = (f"--listen-peer-urls={url}", f"--initial-advertise-peer-urls={url}")
        machine.type(*line.split(), "--data-dir", str(machine.data), *machine.flags, *peers)
        wait_on_nodes(
            lambda m=machine: m.content() == expected,
            machine.tail,
            STEP_SECONDS_MAX,
        )
    wait_on_nodes(lambda: one.voters() == 3, "they do not all vote", STEP_SECONDS_MAX)

    one.stop_cleanly(30)
    started = (f"--data-dir={one.data}", "--initial-cluster-state=existing")
    wait_on_nodes(
        lambda: others[0].content() == expected, "two do not go on without one", STEP_SECONDS_MAX
    )
    one.type(*started, *one.flags)  # the line for its service
    wait_on_nodes(lambda: one.content() == expected, one.tail, STEP_SECONDS_MAX)
