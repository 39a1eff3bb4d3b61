"""A certificate authority for tests: real keys, real signatures, files in a directory."""

import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

DAY = timedelta(days=1)
UNUSABLE_HOSTS = {
    "none": b"",
    "empty list": bytes.fromhex("3000"),
    "not a name": bytes.fromhex("30020500"),
    "a kind of name that nobody reads": bytes.fromhex("3004a3023000"),
}
"""The DER of extensions that name no host."""


@dataclass
class Issued:
    """One certificate and its key."""

    cert_file: Path
    key_file: Path
    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def cert_pem(self) -> bytes:
        return self.cert_file.read_bytes()

    @property
    def key_pem(self) -> bytes:
        return self.key_file.read_bytes()


class Authority:
    """Signs certificates into `directory`."""

    def __init__(
        self,
        directory: Path,
        name: str = "ca",
        *,
        has_key_usage: bool = True,
        parent: Authority | None = None,
        days: int = 1,
        since: datetime | None = None,
    ) -> None:
        self._directory = directory
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = _name(name)
        builder = (
            x509.CertificateBuilder()
            .subject_name(self._name)
            .issuer_name((parent or self)._name)
            .public_key(self._key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(since or datetime.now(UTC) - DAY)
            .not_valid_after(datetime.now(UTC) + days * DAY)
            .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
            .add_extension(
                x509.SubjectKeyIdentifier.from_public_key(self._key.public_key()), critical=False
            )
        )
        if has_key_usage:  # which `openssl req -x509` leaves out
            builder = builder.add_extension(_usage(sign_certificates=True), critical=True)
        self.certificate = builder.sign((parent or self)._key, hashes.SHA256())
        self.ca_file = directory / f"{name}.pem"
        self.ca_file.write_bytes(self.certificate.public_bytes(Encoding.PEM))

    def issue(
        self,
        name: str,
        hosts: Sequence[str] = ("127.0.0.1", "localhost"),
        *,
        not_before: datetime | None = None,
        not_after: datetime | None = None,
        password: bytes | None = None,
        raw_hosts: bytes | None = None,
        organization: str = "",
    ) -> Issued:
        """A certificate for both directions; issuing a name again replaces its files.

        `raw_hosts` is the DER of the extension that names hosts, valid or not; b"" leaves it out.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        builder = (
            x509.CertificateBuilder()
            .subject_name(_name(name, organization))
            .issuer_name(self._name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(not_before or datetime.now(UTC) - 2 * DAY)
            .not_valid_after(not_after or datetime.now(UTC) + DAY)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_usage(sign_certificates=False), critical=True)
            .add_extension(
                x509.ExtendedKeyUsage(
                    [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
                ),
                critical=False,
            )
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()),
                critical=False,
            )
        )
        if raw_hosts is None:
            builder = builder.add_extension(
                x509.SubjectAlternativeName(_hosts(hosts)), critical=False
            )
        elif raw_hosts:
            raw = x509.UnrecognizedExtension(x509.SubjectAlternativeName.oid, raw_hosts)
            builder = builder.add_extension(raw, critical=False)
        signed = builder.sign(self._key, hashes.SHA256()).public_bytes(Encoding.DER)
        certificate = x509.load_der_x509_certificate(signed)
        cert_file, key_file = self._directory / f"{name}.pem", self._directory / f"{name}-key.pem"
        cert_file.write_bytes(certificate.public_bytes(Encoding.PEM))
        encryption = BestAvailableEncryption(password) if password else NoEncryption()
        key_file.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, encryption))
        return Issued(cert_file, key_file, certificate, key)

    def revoke(self, *issued: Issued) -> Path:
        """A revocation list with these certificates, in DER as etcd reads it."""
        now = datetime.now(UTC)
        builder = (
            x509.CertificateRevocationListBuilder()
            .issuer_name(self._name)
            .last_update(now)
            .next_update(now + DAY)
        )
        for one in issued:
            entry = x509.RevokedCertificateBuilder()
            entry = entry.serial_number(one.certificate.serial_number).revocation_date(now)
            builder = builder.add_revoked_certificate(entry.build())
        path = self._directory / "revoked.crl"
        path.write_bytes(builder.sign(self._key, hashes.SHA256()).public_bytes(Encoding.DER))
        return path


def _name(name: str, organization: str = "") -> x509.Name:
    parts = {NameOID.COMMON_NAME: name, NameOID.ORGANIZATION_NAME: organization}
    return x509.Name([x509.NameAttribute(oid, text) for oid, text in parts.items() if text])


def _usage(*, sign_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=sign_certificates,
        crl_sign=sign_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _hosts(hosts: Sequence[str]) -> list[x509.GeneralName]:
    names: list[x509.GeneralName] = []
    for host in hosts:
        try:
            names.append(x509.IPAddress(ipaddress.ip_address(host)))
        except ValueError:
            names.append(x509.DNSName(host))
    return names
