"""All that a node needs of `cryptography`, to be called through `kvshim.pki.child`. Pure.

Arguments and results are plain values: keys are PEM, certificates and requests are DER. Each
operation raises `PkiError`. After an upgrade of the package, a running node calls the new version
of this module: so add operations, and do not change their names or arguments.
"""

from contextlib import suppress

from kvshim.pki import self_signed
from kvshim.pki.certificates import (
    CertificateAuthority,
    PkiError,
    is_self_signed,
    key_hash,
    key_pem,
    load_key,
    make_csr,
    new_key,
    public_key_of,
    verify_issued,
)
from kvshim.pki.chains import trusted_signers
from kvshim.pki.client_ca import ClientAuthority
from kvshim.pki.tokens import JoinToken, proof_holds

type KeyAndCertificate = tuple[bytes, bytes]


def found(
    ca: KeyAndCertificate | None, cluster_id: int, member_id: int, hosts: list[str], now: float
) -> tuple[KeyAndCertificate, KeyAndCertificate]:
    """The CA, which is created unless it is given, and its first member."""
    authority = CertificateAuthority(*ca) if ca else CertificateAuthority.create(cluster_id)
    key, csr = new_request()
    certificate = authority.issue(csr, cluster_id, member_id, hosts, now)
    return (authority.key_pem, authority.certificate_der), (key, certificate)


def check_ca(ca: KeyAndCertificate) -> None:
    """Check that a CA's key and certificate belong together."""
    CertificateAuthority(*ca)


def client_ca(ca: KeyAndCertificate) -> bytes:
    """The certificate of the CA for clients."""
    return ClientAuthority(CertificateAuthority(*ca)).certificate_der


def new_request() -> tuple[bytes, bytes]:
    """A new key, and the request for its certificate."""
    key = new_key()
    return key_pem(key), make_csr(key)


def issue_above(  # noqa: PLR0917
    ca: KeyAndCertificate,
    csr: bytes,
    owner: tuple[int, int],
    hosts: list[str],
    now: float,
    rank: int | None,
) -> bytes:
    """A certificate for the ids of a cluster and a member, which replaces one of this rank."""
    return CertificateAuthority(*ca).issue(csr, *owner, hosts, now, above=rank)


def issue_client(ca: KeyAndCertificate, csr: bytes, name: str, now: float) -> bytes:
    """A client's certificate, from the CA for clients."""
    return ClientAuthority(CertificateAuthority(*ca)).issue(public_key_of(csr), name, now)


def check_issued(member: KeyAndCertificate, ca_certificate: bytes) -> None:
    """Check that this CA issued the certificate, for this key."""
    key, certificate = member
    verify_issued(certificate, ca_certificate, make_csr(load_key(key)))


def restore_identity(
    certificates: list[bytes],
    keys: tuple[bytes, bytes],
    owner: tuple[int, int],
    hosts: list[str],
    now: float,
) -> tuple[KeyAndCertificate, bytes]:
    """A member's key and certificate, and the CA's certificate, from what is left of its files.

    `keys` are the member's and the CA's. A new certificate is issued only if the old one is lost.
    """
    intact = set(filter(is_self_signed, certificates))
    if len(intact) != 1:
        raise PkiError("cannot tell which certificate is the cluster's CA")
    (ca,), (key, ca_key) = intact, keys
    for certificate in certificates:
        with suppress(PkiError):
            check_issued((key, certificate), ca)
            return (key_pem(load_key(key)), certificate), ca
    return found((ca_key, ca), *owner, hosts, now)[1], ca


def token_verifier(secret: bytes) -> bytes:
    """The part of a join token that the cluster stores."""
    return JoinToken(secret, "").verifier


def proven_key(
    ca: KeyAndCertificate, verifier: bytes, proof: bytes, statement: bytes, csr: bytes
) -> bytes | None:
    """The hash of a joining node's key; None if its proof is wrong.

    Also checks the CA, so that no token is redeemed by a member that cannot sign.
    """
    check_ca(ca)
    return key_hash(csr) if proof_holds(verifier, proof, statement) else None


def auto_tls_pair(hosts: list[str], validity_years: int) -> KeyAndCertificate:
    """The key and certificate of `--auto-tls`."""
    return self_signed.for_hosts(hosts, validity_years)


def front_end_pair(member_id: int) -> KeyAndCertificate:
    """The key and certificate with which a front end calls the others."""
    return self_signed.for_front_end(member_id)


def signed_by_trusted(chains: list[tuple[bytes, bytes]]) -> list[bool]:
    """For each chain and its trusted CAs, both PEM: has one of those CAs signed it?"""
    return [any(trusted_signers(chain, trusted)) for chain, trusted in chains]
