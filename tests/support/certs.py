"""Creates the certificates and keys for a throw-away server, in a directory.

One CA signs the serving certificate and one client certificate. A separate key signs
kube-apiserver's service account tokens. Only files are written.
"""

import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests.support.authority import DAY, Authority, Issued

VALID_DAYS = 2
ISSUED_AGO = timedelta(minutes=5)
_LONG_AGO, _FAR_AHEAD = datetime(1960, 1, 1, tzinfo=UTC), datetime(2200, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class CertFiles:
    """The paths of all files, for flags and kubeconfigs."""

    ca_cert: Path
    server_cert: Path
    server_key: Path
    client_cert: Path
    client_key: Path
    service_account_key: Path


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
    begin, end = _dates()
    authority = Authority(directory, "story-ca", days=VALID_DAYS, since=begin)
    authority.ca_file.rename(files.ca_cert)
    issue = partial(authority.issue, not_before=begin, not_after=end)
    _rename(issue("server"), files.server_cert, files.server_key)
    # kube-apiserver binds this group to cluster-admin.
    client = issue("story", raw_hosts=b"", organization="system:masters")
    _rename(client, files.client_cert, files.client_key)
    _write_key(files.service_account_key, ec.generate_private_key(ec.SECP256R1()))
    return files


def write_self_signed(directory: Path, subject: str = "loopback") -> tuple[Path, Path]:
    """A certificate for 127.0.0.1 that is its own CA, and its key."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, subject)])
    hosts = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    serial = x509.random_serial_number()
    begin, end = _dates()
    builder = x509.CertificateBuilder(name, name, key.public_key(), serial)
    builder = builder.not_valid_before(begin).not_valid_after(end)
    cert = builder.add_extension(hosts, critical=False).sign(key, hashes.SHA256())
    (directory / "self.crt").write_bytes(cert.public_bytes(serialization.Encoding.PEM))
    _write_key(directory / "self.key", key)
    return directory / "self.crt", directory / "self.key"


def write_timeless_certs(
    directory: Path, names: Iterable[str], addresses: Iterable[str]
) -> tuple[Path, dict[str, tuple[Path, Path]]]:
    """A CA, and a certificate and key for each common name, valid even by a wrong clock."""
    directory.mkdir(parents=True, exist_ok=True)
    authority = Authority(directory, "story-ca", days=60_000, since=_LONG_AGO)
    hosts = list(addresses)
    files = {name: (directory / f"cn-{name}.crt", directory / f"cn-{name}.key") for name in names}
    for name, out in files.items():
        issued = authority.issue(
            name, hosts, not_before=_LONG_AGO, not_after=_FAR_AHEAD, organization="story"
        )
        _rename(issued, *out)
    return authority.ca_file.rename(directory / "ca.crt"), files


def _dates() -> tuple[datetime, datetime]:
    now = datetime.now(UTC)
    return now - ISSUED_AGO, now + VALID_DAYS * DAY


def _rename(issued: Issued, cert_file: Path, key_file: Path) -> None:
    issued.cert_file.rename(cert_file)
    issued.key_file.unlink()
    _write_key(key_file, issued.key)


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
