"""Which addresses serve gRPC, HTTP and TLS to clients, as in etcd."""

import http.client
import json
import ssl
import subprocess
from pathlib import Path

import grpc
import pytest

from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.messages import wording
from tests.support.ports import free_ports
from tests.support.program import KVSHIM

pytestmark = pytest.mark.long

ANY_CERTIFICATE = ssl._create_unverified_context()


class BothSchemes(Datastore):
    """A node with http:// and https:// on one port."""

    def command(self) -> list[str]:
        urls = f"{self.client_url},https://{self.target}"
        return [*super().command(), f"--listen-client-urls={urls}", "--auto-tls"]


def page(target: str, tls: ssl.SSLContext | None = None) -> int:
    """The HTTP status of a page that every server has."""
    connection = (
        http.client.HTTPConnection(target, timeout=10)
        if tls is None
        else http.client.HTTPSConnection(target, timeout=10, context=tls)
    )
    try:
        connection.request("GET", "/version")
        return connection.getresponse().status
    finally:
        connection.close()


@pytest.mark.parametrize("transport", ["http2", "grpcio"])
def test_http_has_its_own_listen_addresses(tmp_path: Path, transport: str) -> None:
    port = free_ports(1)[0]
    flags = (f"--listen-client-http-urls=http://127.0.0.1:{port}", f"--transport={transport}")
    with Datastore(Kind.KVSHIM, tmp_path, flags) as store:
        client = EtcdClient(store.target)
        client.put(b"a", b"1")
        client.close()
        connection = http.client.HTTPConnection(f"127.0.0.1:{port}", timeout=10)
        connection.request("POST", "/v3/kv/range", json.dumps({"key": "YQ=="}))
        assert json.loads(connection.getresponse().read())["count"] == "1"
        connection.close()
        with pytest.raises((http.client.HTTPException, OSError)):
            page(store.target)


def test_http_and_https_share_a_client_port(tmp_path: Path) -> None:
    with BothSchemes(Kind.KVSHIM, tmp_path) as store:
        assert page(store.target) == 200
        assert page(store.target, ANY_CERTIFICATE) == 200
        client = EtcdClient(store.target)
        client.put(b"a", b"1")
        client.close()
        pem = ssl.get_server_certificate(("127.0.0.1", store.client_port)).encode()
        credentials = grpc.ssl_channel_credentials(pem)
        with grpc.secure_channel(store.target, credentials) as channel:
            assert channel.unary_unary("/etcdserverpb.Maintenance/Status")(b"", timeout=10)


def test_transport_that_cannot_share_a_port_is_refused(tmp_path: Path) -> None:
    port = free_ports(1)[0]
    urls = f"http://127.0.0.1:{port},https://127.0.0.1:{port}"
    done = subprocess.run(
        [KVSHIM, "--transport=grpcio", f"--listen-client-urls={urls}", "--auto-tls",
         f"--advertise-client-urls={urls}", f"--data-dir={tmp_path}/d"],
        capture_output=True, text=True, timeout=30, check=False,
    )  # fmt: skip
    assert done.returncode == 1
    assert done.stderr.splitlines()[-1] == (
        "kvshim: "
        + wording("flags.grpcio_shared_port", "--transport=grpcio", url=f"https://127.0.0.1:{port}")
    )


def test_sole_member_accepts_a_unix_socket_as_peer_url(tmp_path: Path) -> None:
    """As in etcd: such an address opens no port."""
    socket = "unix://peers.sock:1"
    flags = (
        f"--listen-peer-urls={socket}",
        f"--initial-advertise-peer-urls={socket}",
        f"--initial-cluster=story={socket}",
    )
    for _ in range(2):  # again on its data
        with Datastore(Kind.KVSHIM, tmp_path, flags) as store:
            client = EtcdClient(store.target)
            client.put(b"a", b"1")
            (member,) = client.members().members
            client.close()
        assert list(member.peerURLs) == [socket]
