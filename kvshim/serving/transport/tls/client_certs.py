"""Checks of verified client certificates: `--client-cert-allowed-hostname` and the CRL.

The TLS library has verified the chain; this module compares names and serial numbers, as etcd does.
Results are cached per certificate until the revocation list changes. Event loop only.

Only a revocation list needs `cryptography`. It is read in this process, because a changed list must
apply at once. While its file hangs, the previous list applies.
"""

import ipaddress
import ssl
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from kvshim.base.errors import Code, RequestError, StartupError
from kvshim.pki.certificates import PkiError
from kvshim.pki.chains import pem_blocks
from kvshim.pki.decoding import DecodedCertificate, canonical, decode_pem
from kvshim.pki.revocations import Revocations
from kvshim.serving.transport.tls.options import FileStamp, TlsOptions, file_stamp
from raft.paths import read_settings
from raft.reread import Reread

_REMEMBERED_BYTES_MAX = 2 << 20

_REVOKED = "the client certificate has been revoked"
WRONG_NAME = "the client certificate does not have an allowed common name or hostname"


class CertificateRefused(RequestError):
    """A client certificate that the flags do not allow.

    etcd closes the connection. After a handshake of this server, kvshim does so too. After one by
    grpcio, or when a certificate is revoked while its connection is open, each call fails instead.
    """

    code, text = Code.UNAUTHENTICATED, "client certificate authentication failed"


@dataclass(frozen=True, slots=True)
class _RevocationList:
    stamps: list[FileStamp]
    revocations: Revocations
    trusted: bytes
    """The text of the CA file."""
    failure: str = ""


class ClientCertificatePolicy:
    """Admits or refuses the certificates that a client presents: PEM, its own first."""

    def __init__(
        self,
        allowed_hostnames: Sequence[str],
        allowed_common_names: Sequence[str],
        crl_file: Path | None,
        ca_file: Path | None = None,
    ) -> None:
        if allowed_hostnames and allowed_common_names:
            raise StartupError("allowed hostnames and allowed common names are mutually exclusive")
        self._hostnames = tuple(allowed_hostnames)
        self._common_names = frozenset(allowed_common_names)
        self._crl: Reread[_RevocationList] | None = None
        self._applied: _RevocationList | None = None
        self._refusals: dict[bytes, str] = {}
        if crl_file is not None:
            files = [crl_file] if ca_file is None else [crl_file, ca_file]
            self._crl = Reread(files, _read_crl(files, b""), partial(_reread_crl, files))

    @classmethod
    def of(cls, options: TlsOptions) -> ClientCertificatePolicy | None:
        """The policy of these flags, or None if they admit every verified certificate."""
        if not (options.allowed_hostnames or options.allowed_common_names or options.crl_file):
            return None
        return cls(
            options.allowed_hostnames,
            options.allowed_common_names,
            options.crl_file,
            options.trusted_ca_file,
        )

    def admit(self, pem: bytes) -> None:
        """Raise CertificateRefused unless the certificate is allowed."""
        if self.refusal(pem):
            raise CertificateRefused

    def refusal(self, pem: bytes) -> str:
        """Why the certificate is refused; empty if it is allowed."""
        return self._refresh_crl() or self.verdict(pem)

    def is_revoked(self, pem: bytes) -> bool:
        """By the last list that could be read."""
        self._refresh_crl()
        return self.verdict(pem) == _REVOKED

    def verdict(self, pem: bytes) -> str:
        """As `refusal`, but by the list that was read last."""
        refusal = self._refusals.get(pem)
        if refusal is None:
            try:
                refusal = self._decide(pem)
            except PkiError:  # not remembered: the process may only be out of descriptors
                return "cannot parse the client certificate"
            if sum(map(len, self._refusals)) >= _REMEMBERED_BYTES_MAX:
                self._refusals.clear()
            self._refusals[pem] = refusal
        return refusal

    def _decide(self, pem: bytes) -> str:
        crl, certificate = self._applied, decode_pem(pem)
        if crl is not None and crl.revocations.revokes(pem, crl.trusted):
            return _REVOKED
        if self._common_names:
            allowed = certificate.common_name in self._common_names
        else:
            names = self._hostnames
            allowed = not names or any(matches_hostname(certificate, name) for name in names)
        return "" if allowed else WRONG_NAME

    def _refresh_crl(self) -> str:
        """Why all clients are refused while the list cannot be read: it may revoke any of them."""
        if self._crl is None:
            return ""
        crl = self._crl.get()
        if crl is not self._applied:
            self._applied = crl
            self._refusals.clear()
        return crl.failure


def _read_crl(files: Sequence[Path], trusted: bytes) -> _RevocationList:
    """`files` are the list and any CA file. While that is unusable, TLS too keeps the old CAs."""
    stamps = list(map(file_stamp, files))
    for ca_file in files[1:]:
        with suppress(OSError):
            trusted = b"".join(pem_blocks(read_settings(ca_file))) or trusted
    return _RevocationList(stamps, Revocations(files[0]), trusted)


def _reread_crl(files: Sequence[Path], previous: _RevocationList) -> _RevocationList:
    stamps = list(map(file_stamp, files))
    if stamps[0] and stamps == previous.stamps:
        return previous
    try:
        return _read_crl(files, previous.trusted)
    except (OSError, StartupError) as error:
        failure = (
            f"all clients are rejected until the certificate revocation list can be read: {error}"
        )
        return replace(previous, stamps=[], failure=failure)


def certificate_refusal(policy: ClientCertificatePolicy | None, connection: ssl.SSLObject) -> str:
    """Why the client of a finished handshake is refused; empty if it is allowed."""
    if policy is None:
        return ""
    try:
        return policy.refusal(peer_certificate(connection))
    except CertificateRefused:
        return "the client did not provide a certificate"


def peer_certificate(connection: ssl.SSLObject) -> bytes:
    """The leaf of a finished handshake and the CAs sent with it, as PEM; or CertificateRefused."""
    der = _peer_der(connection)
    if der is None:
        raise CertificateRefused
    chain = dict.fromkeys((der, *connection.get_unverified_chain()))
    return "".join(map(ssl.DER_cert_to_PEM_cert, chain)).encode()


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
