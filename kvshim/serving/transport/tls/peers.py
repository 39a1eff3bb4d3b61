"""TLS between members by etcd's `--peer-*` flags: contexts and allowed certificates.

Renewed files are used from the next handshake on, as towards clients. Event loop.
"""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from kvshim.base.errors import StartupError
from kvshim.config import PeerTls
from kvshim.pki.served import ServedCertificates
from kvshim.pki.tls_contexts import trust_file
from kvshim.serving.transport.tls.client_certs import CertificateRefused, ClientCertificatePolicy
from kvshim.serving.transport.tls.context import VERSIONS, server_context
from kvshim.serving.transport.tls.options import CurrentKeyPair, KeyPair, TlsOptions, Warn
from kvshim.serving.transport.tls.self_signed import ensure_self_signed
from raft.transport import Authorize, Hello, PeerCertificate
from raft.transport.failures import TlsReason
from raft.transport.options import authorize_all


@dataclass(frozen=True, slots=True)
class PeerCredentials:
    """Values for the options of the same purpose in `raft.transport.TransportOptions`."""

    server: ssl.SSLContext
    client: ssl.SSLContext
    authorize: Authorize


def peer_credentials(
    tls: PeerTls,
    data_dir: Path,
    hosts: Sequence[str],
    warn: Warn,
    served: ServedCertificates | None = None,
) -> PeerCredentials | None:
    """The contexts of these flags, or None if they name no certificate.

    `hosts` go into a certificate of `--peer-auto-tls`, which is kept under `data_dir`. Raises
    `StartupError`.
    """
    if not tls.available:
        return None
    cert, key = tls.cert_file, tls.key_file
    if cert is None or key is None:
        directory = data_dir / "fixtures" / "peer"
        cert, key = ensure_self_signed(directory, hosts, tls.self_signed_validity_years)
    options = TlsOptions.of(tls, cert, key, served)
    client_options = replace(
        options, cert_file=tls.client_cert_file or cert, key_file=tls.client_key_file or key
    )
    policy = ClientCertificatePolicy.of(options)
    return PeerCredentials(
        server_context(options, (), warn),
        RenewedClientContext.of(client_options, warn, verify=not tls.auto_tls),
        authorize_all if policy is None else _authorize_by(policy),
    )


class RenewedClientContext(ssl.SSLContext):
    """A client's context that uses the current files for each connection."""

    _current: CurrentKeyPair

    @classmethod
    def of(cls, options: TlsOptions, warn: Warn, *, verify: bool) -> RenewedClientContext:
        """Raises `StartupError` for files that cannot be used."""
        context = cls(ssl.PROTOCOL_TLS_CLIENT)

        def build(_pair: KeyPair) -> ssl.SSLContext:
            try:
                return _client_context(options, verify=verify)
            except OSError as error:
                raise StartupError(f"TLS cannot use {options.cert_file}: {error}") from error

        context._current = CurrentKeyPair(options, warn, build)
        return context

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,  # noqa: FBT001, FBT002 - the signature of ssl
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        """Begin a connection with the current files."""
        latest = self._current.context()
        return latest.wrap_bio(incoming, outgoing, server_side, server_hostname, session)


def _client_context(options: TlsOptions, *, verify: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = VERSIONS[options.min_version]
    if options.max_version is not None:
        context.maximum_version = VERSIONS[options.max_version]
    if not verify:
        # Self-signed certificates of members protect against eavesdropping, not against impostors.
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif options.trusted_ca_file is not None:
        trust_file(context, options.trusted_ca_file)
    else:
        context.load_default_certs(ssl.Purpose.SERVER_AUTH)
    context.load_cert_chain(options.cert_file, options.key_file)
    return context


def _authorize_by(policy: ClientCertificatePolicy) -> Authorize:
    def authorize(certificate: PeerCertificate | None, _hello: Hello) -> str | None:
        if certificate is None:
            return TlsReason(
                "the peer did not provide a certificate, which the --peer-cert-* flags require"
            )
        try:
            policy.admit(ssl.DER_cert_to_PEM_cert(certificate.der).encode())
        except CertificateRefused:
            return TlsReason("the peer's certificate is not allowed by the --peer-* flags")
        return None

    return authorize
