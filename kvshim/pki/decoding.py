"""Reads certificates with `ssl`. Any thread.

A node reads its own certificates each minute, and those of peers and clients when they connect.
The library `cryptography`, which creates certificates, would cost 11 MiB of memory for that.
But `ssl` decodes only through a private function, so an untested Python pays that price.
"""

import ipaddress
import os
import ssl
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any, Final, Self

from kvshim.base.errors import os_errors_as
from kvshim.pki.certificates import PkiError, Validity, alternative_names
from kvshim.pki.crypto import x509
from raft.aio import python_version
from raft.paths import read_settings

_DESCRIPTORS: Final = "/proc/self/fd" if sys.platform == "linux" else "/dev/fd"
_REMEMBERED_MAX: Final = 128


@dataclass(frozen=True, slots=True)
class DecodedCertificate:
    """What a node needs to know of a certificate."""

    validity: Validity
    serial_number: int
    common_name: str
    """The last of several, or empty."""
    names: tuple[tuple[str, str], ...]
    """The subject alternative names, each with its kind: `DNS`, `IP Address` or `URI`."""
    issuer_name: str = ""
    """The `common_name` of its issuer."""

    @classmethod
    def of(cls, fields: Mapping[str, Any]) -> Self:
        """From the form of `SSLObject.getpeercert`. Raises `ValueError`."""
        begin, end = (_seconds(fields[key]) for key in ("notBefore", "notAfter"))
        subject = dict(pair for part in fields.get("subject", ()) for pair in part)
        issuer = dict(pair for part in fields.get("issuer", ()) for pair in part)
        return cls(
            Validity(begin, end),
            int(fields["serialNumber"].replace("\\\n", ""), 16),  # OpenSSL wraps long numbers
            subject.get("commonName", ""),
            tuple(fields.get("subjectAltName") or ()),
            issuer.get("commonName", ""),
        )

    def named(self, kind: str) -> list[str]:
        """The alternative names of one kind."""
        return [name for its_kind, name in self.names if its_kind == kind]

    def hosts(self) -> frozenset[str]:
        """The hosts, each in the form of `canonical`."""
        return frozenset(map(canonical, (*self.named("DNS"), *self.named("IP Address"))))

    def owner(self) -> tuple[int, int]:
        """The ids of the cluster and the member; 0 if it names none. Raises `PkiError`."""
        return self._number("cluster", 0), self._number("member", 0)

    def rank(self) -> int:
        """A member's later certificate has a higher rank. Raises `PkiError`."""
        return self._number("rank", int(self.validity.not_before))

    def _number(self, what: str, default: int) -> int:
        for name in self.named("URI"):
            if (number := name.removeprefix(f"kvshim:{what}:")) != name:
                try:
                    return int(number, 16)
                except ValueError:
                    raise PkiError(f"invalid {what} ID {number!r}") from None
        return default


def decode_file(file: Path) -> DecodedCertificate:
    """The first certificate of a PEM file. Raises `PkiError`, `OSError`."""
    return _decode_text(read_settings(file), "it contains no readable certificate")


def decode(der: bytes) -> DecodedCertificate:
    """A certificate in DER. Raises `PkiError`."""
    return decode_pem(ssl.DER_cert_to_PEM_cert(der).encode())


@lru_cache(maxsize=_REMEMBERED_MAX)
def decode_pem(pem: bytes) -> DecodedCertificate:
    """The first certificate of a PEM text. Raises `PkiError`."""
    with os_errors_as(PkiError, "a certificate cannot be read"):
        return _decode_text(pem, "a certificate cannot be read")


def _decode_text(pem: bytes, failure: str) -> DecodedCertificate:
    """`ssl` decodes only files, and keeps the interpreter's lock if one hangs.

    So it reads the text from a pipe. That holds 64 KiB.
    """
    reading, writing = os.pipe()
    with open(reading, "rb", buffering=0):
        with open(writing, "wb", buffering=0) as pipe:
            os.set_blocking(writing, False)
            pipe.write(pem)
        return _decode(f"{_DESCRIPTORS}/{reading}", failure)


def is_ca(der: bytes) -> bool:
    """May this certificate sign others? False if it cannot be read."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with suppress(ValueError, ssl.SSLError):
        context.load_verify_locations(cadata=der)
    return context.cert_store_stats()["x509_ca"] > 0


def canonical(host: str) -> str:
    """The canonical form of a host, which may have several. An interface (%eth0) is dropped."""
    try:
        return str(ipaddress.ip_address(host.strip().partition("%")[0]))
    except ValueError:
        return host.lower()


def _seconds(date: str) -> int:
    """OpenSSL prints the year 1, which Go writes for "no date", with one digit; `ssl` wants 4."""
    rest, year, zone = date.rsplit(" ", 2)
    return ssl.cert_time_to_seconds(f"{rest} {max(int(year), 1):04} {zone}")


def _decode(path: str, failure: str) -> DecodedCertificate:
    if python_version.TESTED_PYTHON:
        return _decode_with_ssl(path, failure)
    try:
        return _decode_with_cryptography(Path(path).read_bytes())
    except ValueError, x509.InvalidVersion:
        raise PkiError(failure) from None


def _decode_with_cryptography(pem: bytes) -> DecodedCertificate:
    found = x509.load_pem_x509_certificate(pem)
    common = found.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    issuer = found.issuer.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    kinds = {
        x509.DNSName: "DNS",
        x509.IPAddress: "IP Address",
        x509.UniformResourceIdentifier: "URI",
    }
    try:
        names = alternative_names(found)
    except PkiError:  # `ssl` also skips an extension that it cannot read
        names = []
    return DecodedCertificate(
        Validity(found.not_valid_before_utc.timestamp(), found.not_valid_after_utc.timestamp()),
        found.serial_number,
        str(common[-1].value) if common else "",
        tuple((kinds[type(name)], str(name.value)) for name in names if type(name) in kinds),
        str(issuer[-1].value) if issuer else "",
    )


def _decode_with_ssl(path: str, failure: str) -> DecodedCertificate:
    try:
        # The public way needs a handshake, which fails for an expired certificate.
        return DecodedCertificate.of(ssl._ssl._test_decode_cert(path))  # type: ignore[attr-defined]
    except ssl.SSLError, ValueError:
        raise PkiError(failure) from None
    finally:
        _clear_openssl_error()


def _clear_openssl_error() -> None:
    """Clear OpenSSL's error queue.

    OpenSSL keeps the errors of `_test_decode_cert`, also of an extension that it skipped, and
    reports them to the thread's next call. A call that is meant to fail removes them.
    """
    with suppress(ssl.SSLError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cafile=os.devnull)
