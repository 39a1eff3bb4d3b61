"""The cluster's CA: certificates, files on disk, and refusals."""

import hashlib
import ssl
import stat

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding

from kvshim.pki.certificates import (
    CertificateAuthority,
    PkiError,
    inspect,
    make_csr,
    new_key,
    verify_issued,
)
from kvshim.pki.decoding import decode_file
from kvshim.pki.files import Pki
from kvshim.pki.peer_identity import authorize
from kvshim.pki.tls_contexts import PeerContexts
from kvshim.pki.tokens import JoinToken, proof_holds
from tests.support.authority import UNUSABLE_HOSTS, Authority
from tests.support.messages import pattern, says, wording

NOW = 1_800_000_000.0
DAY = 86_400.0
CLUSTER, MEMBER = 0xC1, 0xA1


def issue(ca, hosts=("node-1.example", "10.0.0.7")):
    return ca.issue(make_csr(new_key()), CLUSTER, MEMBER, hosts, NOW)


def test_member_certificate_names_the_member_and_serves_both_sides():
    certificate = issue(CertificateAuthority.create(CLUSTER))

    info = inspect(certificate)
    assert (info.cluster_id, info.member_id, info.subject) == (CLUSTER, MEMBER, f"{MEMBER:016x}")
    assert {"node-1.example", "10.0.0.7", "localhost", "127.0.0.1"} <= set(info.hosts)
    assert info.not_after == NOW + 365 * DAY
    assert not info.is_ca
    read = x509.load_der_x509_certificate(certificate)
    usages = read.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert {usage._name for usage in usages} == {"serverAuth", "clientAuth"}
    assert read.public_key().curve.name == "secp256r1"


@pytest.mark.parametrize(("days", "due"), [(-1, True), (0, False), (240, False), (245, True)])
def test_certificate_renewal_is_due_in_the_last_third_and_before_the_beginning(days, due):
    info = inspect(issue(CertificateAuthority.create(CLUSTER)))
    assert info.renewal_due(NOW + days * DAY) is due


def test_certificate_authorizes_only_its_member_of_its_cluster():
    ca = CertificateAuthority.create(CLUSTER)
    certificate = issue(ca)
    assert authorize(certificate, CLUSTER, MEMBER) is None
    assert authorize(certificate, CLUSTER, 0) is None
    assert says(authorize(certificate, CLUSTER + 1, MEMBER), wording("certificate.other_cluster"))
    assert says(authorize(certificate, CLUSTER, MEMBER + 1), wording("certificate.other_member"))
    assert says(authorize(None, CLUSTER, MEMBER), wording("admission.no_certificate"))
    assert says(authorize(ca.certificate_der, CLUSTER, MEMBER), wording("certificate.not_a_member"))
    assert says(authorize(b"rubbish", CLUSTER, MEMBER), wording("certificate.unreadable"))


def test_ca_certificate_names_no_hosts():
    info = inspect(CertificateAuthority.create(CLUSTER).certificate_der)
    assert (info.hosts, info.cluster_id, info.member_id, info.is_ca) == ((), 0, 0, True)


@pytest.mark.parametrize("raw_hosts", UNUSABLE_HOSTS.values(), ids=UNUSABLE_HOSTS)
def test_certificate_without_usable_hosts_is_no_members(tmp_path, raw_hosts):
    issued = Authority(tmp_path).issue("stranger", raw_hosts=raw_hosts).certificate
    refusal = authorize(issued.public_bytes(Encoding.DER), CLUSTER, 0)
    assert refusal in (wording("certificate.not_a_member"), wording("certificate.unreadable"))


def test_certificate_request_is_checked_and_gives_only_its_key():
    ca = CertificateAuthority.create(CLUSTER)
    csr = make_csr(new_key())
    bent = csr[:-1] + bytes([csr[-1] ^ 1])
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    other_kind = request.sign(rsa.generate_private_key(65537, 2048), SHA256())
    for wrong in (bent, b"", b"x" * 9000, other_kind.public_bytes(Encoding.DER)):
        with pytest.raises(PkiError):
            ca.issue(wrong, CLUSTER, MEMBER, (), NOW)

    certificate = ca.issue(csr, CLUSTER, MEMBER, (), NOW)
    verify_issued(certificate, ca.certificate_der, csr)
    with pytest.raises(PkiError, match=pattern(wording("certificate.other_key"))):
        verify_issued(certificate, ca.certificate_der, make_csr(new_key()))
    with pytest.raises(PkiError, match=pattern(wording("certificate.other_ca"))):
        verify_issued(certificate, CertificateAuthority.create(CLUSTER).certificate_der, csr)


def test_pki_files_are_private_and_kept_when_created_again(tmp_path):
    pki = Pki.of(tmp_path / "data")
    pki.found(CLUSTER, MEMBER, ["10.0.0.7"], NOW)
    before = {path.name: path.read_bytes() for path in pki.folder.iterdir()}
    pki.found(CLUSTER, MEMBER, ["10.0.0.7"], NOW)

    assert {path.name: path.read_bytes() for path in pki.folder.iterdir()} == before
    assert set(before) == {"ca.crt", "ca.key", "node.pem"}
    assert {stat.S_IMODE(path.stat().st_mode) for path in pki.folder.iterdir()} == {0o600}
    assert stat.S_IMODE(pki.folder.stat().st_mode) == 0o700
    assert pki.ca_fingerprint() == hashlib.sha256(pki.ca_certificate()).hexdigest()


def test_ca_key_of_another_cluster_is_refused(tmp_path):
    pki = Pki.of(tmp_path)
    pki.found(CLUSTER, MEMBER, [], NOW)
    pki.ca_key_file.unlink()
    with pytest.raises(PkiError, match=pattern(wording("certificate.ca_key_mismatch"))):
        pki.keep_ca_key(CertificateAuthority.create(CLUSTER).key_pem)
    assert pki.authority() is None


@pytest.mark.parametrize("name", ["node.pem", "ca.crt", "ca.key"])
def test_damaged_pki_file_is_one_sentence(tmp_path, name):
    pki = Pki.of(tmp_path)
    pki.found(CLUSTER, MEMBER, [], NOW)
    (pki.folder / name).write_text("-----BEGIN CERTIFICATE-----\n%%%\n-----END CERTIFICATE-----\n")
    with pytest.raises(PkiError):
        _use(pki)


def _use(pki):
    PeerContexts(pki)
    pki.authority()


def test_peer_contexts_trust_only_the_clusters_ca(tmp_path):
    pki = Pki.of(tmp_path)
    pki.found(CLUSTER, MEMBER, [], NOW)
    tls = PeerContexts(pki)
    for context in (tls.server, tls.client):
        assert context.get_ca_certs(binary_form=True) == [pki.ca_certificate()]
        assert context.minimum_version == ssl.TLSVersion.TLSv1_2
    assert tls.client.verify_mode is ssl.CERT_REQUIRED


def test_join_token_round_trips_and_has_no_repr():
    token = JoinToken.create("ab" * 32)
    assert JoinToken.parse(f" {token.text}\n") == token
    assert len(token.secret) == 16
    assert token.text.split(".", maxsplit=1)[0] not in f"{token!r}"
    for wrong in ("", "x", token.text[:-1], token.text[1:], "é." + "ab" * 32):
        with pytest.raises(PkiError, match=pattern(wording("join.invalid_token"))):
            JoinToken.parse(wrong)


def test_join_proof_covers_every_part_and_its_length():
    token = JoinToken.create("ab" * 32)
    proof = token.prove(b"nonce", b"csr")
    assert proof_holds(token.verifier, proof, b"nonce", b"csr")
    assert not proof_holds(token.verifier, proof, b"noncec", b"sr")
    assert not proof_holds(JoinToken.create("ab" * 32).verifier, proof, b"nonce", b"csr")
    assert not proof_holds(b"short", proof, b"nonce", b"csr")
    assert token.secret not in token.verifier


def test_unreadable_certificate_leaves_no_error_for_the_next_openssl_call(tmp_path):
    pki = Pki.of(tmp_path)
    pki.found(CLUSTER, MEMBER, [], NOW)
    broken = tmp_path / "server.crt"
    broken.write_text("no certificate")
    with pytest.raises(PkiError, match=pattern(wording("certificate.none_readable"))):
        decode_file(broken)
    PeerContexts(pki)


def test_no_part_of_a_join_token_looks_like_a_flag():
    assert not any("-" in JoinToken.create("ab" * 32).text for _ in range(200))
