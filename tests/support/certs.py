"""Creates the certificates and keys for a throw-away server, in a directory.

One CA signs the serving certificate and one client certificate. A separate key signs
kube-apiserver's service account tokens. Only files are written.
"""

import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

VALID_FOR = timedelta(days=2)
ISSUED_AGO = timedelta(minutes=5)
_Dates = tuple[datetime, datetime]
_ALWAYS = (datetime(1960, 1, 1, tzinfo=UTC), datetime(2200, 1, 1, tzinfo=UTC))


@dataclass(frozen=True, slots=True)
class CertFiles:
    """The paths of all files, for flags and kubeconfigs."""

    ca_cert: Path
    server_cert: Path
    server_key: Path
    client_cert: Path
    client_key: Path
    service_account_key: Path


@dataclass(frozen=True, slots=True)
class _Authority:
    key: ec.EllipticCurvePrivateKey
    cert: x509.Certificate
    dates: _Dates | None


def write_certs(directory: Path) -> CertFiles:
    """Create new files under `directory`. Only their owner can read the keys."""
    directory.mkdir(parents=True, exist_ok=True)
    files = CertFiles(
        ca_cert=directory / "ca.crt",
        server_cert=directory / "server.crt",
        server_key=directory / "server.key",
        client_cert=directory / "client.crt",
        client_key=directory / "client.key",
        service_account_key=directory / "service-account.key",
    )
    authority = _make_authority()
    files.ca_cert.write_bytes(_pem(authority.cert))
    server_names = x509.SubjectAlternativeName(
        [x509.DNSName("localhost"), x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]
    )
    _issue(
        authority,
        _name("server"),
        # etcd and kubeadm also use the serving certificate as a client certificate.
        [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH],
        (files.server_cert, files.server_key),
        server_names,
    )
    # kube-apiserver binds this group to cluster-admin.
    _issue(
        authority,
        _name("story", organization="system:masters"),
        [ExtendedKeyUsageOID.CLIENT_AUTH],
        (files.client_cert, files.client_key),
    )
    _write_key(files.service_account_key, ec.generate_private_key(ec.SECP256R1()))
    return files


def write_self_signed(directory: Path, subject: str = "loopback") -> tuple[Path, Path]:
    """A certificate for 127.0.0.1 that is its own CA, and its key."""
    key, name = ec.generate_private_key(ec.SECP256R1()), _name(subject)
    names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    cert = _builder(name, name, key).add_extension(names, critical=False).sign(key, hashes.SHA256())
    (directory / "self.crt").write_bytes(_pem(cert))
    _write_key(directory / "self.key", key)
    return directory / "self.crt", directory / "self.key"


def write_timeless_certs(
    directory: Path, names: Iterable[str], addresses: Iterable[str]
) -> tuple[Path, dict[str, tuple[Path, Path]]]:
    """A CA, and a certificate and key for each common name, valid even by a wrong clock."""
    directory.mkdir(parents=True, exist_ok=True)
    authority = _make_authority(_ALWAYS)
    (directory / "ca.crt").write_bytes(_pem(authority.cert))
    hosts = x509.SubjectAlternativeName(map(_host, addresses))
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    files = {name: (directory / f"cn-{name}.crt", directory / f"cn-{name}.key") for name in names}
    for name, out in files.items():
        _issue(authority, _name(name, organization="story"), usages, out, hosts)
    return directory / "ca.crt", files


def _host(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _make_authority(dates: _Dates | None = None) -> _Authority:
    key = ec.generate_private_key(ec.SECP256R1())
    name = _name("story-ca")
    builder = _builder(name, name, key, dates).add_extension(
        x509.BasicConstraints(ca=True, path_length=0), critical=True
    )
    return _Authority(key, builder.sign(key, hashes.SHA256()), dates)


def _issue(
    authority: _Authority,
    subject: x509.Name,
    usages: list[x509.ObjectIdentifier],
    out: tuple[Path, Path],
    alternative_names: x509.SubjectAlternativeName | None = None,
) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    builder = _builder(subject, authority.cert.subject, key, authority.dates).add_extension(
        x509.ExtendedKeyUsage(usages), critical=False
    )
    if alternative_names is not None:
        builder = builder.add_extension(alternative_names, critical=False)
    cert_path, key_path = out
    cert_path.write_bytes(_pem(builder.sign(authority.key, hashes.SHA256())))
    _write_key(key_path, key)


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    dates: _Dates | None = None,
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    first, last = dates or (now - ISSUED_AGO, now + VALID_FOR)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(first)
        .not_valid_after(last)
    )


def _name(common_name: str, organization: str = "") -> x509.Name:
    attributes = [x509.NameAttribute(NameOID.COMMON_NAME, common_name)] if common_name else []
    if organization:
        attributes.append(x509.NameAttribute(NameOID.ORGANIZATION_NAME, organization))
    return x509.Name(attributes)


def _pem(cert: x509.Certificate) -> bytes:
    return cert.public_bytes(serialization.Encoding.PEM)


def _write_key(path: Path, key: ec.EllipticCurvePrivateKey) -> None:
    """Write a key in the older PEM form, the only one that the API server reads for tokens."""
    path.touch(mode=0o600)
    path.write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.TraditionalOpenSSL,
            serialization.NoEncryption(),
        )
    )
