"""TLS between members by the `--peer-*` flags, with real handshakes."""

import ssl
import stat
from dataclasses import replace
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from kvshim.config.model import PeerTls, TlsVersion
from kvshim.serving.transport.tls.peers import PeerCredentials, peer_credentials
from raft.interface import MemberId
from raft.transport import Hello, PeerCertificate, Purpose
from tests.support.authority import Authority
from tests.support.tls_clients import shake_hands_in_memory

HELLO = Hello(1, MemberId(2), Purpose.URGENT)
NOTHING = PeerTls(
    cert_file=None,
    key_file=None,
    client_cert_file=None,
    client_key_file=None,
    trusted_ca_file=None,
    client_cert_auth=False,
    crl_file=None,
    allowed_hostnames=(),
    allowed_cns=(),
    auto_tls=False,
    self_signed_validity_years=1,
    cipher_suites=(),
    min_version=TlsVersion.TLS12,
    max_version=None,
)


def _mutual(authority: Authority, name: str) -> PeerTls:
    issued = authority.issue(name)
    return replace(
        NOTHING,
        cert_file=issued.cert_file,
        key_file=issued.key_file,
        trusted_ca_file=authority.ca_file,
        client_cert_auth=True,
    )


def _of(tls: PeerTls, directory: Path) -> PeerCredentials:
    made = peer_credentials(tls, directory, ("127.0.0.1",), lambda _: None)
    assert made is not None
    return made


def test_members_of_one_authority_see_each_others_certificates(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    one, other = _of(_mutual(authority, "one"), tmp_path), _of(_mutual(authority, "two"), tmp_path)
    answered, dialled = shake_hands_in_memory(one.server, other.client)
    assert answered.getpeercert(binary_form=True)
    assert dialled.getpeercert(binary_form=True)


def test_an_intermediate_is_trusted_without_its_root_but_its_sibling_is_not(tmp_path: Path) -> None:
    root = Authority(tmp_path, "root")
    own, sibling = (Authority(tmp_path, name, parent=root) for name in ("own", "sibling"))
    member = _of(_mutual(own, "one"), tmp_path)
    assert all(side.getpeercert() for side in shake_hands_in_memory(member.server, member.client))
    stranger = _of(replace(_mutual(sibling, "two"), trusted_ca_file=own.ca_file), tmp_path)
    for server, client in ((member, stranger), (stranger, member)):
        with pytest.raises(ssl.SSLCertVerificationError):
            shake_hands_in_memory(server.server, client.client)


def test_a_member_of_another_authority_is_refused(tmp_path: Path) -> None:
    member = _of(_mutual(Authority(tmp_path), "one"), tmp_path)
    stranger = _of(_mutual(Authority(tmp_path, "other"), "two"), tmp_path)
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands_in_memory(member.server, stranger.client)
    stranger.client._current.context().check_hostname = False  # type: ignore[attr-defined]
    stranger.client._current.context().verify_mode = ssl.CERT_NONE  # type: ignore[attr-defined]
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands_in_memory(member.server, stranger.client)


def test_a_member_at_another_address_than_its_certificate_says_is_refused(tmp_path: Path) -> None:
    member = _of(_mutual(Authority(tmp_path), "one"), tmp_path)
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands_in_memory(member.server, member.client, "10.0.0.1")


def test_a_renewed_certificate_is_shown_by_the_next_dial(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    one = _of(_mutual(authority, "one"), tmp_path)
    shake_hands_in_memory(one.server, one.client)
    renewed = authority.issue("one").certificate.public_bytes
    answered, dialled = shake_hands_in_memory(one.server, one.client)
    assert answered.getpeercert(binary_form=True) == renewed(Encoding.DER)
    assert dialled.getpeercert(binary_form=True) == renewed(Encoding.DER)


def test_auto_tls_encrypts_and_keeps_a_private_key(tmp_path: Path) -> None:
    made = _of(replace(NOTHING, auto_tls=True), tmp_path)
    answered, _ = shake_hands_in_memory(made.server, made.client)
    assert answered.version() in ("TLSv1.2", "TLSv1.3")
    key = tmp_path / "fixtures" / "peer" / "key.pem"
    assert stat.S_IMODE(key.stat().st_mode) == 0o600


def test_peers_need_an_allowed_name(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    authorize = _of(replace(_mutual(authority, "one"), allowed_cns=("two",)), tmp_path).authorize
    two, three = (authority.issue(name).cert_pem.decode() for name in ("two", "three"))
    assert authorize(PeerCertificate(ssl.PEM_cert_to_DER_cert(two)), HELLO) is None
    assert authorize(PeerCertificate(ssl.PEM_cert_to_DER_cert(three)), HELLO)
    assert authorize(None, HELLO)


def test_a_peer_with_a_revoked_certificate_is_refused(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    good, bad = authority.issue("two"), authority.issue("three")
    flags = replace(_mutual(authority, "one"), crl_file=authority.revoke(bad))
    authorize = _of(flags, tmp_path).authorize
    shown = [ssl.PEM_cert_to_DER_cert(issued.cert_pem.decode()) for issued in (good, bad)]
    assert authorize(PeerCertificate(shown[0]), HELLO) is None
    assert authorize(PeerCertificate(shown[1]), HELLO)


def test_an_unreadable_certificate_does_not_hide_a_peers_revoked_issuer(tmp_path: Path) -> None:
    root = Authority(tmp_path)
    issuer = Authority(tmp_path, "issuer", parent=root)
    member = _of(replace(_mutual(root, "one"), crl_file=root.revoke(issuer)), tmp_path)
    odd = root.issue("odd").certificate
    date = f"{odd.not_valid_after_utc:%y%m%d%H%M%S}".encode()
    unreadable = ssl.DER_cert_to_PEM_cert(odd.public_bytes(Encoding.DER).replace(date, b"9" * 12))
    flags = replace(_mutual(issuer, "two"), trusted_ca_file=root.ca_file)
    flags.cert_file.write_text(
        flags.cert_file.read_text() + unreadable + issuer.ca_file.read_text()
    )
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands_in_memory(member.server, _of(flags, tmp_path).client)


def test_a_member_may_dial_with_another_certificate_than_it_serves_with(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    dialling = authority.issue("one-dialling")
    flags = replace(
        _mutual(authority, "one"),
        client_cert_file=dialling.cert_file,
        client_key_file=dialling.key_file,
    )
    one, two = _of(flags, tmp_path), _of(_mutual(authority, "two"), tmp_path)
    shown = dialling.certificate.public_bytes(Encoding.DER)
    answered, _ = shake_hands_in_memory(two.server, one.client)
    assert answered.getpeercert(binary_form=True) == shown
    _, dialled = shake_hands_in_memory(one.server, two.client)
    assert dialled.getpeercert(binary_form=True) != shown


def test_without_certificate_flags_there_is_no_tls(tmp_path: Path) -> None:
    assert peer_credentials(NOTHING, tmp_path, (), lambda _: None) is None
