"""Creates certificates: ECDSA P-256, by the profile of RFC 5280. Pure."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

from kvshim.pki.crypto import ec, hashes, oid, serialization, x509

CLOCK_SKEW: Final = timedelta(hours=15)
"""A certificate starts this long before its creation: a clock may take any local time for UTC."""

EARLIEST: Final = datetime(1970, 1, 1, tzinfo=UTC)
LATEST: Final = datetime(9999, 12, 31, tzinfo=UTC)
"""The dates of a certificate that is valid whatever the clocks say."""


def self_signed(
    key: ec.EllipticCurvePrivateKey,
    common_name: str,
    begin: datetime,
    end: datetime,
    *,
    serial_number: int | None = None,
) -> bytes:
    """The self-signed certificate (DER) of a CA that signs no other CA."""
    name = subject(common_name)
    own_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    builder = (
        draft(key.public_key(), name, name, begin, end, serial_number=serial_number)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(signs_certificates=True), critical=True)
        .add_extension(own_id, critical=False)
    )
    return sign(builder, key)


def signed(
    public: ec.EllipticCurvePublicKey,
    common_name: str,
    ca_certificate: x509.Certificate,
    ca_key: ec.EllipticCurvePrivateKey,
    *,
    now: datetime,
    validity: timedelta,
    usages: Sequence[x509.ObjectIdentifier],
    names: Sequence[x509.GeneralName] = (),
) -> bytes:
    """A certificate (DER) signed by a CA. It expires no later than the CA's."""
    ca_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key())
    end = min(now + validity, ca_certificate.not_valid_after_utc)
    builder = (
        draft(public, subject(common_name), ca_certificate.subject, now - CLOCK_SKEW, end)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(signs_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(ca_id, critical=False)
    )
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return sign(builder, ca_key)


def draft(
    public: ec.EllipticCurvePublicKey,
    name: x509.Name,
    issuer: x509.Name,
    begin: datetime,
    end: datetime,
    *,
    serial_number: int | None = None,
) -> x509.CertificateBuilder:
    """The fields that every certificate has."""
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(issuer)
        .public_key(public)
        .serial_number(serial_number or x509.random_serial_number())
        .not_valid_before(begin)
        .not_valid_after(end)
    )


def sign(builder: x509.CertificateBuilder, key: ec.EllipticCurvePrivateKey) -> bytes:
    """The finished certificate (DER)."""
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.DER)


def at(seconds: float) -> datetime:
    """A time in the form of certificates: whole seconds, UTC."""
    return datetime.fromtimestamp(int(seconds), UTC)


def subject(common_name: str) -> x509.Name:
    """The subject of a certificate. Raises `ValueError` for a name longer than 64 characters."""
    return x509.Name(
        [
            x509.NameAttribute(oid.NameOID.ORGANIZATION_NAME, "kvshim"),
            x509.NameAttribute(oid.NameOID.COMMON_NAME, common_name),
        ]
    )


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )
