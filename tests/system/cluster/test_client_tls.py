"""`--client-tls` and `kvshim certs client`: real nodes, and clients that verify them.

The cluster's own CA signs every certificate here.
"""

import re
import shlex
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.messages import pattern, says, wording
from tests.system.cluster.joined_nodes import TlsNode, wait_on_nodes


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[list[TlsNode]]:
    roles = ("--voters=1", "--standbys=1")
    made = [TlsNode(tmp_path, name, *roles) for name in ("one", "two", "three")]
    yield made
    for node in made:
        node.kill()


def accepts_connection(port: int, ca: Path, *shown: Path) -> bool:
    """Does the server answer a connection with this certificate, or with none?"""
    context = ssl.create_default_context(cafile=str(ca))
    if shown:
        context.load_cert_chain(*shown)
    try:
        with (
            socket.create_connection(("127.0.0.1", port), timeout=5) as plain,
            context.wrap_socket(plain, server_hostname="127.0.0.1") as connection,
        ):
            connection.sendall(b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n")
            return connection.recv(15) == b"HTTP/1.1 200 OK"
    except OSError:
        return False


def test_client_tls_certificate_is_accepted_by_members_of_every_role(
    nodes: list[TlsNode], tmp_path: Path
) -> None:
    one, two, three = nodes
    one.start()
    wait_on_nodes((one.data / "admin.sock").exists, "the first node does not come up")
    files, said = one.make_client_certificate(tmp_path / "client")
    wait_on_nodes(lambda: one.put(files), "the first node does not serve")
    assert f"--etcd-servers=https://127.0.0.1:{one.client}\n" in said
    assert {path.stat().st_mode & 0o777 for path in files.iterdir()} == {0o600}
    assert "PRIVATE" not in said
    for node in (two, three):
        line = one.join_line()
        assert "--client-tls=true" in shlex.split(line)
        node.join(line)
        wait_on_nodes(lambda node=node: node.put(files), f"{node.name} does not serve")
        assert not (node.data / "pki" / "ca.key").exists()
    wait_on_nodes(lambda: one.members_with_role("spare") == {"three"}, "the third node is no spare")
    wait_on_nodes(lambda: three.put(files), "a spare does not serve")
    assert not accepts_connection(three.client, files / "ca.crt")


def test_client_tls_can_be_switched_on_for_a_plain_node(
    nodes: list[TlsNode], tmp_path: Path
) -> None:
    """The node's old certificate lacks the name that clients use afterwards."""
    one, other, _ = nodes
    by_tls, plain = one.flags, f"http://127.0.0.1:{one.client}"
    one.flags = (f"--listen-client-urls={plain}", f"--advertise-client-urls={plain}")
    one.start()
    wait_on_nodes(lambda: one.voters() == 1, "the first node does not come up")
    files, said = one.make_client_certificate(tmp_path / "client", "--name=someone", "--days=9")
    assert "--etcd-servers=https://HOST:2379\n" in said
    assert says(said, wording("certs.host_placeholder", "--client-tls"))
    one.kill()
    address = f"https://127.0.0.1:{one.client},https://kv.example:2379"
    one.flags = (*by_tls, f"--advertise-client-urls={address}")
    one.start()
    wait_on_nodes(lambda: one.put(files, "kv.example"), "it gets no certificate for its new name")

    ca, own = files / "ca.crt", (files / "client.crt", files / "client.key")
    other.start()
    wait_on_nodes((other.data / "pki" / "client-ca.crt").exists, "the other cluster does not begin")
    strange, _ = other.make_client_certificate(tmp_path / "strange")
    assert accepts_connection(one.client, ca, *own)
    assert not accepts_connection(one.client, strange / "ca.crt", *own), (
        "another cluster's CA vouches for it"
    )
    assert not accepts_connection(one.client, ca)
    assert not accepts_connection(one.client, ca, one.data / "pki" / "node.pem")
    assert not accepts_connection(one.client, ca, strange / "client.crt", strange / "client.key")
    for reason, count in (
        (wording("client_certificate.missing"), 1),
        (wording("client_certificate.not_accepted"), 2),
    ):
        wait_on_nodes(
            lambda r=reason, c=count: len(re.findall(pattern(r), one.log.read_text())) == c,
            f"not told: {reason}",
        )
