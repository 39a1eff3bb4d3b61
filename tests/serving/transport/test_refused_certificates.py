"""Revocations, resumed sessions, and the record of refusals. conformance/certificates has more."""

import ssl
from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from kvshim.base.errors import StartupError
from kvshim.pki import refused
from kvshim.pki.certificates import PkiError
from kvshim.pki.served import ServedCertificates
from kvshim.serving.transport.tls.client_certs import ClientCertificatePolicy, certificate_refusal
from kvshim.serving.transport.tls.context import server_context
from kvshim.serving.transport.tls.options import TlsOptions, load_key_pair
from raft.aio import python_version
from tests.support.authority import DAY, Authority
from tests.support.messages import pattern, wording
from tests.support.tls_clients import shake_hands_in_memory

VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]


class Port:
    """The TLS of a client port."""

    def __init__(self, ca, **flags):
        own, served, self.now = ca.issue("server"), ServedCertificates(), 0.0
        self.refusals = served.refusals = refused.RefusedCertificates(lambda: self.now)
        options = TlsOptions(own.cert_file, own.key_file, ca.ca_file, served=served, **flags)
        self.policy = ClientCertificatePolicy.of(options)
        self.context = server_context(options, (), pytest.fail, self.policy)
        self.session = None

    def admits(self, client, session=None):
        try:
            self.answered, dialled = shake_hands_in_memory(self.context, client, session=session)
        except ssl.SSLError:
            return False
        self.answered.write(b"x")
        dialled.read()  # and any tickets before it
        self.session, self._open = dialled.session, dialled
        return not certificate_refusal(self.policy, self.answered)

    async def listed(self):
        await self.refusals.check()
        return [certificate.common_name for _, certificate in self.refusals.current()]


def client_of(issued, version=ssl.TLSVersion.TLSv1_3):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.maximum_version = version
    if issued:
        context.load_cert_chain(issued.cert_file, issued.key_file)
    return context


def expired(ca, name):
    return ca.issue(name, not_after=datetime.now(UTC) - DAY)


@pytest.fixture(autouse=True)
def changed_files_are_awaited(monkeypatch):
    monkeypatch.setattr("raft.reread.WAIT_SECONDS_MAX", 60)
    monkeypatch.setattr("raft.reread.Reread._last_overdue", None)


@pytest.fixture
def ca(tmp_path):
    return Authority(tmp_path)


@pytest.mark.parametrize("version", VERSIONS)
def test_a_session_does_not_outlast_the_revocation_of_its_issuer(ca, tmp_path, version):
    issuer = Authority(tmp_path, "issuer", parent=ca)
    issued = issuer.issue("api")
    issued.cert_file.write_bytes(issued.cert_pem + issuer.ca_file.read_bytes())
    port, client = Port(ca, crl_file=ca.revoke()), client_of(issued, version)
    assert port.admits(client)
    assert port.admits(client, port.session)
    ca.revoke(issuer)
    assert not port.admits(client, port.session)


@pytest.mark.parametrize("version", VERSIONS)
def test_a_session_does_not_outlast_the_removal_of_its_ca(ca, tmp_path, version):
    port, client = Port(ca), client_of(ca.issue("api"), version)
    assert port.admits(client)
    assert port.admits(client, port.session)
    new = Authority(tmp_path, "new", parent=Authority(tmp_path, "root"))
    ca.ca_file.write_bytes(new.ca_file.read_bytes())
    assert not port.admits(client, port.session)
    assert port.admits(client_of(new.issue("api"), version))


def test_lists_in_pem_may_have_text_around_them_but_may_not_be_truncated(ca):
    file = ca.revoke(issued := ca.issue("api"))
    pem = x509.load_der_x509_crl(file.read_bytes()).public_bytes(Encoding.PEM)
    file.write_bytes(b"Certificate Revocation List (CRL):\n" + pem.replace(b"\n", b"\r\n"))
    assert ClientCertificatePolicy((), (), file).is_revoked(issued.cert_pem)
    file.write_bytes(pem + pem[:100])
    with pytest.raises(StartupError, match=pattern(wording("tls.invalid_crl"))):
        ClientCertificatePolicy((), (), file)


async def test_a_wrong_name_is_listed_but_a_revoked_or_missing_certificate_is_not(ca):
    revoked = [ca.issue("revoked"), expired(ca, "revoked-and-expired")]
    port = Port(ca, crl_file=ca.revoke(*revoked), allowed_common_names=("api",))
    for issued in (*revoked, None, ca.issue("other")):
        assert not port.admits(client_of(issued))
    assert await port.listed() == ["other"]


async def test_a_clock_that_is_not_set_blames_no_certificate(ca, monkeypatch):
    port, client = Port(ca), client_of(expired(ca, "api"))
    with monkeypatch.context() as patch:
        patch.setattr("time.time", lambda: 600.0)
        assert not port.admits(client)
    assert await port.listed() == []


async def test_a_namesake_clears_a_refusal_only_once_and_time_clears_it_too(ca):
    port, bad, good = Port(ca), client_of(expired(ca, "api")), client_of(ca.issue("api"))
    for expected in ([], ["api"]):
        assert not port.admits(bad)
        assert await port.listed() == ["api"]
        assert port.admits(good)
        assert await port.listed() == expected
    port.now += refused.GONE_SECONDS
    assert await port.listed() == []


async def test_memory_is_bounded_and_strangers_displace_no_warning(ca, tmp_path, monkeypatch):
    monkeypatch.setattr(refused, "LISTED_MAX", 2)
    monkeypatch.setattr(refused, "STRANGERS_MAX", 3)
    port, other = Port(ca), Authority(tmp_path, "other")
    for issuer, names in ((ca, "abc"), (ca, "d"), (other, "efg"), (other, "hij")):
        for name in names:
            assert not port.admits(last := client_of(expired(issuer, name)))
        assert len(port.refusals._unchecked) <= 2
        await port.refusals.check()
    assert await port.listed() == ["c", "d"]
    assert len(port.refusals._strangers) == 3
    assert not port.admits(last)
    assert not port.refusals._unchecked, "a known stranger needs no second child process"


async def test_a_failed_check_is_repeated_after_the_next_refusal(ca, monkeypatch):
    def fail(*_):
        raise PkiError("out of memory")

    port, client = Port(ca), client_of(expired(ca, "api"))
    with monkeypatch.context() as patch:
        patch.setattr(refused, "in_child", fail)
        assert not port.admits(client)
        assert await port.listed() == []
    assert not port.admits(client)
    assert await port.listed() == ["api"]


def test_an_untested_python_admits_and_refuses_the_same(ca, monkeypatch):
    monkeypatch.setattr(python_version, "TESTED_PYTHON", False)
    monkeypatch.setattr(ssl.SSLContext, "_msg_callback", property())
    port = Port(ca)
    assert port.admits(client_of(ca.issue("api")))
    assert not port.admits(client_of(expired(ca, "api")))


def test_a_type_of_key_that_openssl_lacks_is_not_called_invalid_pem(ca):
    """ML-DSA is such a type before OpenSSL 3.5. No version knows the one here."""
    issued, elliptic = ca.issue("server"), bytes.fromhex("06072a8648ce3d0201")
    der = issued.certificate.public_bytes(Encoding.DER).replace(elliptic, elliptic[:-1] + b"\x7f")
    issued.cert_file.write_text(ssl.DER_cert_to_PEM_cert(der))
    with pytest.raises(StartupError, match=pattern(wording("tls.unknown_key_type", "ML-DSA"))):
        load_key_pair(TlsOptions(issued.cert_file, issued.key_file))
