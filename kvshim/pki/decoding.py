"""Reads certificates with `ssl`. Any thread.

A node reads its own certificates each minute, and those of peers and clients when they connect.
The library `cryptography`, which creates certificates, would cost 11 MiB of memory for that.
"""

from __future__ import annotations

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

from kvshim.pki.certificates import PkiError, Validity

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

    @classmethod
    def of(cls, fields: Mapping[str, Any]) -> Self:
        """From the form of `SSLObject.getpeercert`. Raises `ValueError`."""
        begin, end = (ssl.cert_time_to_seconds(fields[key]) for key in ("notBefore", "notAfter"))
        subject = dict(pair for part in fields.get("subject", ()) for pair in part)
        return cls(
            Validity(begin, end),
            int(fields["serialNumber"].replace("\\\n", ""), 16),  # OpenSSL wraps long numbers
            subject.get("commonName", ""),
            tuple(fields.get("subjectAltName") or ()),
        )

    def named(self, kind: str) -> list[str]:
        """The alternative names of one kind."""
        return [name for its_kind, name in self.names if its_kind == kind]

    def hosts(self) -> frozenset[str]:
        """The hosts, each in the form of `canonical`."""
        return frozenset(map(canonical, (*self.named("DNS"), *self.named("IP Address"))))

    def owner(self) -> tuple[int, int]:
        """The ids of the cluster and the member; 0 if it names none. Raises `PkiError`."""
        found = {"cluster": 0, "member": 0}
        for name in self.named("URI"):
            scheme, _, rest = name.partition(":")
            what, _, number = rest.partition(":")
            if scheme == "kvshim" and what in found:
                try:
                    found[what] = int(number, 16)
                except ValueError:
                    raise PkiError(f"invalid {what} ID {number!r}") from None
        return found["cluster"], found["member"]


def decode_file(file: Path) -> DecodedCertificate:
    """The first certificate of a PEM file. Raises `PkiError`, `OSError`."""
    file.open("rb").close()  # raises OSError for an unreadable file; `ssl` does not
    return _decode(str(file), "it contains no readable certificate")


def decode(der: bytes) -> DecodedCertificate:
    """A certificate in DER. Raises `PkiError`."""
    return decode_pem(ssl.DER_cert_to_PEM_cert(der).encode())


@lru_cache(maxsize=_REMEMBERED_MAX)
def decode_pem(pem: bytes) -> DecodedCertificate:
    """The first certificate of a PEM text. Raises `PkiError`.

    `ssl` decodes only files, so it reads the text from a pipe. That holds 64 KiB.
    """
    try:
        reading, writing = os.pipe()
        with open(reading, "rb", buffering=0):
            with open(writing, "wb", buffering=0) as pipe:
                os.set_blocking(writing, False)
                pipe.write(pem)
            return _decode(f"{_DESCRIPTORS}/{reading}", "a certificate cannot be read")
    except OSError as error:
        raise PkiError(f"a certificate cannot be read: {error.strerror}") from None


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


def _decode(path: str, failure: str) -> DecodedCertificate:
    try:
        # The public way needs a handshake, which fails for an expired certificate.
        return DecodedCertificate.of(ssl._ssl._test_decode_cert(path))  # type: ignore[attr-defined]
    except (ssl.SSLError, ValueError):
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
