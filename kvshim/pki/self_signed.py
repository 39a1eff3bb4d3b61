"""Creates the certificates that no CA signs. Pure; each function returns PEM key and DER."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

from kvshim.base.lazy import LazyModule
from kvshim.pki.certificates import PrivateKey, general_name, key_pem, new_key
from kvshim.pki.issuing import CLOCK_SKEW, EARLIEST, LATEST, subject

if TYPE_CHECKING:
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.x509 import oid
else:
    x509 = LazyModule("cryptography.x509")
    hashes = LazyModule("cryptography.hazmat.primitives.hashes")
    serialization = LazyModule("cryptography.hazmat.primitives.serialization")
    oid = LazyModule("cryptography.x509.oid")


def for_hosts(hosts: Sequence[str], validity_years: int) -> tuple[bytes, bytes]:
    """A server's pair, in the form of etcd's `--auto-tls`. Raises `PkiError`."""
    key, now = new_key(), datetime.now(UTC)
    name = x509.Name([x509.NameAttribute(oid.NameOID.ORGANIZATION_NAME, "kvshim")])
    builder = (
        _builder(key, name, now - CLOCK_SKEW, now + timedelta(days=365 * validity_years))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([oid.ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.SubjectAlternativeName(_names(hosts)), critical=False)
    )
    pem = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.NoEncryption(),
    )
    return pem, _signed(builder, key)


def for_front_end(member_id: int) -> tuple[bytes, bytes]:
    """A pair that is valid while its row is in the database, whatever the clocks say."""
    key = new_key()
    return key_pem(key), _signed(_builder(key, subject(f"{member_id:016x}"), EARLIEST, LATEST), key)


def _builder(
    key: PrivateKey, name: x509.Name, begin: datetime, end: datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(begin)
        .not_valid_after(end)
    )


def _signed(builder: x509.CertificateBuilder, key: PrivateKey) -> bytes:
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.DER)


def _names(hosts: Sequence[str]) -> list[x509.GeneralName]:
    return [general_name(host or "localhost") for host in dict.fromkeys(hosts or [""])]
