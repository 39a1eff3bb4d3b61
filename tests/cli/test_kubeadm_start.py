"""A node started with the command line of kubeadm's manifest serves what the manifest promises.

The real command runs in its own process. Only paths, addresses and ports belong to the test.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.config.kubeadm_flags import OLDER, V1_37
from tests.support.authority import Authority, Issued
from tests.support.messages import wording
from tests.support.ports import free_ports
from tests.support.process import Server, http_get, inherited_environment
from tests.support.program import KVSHIM

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]
START_SECONDS_MAX = 30.0
STOP_SECONDS_MAX = 5.0
NODE, LOCAL = "127.0.0.2", "127.0.0.1"


@dataclass(slots=True)
class Pki:
    """The content of kubeadm's /etc/kubernetes/pki/etcd."""

    authority: Authority
    client: Issued


@dataclass
class Running(Server):
    log: Path
    client_port: int
    metrics_port: int

    def lines(self) -> list[dict[str, object]]:
        return [json.loads(line) for line in self.log.read_text().splitlines()]


def write_pki(directory: Path) -> Pki:
    directory.mkdir()
    authority = Authority(directory)
    (directory / "ca.crt").write_bytes(authority.ca_file.read_bytes())
    for name in ("server", "peer"):
        issued = authority.issue(name, (LOCAL, NODE, "localhost"))
        (directory / f"{name}.crt").write_bytes(issued.cert_pem)
        (directory / f"{name}.key").write_bytes(issued.key_pem)
    in_a_year = datetime.now(UTC) + timedelta(days=365)
    return Pki(authority, authority.issue("kube-apiserver-etcd-client", not_after=in_a_year))


def manifest(directory: Path, ports: list[int], replaced: dict[str, str]) -> list[str]:
    client, peer, metrics = map(str, ports)
    argv = []
    for argument in V1_37:
        text = replaced.get(argument, argument)
        text = text.replace("/etc/kubernetes/pki/etcd", str(directory / "pki"))
        text = text.replace("/var/lib/etcd", str(directory / "data"))
        text = text.replace("10.0.0.1", NODE).replace(":2379", f":{client}")
        argv.append(text.replace(":2380", f":{peer}").replace(":2381", f":{metrics}"))
    return argv


@contextmanager
def running(directory: Path, replaced: dict[str, str]) -> Iterator[Running]:
    ports, log = free_ports(3), directory / "node.log"
    environ = {k: text for k, text in inherited_environment().items() if not k.startswith("ETCD_")}
    node = Running(log, ports[0], ports[2])
    node.spawn([KVSHIM, *manifest(directory, ports, replaced)], env=environ)
    node.wait_started(lambda: http(node, "/readyz") == 200, START_SECONDS_MAX)
    try:
        yield node
    finally:
        node.kill()


def http(node: Running, path: str) -> int:
    """Request a page as the manifest's probes do: without TLS, on the metrics address."""
    return http_get(f"http://{LOCAL}:{node.metrics_port}{path}", 5)[0]


def put(target: str, credentials: grpc.ChannelCredentials) -> pb.PutResponse:
    with grpc.secure_channel(target, credentials) as channel:
        call = channel.unary_unary(
            "/etcdserverpb.KV/Put",
            request_serializer=pb.PutRequest.SerializeToString,
            response_deserializer=pb.PutResponse.FromString,
        )
        return call(pb.PutRequest(key=b"k", value=b"v"), timeout=10)


@pytest.mark.parametrize("replaced", [{}, OLDER], ids=["v1.37", "experimental flags"])
def test_kubeadm_manifest_starts_a_node_that_serves(tmp_path, replaced):
    pki = write_pki(tmp_path / "pki")
    with running(tmp_path, replaced) as node:
        ca = pki.authority.ca_file.read_bytes()
        known = grpc.ssl_channel_credentials(ca, pki.client.key_pem, pki.client.cert_pem)

        for host in (NODE, LOCAL):
            answer = put(f"{host}:{node.client_port}", known)
            assert answer.header.revision > 1
        with pytest.raises(grpc.RpcError):
            put(f"{LOCAL}:{node.client_port}", grpc.ssl_channel_credentials(ca))
        assert http(node, "/livez") == 200
        assert (tmp_path / "data").is_dir()

        node.stop_cleanly(STOP_SECONDS_MAX)
        warnings = [line for line in node.lines() if line["level"] == "warn"]
        # On a busy machine there may be a warning about it too.
        told = [line for line in warnings if "took too long" not in str(line)]
        refused = [line for line in told if line["msg"].startswith("rejected connection")]
        assert {line["reason"] for line in refused} == {wording("client_certificate.missing")}
        told = [line for line in told if line not in refused]
        assert told == []
        about_flags = (LogEvent.FLAG_NO_EFFECT, LogEvent.FLAG_RENAMED)
        assert sum(line["msg"] in about_flags for line in node.lines()) == (3 if replaced else 2)
        assert node.lines()[-1]["msg"] == "stopped"
