"""TLS between members by etcd's `--peer-*` flags: contexts and allowed certificates.

Renewed files are used from the next handshake on, as towards clients. Event loop.
"""

import ssl
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from kvshim.config.model import PeerTls
from kvshim.pki.refused import Presenter
from kvshim.pki.served import ServedCertificates
from kvshim.serving.transport.tls.client_certs import CertificateRefused, ClientCertificatePolicy
from kvshim.serving.transport.tls.context import dialling_context, server_context
from kvshim.serving.transport.tls.options import TlsOptions, Warn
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
        server_context(options, (), warn, policy, Presenter.CONNECTING_PEER),
        dialling_context(client_options, warn, policy, verify=not tls.auto_tls),
        authorize_all if policy is None else _authorize_by(policy),
    )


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
