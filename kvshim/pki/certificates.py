"""The cluster's CA and its members' certificates. Pure: bytes in, bytes out.

A member's certificate names it twice: by the common name for people, and by two URIs,
`kvshim:cluster:<hex id>` and `kvshim:member:<hex id>`, for `peer_identity`. Every member is both
client and server. All keys are ECDSA P-256 (RFC 5280 profile; extensions as RFC 5280, 4.2).
"""

import hashlib
import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import timedelta
from typing import Final

from kvshim.base.advice import (
    Step,
    under,
)
from kvshim.base.errors import KvshimError
from kvshim.pki.crypto import ec, hashes, oid, serialization, x509
from kvshim.pki.issuing import CLOCK_SKEW, EARLIEST, LATEST, at, self_signed, signed

NODE_VALIDITY: Final = timedelta(days=365)
CSR_BYTES_MAX: Final = 8 << 10

NEW_CA_ADVICE: Final = under(
    "if this machine's clock is right",
    [
        Step("upgrade all nodes"),
        Step("stop the followers first, and the leader last"),
        Step(
            "on the leader, make a new cluster with a new CA",
            "kvshim recover --from-this-node --new-ca",
            loses="earlier revisions, and all certificates of the old CA",
        ),
        Step("join the others again"),
    ],
)

_LOCAL_HOSTS: Final = ("localhost", "127.0.0.1", "::1")

type PrivateKey = ec.EllipticCurvePrivateKey


class PkiError(KvshimError):
    """A certificate, key or request cannot be used. The message is one sentence."""


@dataclass(frozen=True, slots=True)
class Validity:
    """The validity period of a certificate, in seconds since 1970."""

    not_before: float
    not_after: float

    def holds(self, now: float) -> bool:
        """Is the certificate valid?"""
        return self.not_before <= now < self.not_after

    def renewal_due(self, now: float) -> bool:
        """Is the certificate in the last third of its lifetime, or issued by a clock that was
        ahead?"""
        last_third = self.not_after - (self.not_after - self.not_before) / 3
        return not self.not_before <= now < last_third


@dataclass(frozen=True, slots=True)
class CertificateInfo(Validity):
    """The content of a certificate, for people and for checks."""

    subject: str
    hosts: tuple[str, ...]
    cluster_id: int
    member_id: int
    is_ca: bool
    fingerprint: str


class CertificateAuthority:
    """The CA that signs members' certificates. Only voters hold its key."""

    def __init__(self, key_pem: bytes, certificate_der: bytes) -> None:
        """Raises `PkiError` if key and certificate do not belong together."""
        self._key = load_key(key_pem)
        self._certificate = _load_certificate(certificate_der)
        if _public_bytes(self._certificate.public_key()) != _public_bytes(self._key.public_key()):
            raise PkiError("the CA key does not match the CA certificate")
        self.key_pem = key_pem
        self.certificate_der = certificate_der

    @classmethod
    def create(cls, cluster_id: int) -> CertificateAuthority:
        """Create the CA of a new cluster. It does not depend on the clock, which may be wrong."""
        key = new_key()
        certificate = self_signed(key, f"kvshim cluster {cluster_id:016x}", EARLIEST, LATEST)
        return cls(key_pem(key), certificate)

    def has_expired(self, now: float) -> bool:
        """Has the CA expired? Up to version 0.3.0, a CA was valid for 20 years."""
        return _has_expired(self._certificate, now)

    def issue(
        self,
        csr: bytes,
        cluster_id: int,
        member_id: int,
        hosts: Iterable[str],
        now: float,
        *,
        validity: timedelta = NODE_VALIDITY,
        above: int | None = None,
    ) -> bytes:
        """A member's certificate (DER) for the key of `csr`, which provides nothing else.

        `above` is the rank of the certificate that it replaces.
        Raises `PkiError` if the CSR is invalid or not signed by its own key, or the CA has expired.
        """
        refuse_expired(self._certificate, now)
        names: list[x509.GeneralName] = [*map(general_name, _unique(hosts))]
        names += [
            x509.UniformResourceIdentifier(f"kvshim:cluster:{cluster_id:016x}"),
            x509.UniformResourceIdentifier(f"kvshim:member:{member_id:016x}"),
        ]
        if above is not None and (at(now) - CLOCK_SKEW).timestamp() <= above:
            names.append(x509.UniformResourceIdentifier(f"kvshim:rank:{above + 1:x}"))
        return signed(
            public_key_of(csr),
            f"{member_id:016x}",
            self._certificate,
            self._key,
            now=at(now),
            validity=validity,
            usages=[oid.ExtendedKeyUsageOID.SERVER_AUTH, oid.ExtendedKeyUsageOID.CLIENT_AUTH],
            names=names,
        )


def refuse_expired(ca: x509.Certificate, now: float) -> None:
    """Raise `PkiError` if a CA has expired: nobody would accept what it signs."""
    if _has_expired(ca, now):
        raise PkiError(
            f"the cluster's CA expired on {ca.not_valid_after_utc:%Y-%m-%d}"
        ).with_advice(NEW_CA_ADVICE)


def _has_expired(ca: x509.Certificate, now: float) -> bool:
    return at(now) >= ca.not_valid_after_utc


def new_key() -> PrivateKey:
    """A new private key, for a node or a CA."""
    return ec.generate_private_key(ec.SECP256R1())


def key_pem(key: PrivateKey) -> bytes:
    """The key in the form that files hold."""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def load_key(pem: bytes) -> PrivateKey:
    """Read a private key. Raises `PkiError`."""
    try:
        key = serialization.load_pem_private_key(pem, password=None)
    except ValueError, TypeError:
        key = None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise PkiError("a private key file is damaged, or was not created by kvshim")
    return key


def make_csr(key: PrivateKey) -> bytes:
    """A request (PKCS #10, DER) that proves possession of the key and asks for nothing else."""
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    return request.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.DER)


def public_key_of(csr: bytes) -> ec.EllipticCurvePublicKey:
    """The key that signed a request. Raises `PkiError`."""
    if len(csr) > CSR_BYTES_MAX:
        raise PkiError("the certificate request is too long")
    try:
        request = x509.load_der_x509_csr(csr)
        public, signed = request.public_key(), request.is_signature_valid
    except Exception:  # the library raises several unrelated types
        raise PkiError("the certificate request cannot be read") from None
    if not isinstance(public, ec.EllipticCurvePublicKey) or not isinstance(
        public.curve, ec.SECP256R1
    ):
        raise PkiError("the certificate request is not for a P-256 key")
    if not signed:
        raise PkiError("the certificate request is not signed by its own key")
    return public


def key_hash(csr: bytes) -> bytes:
    """SHA-256 of the public key in a request, which identifies a joining node."""
    return hashlib.sha256(_public_bytes(public_key_of(csr))).digest()


def fingerprint(certificate_der: bytes) -> str:
    """SHA-256 of a certificate, in hex."""
    return hashlib.sha256(certificate_der).hexdigest()


def is_issued_by_kvshim(certificate_der: bytes) -> bool:
    """Whether it names a CA of any kvshim cluster as its issuer. This verifies nothing."""
    issuer = _load_certificate(certificate_der).issuer
    names = issuer.get_attributes_for_oid(oid.NameOID.ORGANIZATION_NAME)
    return [name.value for name in names] == ["kvshim"]


def inspect(certificate_der: bytes) -> CertificateInfo:
    """Parse a certificate. Raises `PkiError`."""
    certificate = _load_certificate(certificate_der)
    names = alternative_names(certificate)
    uris = [name.value for name in names if isinstance(name, x509.UniformResourceIdentifier)]
    dns = [name.value for name in names if isinstance(name, x509.DNSName)]
    addresses = [name.value for name in names if isinstance(name, x509.IPAddress)]
    common = certificate.subject.get_attributes_for_oid(oid.NameOID.COMMON_NAME)
    try:
        basic = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound:
        basic = False
    return CertificateInfo(
        subject=str(common[0].value) if common else "",
        hosts=(*dns, *map(str, addresses)),
        cluster_id=_id_in(uris, "kvshim:cluster:"),
        member_id=_id_in(uris, "kvshim:member:"),
        not_before=certificate.not_valid_before_utc.timestamp(),
        not_after=certificate.not_valid_after_utc.timestamp(),
        is_ca=basic,
        fingerprint=fingerprint(certificate_der),
    )


def verify_issued(certificate_der: bytes, ca_der: bytes, csr: bytes) -> None:
    """Raise `PkiError` unless this CA issued the certificate, for the key of `csr`."""
    certificate = _load_certificate(certificate_der)
    try:
        certificate.verify_directly_issued_by(_load_certificate(ca_der))
    except Exception:  # InvalidSignature, ValueError and TypeError mean the same here
        raise PkiError("the certificate was not issued by this cluster's CA") from None
    if _public_bytes(certificate.public_key()) != _public_bytes(public_key_of(csr)):
        raise PkiError("the certificate does not match this node's key")


def is_self_signed(der: bytes) -> bool:
    """Does the certificate's own key verify its signature? Any damage prevents that."""
    try:
        certificate = _load_certificate(der)
        certificate.verify_directly_issued_by(certificate)
    except Exception:  # the library raises several unrelated types
        return False
    return True


def _load_certificate(der: bytes) -> x509.Certificate:
    try:
        return x509.load_der_x509_certificate(der)
    except ValueError, x509.InvalidVersion:
        raise PkiError("a certificate cannot be read") from None


def alternative_names(certificate: x509.Certificate) -> list[x509.GeneralName]:
    """The hosts and URIs of a certificate. A CA's certificate has none. Raises `PkiError`."""
    try:
        found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound:
        return []
    except ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
        raise PkiError("a certificate cannot be read") from None
    return list(found.value)


def _id_in(uris: Iterable[str], prefix: str) -> int:
    for uri in uris:
        if uri.startswith(prefix):
            try:
                return int(uri.removeprefix(prefix), 16)
            except ValueError:
                return 0
    return 0


def _public_bytes(key: object) -> bytes:
    if not isinstance(key, ec.EllipticCurvePublicKey):
        raise PkiError("a certificate has an unsupported key type")
    return key.public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )


def _unique(hosts: Iterable[str]) -> list[str]:
    return list(dict.fromkeys((*(host for host in hosts if host), *_LOCAL_HOSTS)))


def general_name(host: str) -> x509.GeneralName:
    """A host as a subject alternative name. Raises `PkiError`."""
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        pass
    try:
        return x509.DNSName(host)
    except ValueError:
        raise PkiError(f"{host} is not a valid host name for a certificate") from None
