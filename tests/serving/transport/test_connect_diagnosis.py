"""The reasons why a server cannot be reached, in plain sentences."""

import socketserver
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from kvshim.serving.transport.client.connect_diagnosis import diagnose
from tests.support.authority import Authority
from tests.support.datastore import Datastore, Kind
from tests.support.messages import says, wording
from tests.support.ports import free_ports

pytestmark = pytest.mark.long

ETCD_SETTINGS = bytes.fromhex("000006040000000000000500004000")
"""The first frame that etcd sends on a plain connection."""


class Secured(Datastore):
    """A server with TLS; clients need a certificate if `client_ca` is set."""

    cert_file = key_file = client_ca = ""

    def command(self) -> list[str]:
        plain = Datastore.command(self)
        flags = [f"--cert-file={self.cert_file}", f"--key-file={self.key_file}"]
        if self.client_ca:
            flags += ["--client-cert-auth", f"--trusted-ca-file={self.client_ca}"]
        secured = [
            flag.replace("http://", "https://") if "client-urls" in flag else flag for flag in plain
        ]
        return [*secured, *flags]


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path, has_key_usage=False)


@pytest.fixture
def secured(tmp_path: Path, authority: Authority) -> Iterator[Callable[[bool], int]]:
    """Starts a server; returns its port."""
    store = Secured(Kind.KVSHIM, tmp_path)

    def start(demands_certificate: bool) -> int:
        issued = authority.issue("server")
        store.cert_file, store.key_file = str(issued.cert_file), str(issued.key_file)
        store.client_ca = str(authority.ca_file) if demands_certificate else ""
        store.start()
        return store.client_port

    yield start
    store.stop()


def reason(port: int, *, tls: bool = True, **files: Path) -> str:
    named = {name: files.get(name) for name in ("ca", "cert", "key")}
    return diagnose("127.0.0.1", port, tls=tls, **named)


def test_diagnosis_of_a_tls_server(secured: Callable[[bool], int], authority: Authority) -> None:
    port = secured(False)
    assert reason(port, ca=authority.ca_file) == ""
    assert says(reason(port), wording("connect.untrusted_certificate"))
    assert reason(port, tls=False) == wording("connect.needs_https")


def test_diagnosis_of_a_server_that_demands_certificates(
    secured: Callable[[bool], int], authority: Authority
) -> None:
    port = secured(True)
    issued = authority.issue("client")
    known = {"ca": authority.ca_file, "cert": issued.cert_file, "key": issued.key_file}
    assert reason(port, **known) == ""
    assert says(
        reason(port, ca=authority.ca_file),
        wording("connect.needs_client_certificate", "--cert", "--key"),
    )


def test_diagnosis_of_a_plain_server_and_of_none(tmp_path: Path) -> None:
    with Datastore(Kind.KVSHIM, tmp_path) as store:
        assert reason(store.client_port) == wording("connect.needs_http")
        assert reason(store.client_port, tls=False) == ""
    assert reason(free_ports(1)[0], tls=False) == "Connection refused"


@pytest.mark.parametrize(
    ("answer", "advises"),
    [(ETCD_SETTINGS, True), (b"", False), (b"HTTP/1.1 400 Bad Request\r\n\r\n", False)],
)
def test_server_that_hangs_up_on_tls_needs_http_only_if_it_speaks_plain_http2(answer, advises):
    class HangsUpOnTls(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            if self.request.recv(65_536).startswith(b"PRI"):
                self.request.sendall(answer)

    with socketserver.TCPServer(("127.0.0.1", 0), HangsUpOnTls) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            found = reason(server.server_address[1])
        finally:
            server.shutdown()
    assert found
    assert (found == wording("connect.needs_http")) is advises
