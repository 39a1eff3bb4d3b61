"""Renewed certificates, CAs and revocation lists take effect, and the status says if not."""

import errno
import os
import ssl
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from kvshim.serving.transport.tls.client_certs import ClientCertificatePolicy
from kvshim.serving.transport.tls.options import CurrentKeyPair, TlsOptions
from tests.support.authority import Authority
from tests.support.messages import says, wording
from tests.system.cluster.joined_nodes import Node, wait_on_nodes


def test_renewed_files_that_were_unreadable_for_a_moment_are_loaded(tmp_path, monkeypatch):
    old, warnings = Authority(tmp_path).issue("server"), []
    options = TlsOptions(old.cert_file, old.key_file, tmp_path / "ca.pem")
    current = CurrentKeyPair(options, warnings.append)
    before = current.get()
    authority = Authority(tmp_path)
    renewed = authority.issue("server")
    with monkeypatch.context() as shortage:
        shortage.setattr("pathlib.Path.open", Mock(side_effect=OSError(errno.EMFILE, "")))
        assert current.get() is current.get() is before

    assert current.get().certificate == renewed.cert_pem
    assert current.get().client_ca == authority.ca_file.read_bytes()
    assert len(warnings) == 1


def test_revocation_list_that_keeps_its_date_is_loaded(tmp_path):
    authority = Authority(tmp_path)
    client, file = authority.issue("client"), authority.revoke()
    os.utime(file, (1, 1))
    policy = ClientCertificatePolicy((), (), file)
    assert not policy.refusal(client.cert_pem)

    os.utime(authority.revoke(client), (1, 1))

    assert policy.refusal(client.cert_pem)


@pytest.mark.long
def test_status_shows_the_served_certificate_until_the_renewed_one_is_usable(tmp_path, request):
    authority, node = Authority(tmp_path), Node(tmp_path, "one")
    old = authority.issue("server", not_after=datetime(2090, 1, 1, tzinfo=UTC))
    url, peer = f"https://127.0.0.1:{node.client}", f"https://127.0.0.1:{node.peer}"
    node.flags = (
        *(f"--listen-client-urls={url}", f"--advertise-client-urls={url}"),
        *(f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"),
        *(f"--cert-file={old.cert_file}", f"--key-file={old.key_file}"),
        *(f"--peer-cert-file={old.cert_file}", f"--peer-key-file={old.key_file}"),
    )
    request.addfinalizer(node.kill)
    node.start()
    wait_on_nodes(node.status, node.tail)

    def years_and_warnings():
        status = AdminClient(node.data / SOCKET_NAME).call_json("status", {})
        return {each["not_after"][:4] for each in status["certificates"]}, status["warnings"]

    renewed = authority.issue("server", not_after=datetime(2091, 1, 1, tzinfo=UTC))
    away = renewed.key_file.rename(tmp_path / "away")
    # The node waits only briefly for its files, and then answers from the previous ones.
    wait_on_nodes(lambda: years_and_warnings()[1], node.tail)
    years, (warning,) = years_and_warnings()
    assert years == {"2090"}
    assert says(warning, wording("tls.previous_certificate_kept"))

    away.rename(renewed.key_file)
    wait_on_nodes(lambda: years_and_warnings() == ({"2091"}, []), node.tail)
    for port in (node.client, node.peer):
        assert ssl.get_server_certificate(("127.0.0.1", port)).encode() == renewed.cert_pem
