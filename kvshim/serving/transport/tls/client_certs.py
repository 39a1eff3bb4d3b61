"""Checks of verified client certificates: `--client-cert-allowed-hostname` and the CRL.

The TLS library has verified the chain; this module compares names and serial numbers, as etcd does.
Results are cached per certificate until the revocation list changes. Event loop only.

Only a revocation list needs `cryptography`. It is read in this process, because a changed list must
apply at once. While its file hangs, the previous list applies.
"""

from __future__ import annotations

import ipaddress
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from kvshim.base.errors import Code, RequestError, StartupError, os_errors_as
from kvshim.base.lazy import LazyModule
from kvshim.pki.certificates import PkiError
from kvshim.pki.decoding import DecodedCertificate, canonical, decode_pem
from kvshim.serving.transport.tls.options import FileStamp, TlsOptions, file_stamp
from raft.reread import Reread

if TYPE_CHECKING:
    from cryptography import x509
else:
    x509 = LazyModule("cryptography.x509")

CERTIFICATES_REMEMBERED_MAX = 1024


class CertificateRefused(RequestError):
    """A client certificate that the flags do not allow.

    etcd closes the connection. After a handshake of this server, kvshim does so too. After one by
    grpcio, or when a certificate is revoked while its connection is open, each call fails instead.
    """

    code, text = Code.UNAUTHENTICATED, "client certificate authentication failed"


@dataclass(frozen=True, slots=True)
class _RevocationList:
    stamp: FileStamp
    serials: frozenset[int]
    failure: str = ""


class ClientCertificatePolicy:
    """Admits or refuses the leaf certificate of a client."""

    def __init__(
        self,
        allowed_hostnames: Sequence[str],
        allowed_common_names: Sequence[str],
        crl_file: Path | None,
    ) -> None:
        if allowed_hostnames and allowed_common_names:
            raise StartupError("allowed hostnames and allowed common names are mutually exclusive")
        self._hostnames = tuple(allowed_hostnames)
        self._common_names = frozenset(allowed_common_names)
        self._crl: Reread[_RevocationList] | None = None
        self._revoked: frozenset[int] = frozenset()
        self._refusals: dict[bytes, str] = {}
        if crl_file is not None:
            first = _RevocationList(file_stamp(crl_file), _revoked_serials(crl_file))
            self._crl = Reread([crl_file], first, partial(_reread_crl, crl_file))

    @classmethod
    def of(cls, options: TlsOptions) -> ClientCertificatePolicy | None:
        """The policy of these flags, or None if they admit every verified certificate."""
        if not (options.allowed_hostnames or options.allowed_common_names or options.crl_file):
            return None
        return cls(options.allowed_hostnames, options.allowed_common_names, options.crl_file)

    def admit(self, pem: bytes) -> None:
        """Raise CertificateRefused unless the certificate is allowed."""
        if self.refusal(pem):
            raise CertificateRefused

    def refusal(self, pem: bytes) -> str:
        """Why the certificate is refused; empty if it is allowed."""
        if failure := self._refresh_crl():
            return failure
        refusal = self._refusals.get(pem)
        if refusal is None:
            try:
                refusal = self._decide(decode_pem(pem))
            except PkiError:  # not remembered: the process may only be out of descriptors
                return "cannot parse the client certificate"
            if len(self._refusals) >= CERTIFICATES_REMEMBERED_MAX:
                self._refusals.clear()
            self._refusals[pem] = refusal
        return refusal

    def _decide(self, certificate: DecodedCertificate) -> str:
        if certificate.serial_number in self._revoked:
            return "the client certificate has been revoked"
        if self._common_names:
            allowed = certificate.common_name in self._common_names
        else:
            names = self._hostnames
            allowed = not names or any(matches_hostname(certificate, name) for name in names)
        return (
            ""
            if allowed
            else "the client certificate does not have an allowed common name or hostname"
        )

    def _refresh_crl(self) -> str:
        """Why all clients are refused while the list cannot be read: it may revoke any of them."""
        if self._crl is None:
            return ""
        crl = self._crl.get()
        if crl.serials is not self._revoked:
            self._revoked = crl.serials
            self._refusals.clear()
        return crl.failure


def _reread_crl(file: Path, previous: _RevocationList) -> _RevocationList:
    stamp = file_stamp(file)
    if stamp and stamp == previous.stamp:
        return previous
    try:
        return _RevocationList(stamp, _revoked_serials(file))
    except (OSError, StartupError) as error:
        failure = (
            f"all clients are rejected until the certificate revocation list can be read: {error}"
        )
        return _RevocationList((), previous.serials, failure)


def certificate_refusal(policy: ClientCertificatePolicy | None, connection: ssl.SSLObject) -> str:
    """Why the client of a finished handshake is refused; empty if it is allowed."""
    if policy is None:
        return ""
    try:
        return policy.refusal(peer_certificate(connection))
    except CertificateRefused:
        return "the client did not provide a certificate"


def peer_certificate(connection: ssl.SSLObject) -> bytes:
    """The leaf certificate of a finished handshake as PEM; CertificateRefused without one."""
    der = _peer_der(connection)
    if der is None:
        raise CertificateRefused
    return ssl.DER_cert_to_PEM_cert(der).encode()


def common_name_of(pem: bytes) -> str | None:
    """The common name in a certificate that the handshake has verified."""
    try:
        return decode_pem(pem).common_name
    except PkiError:
        return None


def connection_name(connection: ssl.SSLObject | None) -> str | None:
    """The common name in the other side's certificate, if it showed one."""
    der = None if connection is None else _peer_der(connection)
    return None if der is None else common_name_of(ssl.DER_cert_to_PEM_cert(der).encode())


def _peer_der(connection: ssl.SSLObject) -> bytes | None:
    try:
        return connection.getpeercert(binary_form=True)
    except ValueError:  # after a damaged record, OpenSSL no longer counts the handshake as done
        raise ConnectionAbortedError("TLS failed after the handshake") from None


def matches_hostname(certificate: DecodedCertificate, host: str) -> bool:
    """Whether a subject alternative name covers `host`, by RFC 6125 with a whole-label wildcard."""
    try:
        return str(ipaddress.ip_address(host)) in map(canonical, certificate.named("IP Address"))
    except ValueError:
        pass
    wanted = host.lower().rstrip(".")
    _, _, parent = wanted.partition(".")
    known = {name.lower().rstrip(".") for name in certificate.named("DNS")}
    return wanted in known or (bool(parent) and f"*.{parent}" in known)


def _revoked_serials(path: Path) -> frozenset[int]:
    """The serial numbers of a CRL in DER, as etcd reads it, or in PEM, as some tools write it."""
    with os_errors_as(StartupError, f"cannot read the revocation list {path}"):
        data = path.read_bytes()
    try:
        is_pem = data.lstrip().startswith(b"-----BEGIN")
        revocations = x509.load_pem_x509_crl(data) if is_pem else x509.load_der_x509_crl(data)
    except ValueError:
        raise StartupError(f"the revocation list {path} is not a readable X.509 CRL") from None
    return frozenset(entry.serial_number for entry in revocations)
