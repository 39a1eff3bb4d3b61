"""`ssl` contexts from etcd's flags, reloaded when their files change. Event loop.

A context never changes while connections use it. A new one does not know the sessions of the old
one, so a client cannot outlast the removal of its CA by resuming a session.
"""

import ssl
from collections.abc import Callable, Sequence

from kvshim.base.errors import StartupError
from kvshim.config.model import TlsVersion
from kvshim.pki.refused import Presenter
from kvshim.pki.tls_contexts import trust_file
from kvshim.serving.transport.tls.client_certs import ClientCertificatePolicy
from kvshim.serving.transport.tls.handshakes import HandshakeWatch, WatchedContext
from kvshim.serving.transport.tls.options import (
    CurrentKeyPair,
    KeyPair,
    TlsOptions,
    Warn,
    openssl_ciphers,
)

VERSIONS = {
    TlsVersion.TLS12: ssl.TLSVersion.TLSv1_2,
    TlsVersion.TLS13: ssl.TLSVersion.TLSv1_3,
}
_WEAKNESSES = {
    "EE_KEY_TOO_SMALL": "its key is too small; reissue it with RSA 2048 or ECDSA P-256",
    "CA_KEY_TOO_SMALL": "its CA's key is too small; use a CA with RSA 2048 or ECDSA P-256",
    "CA_MD_TOO_WEAK": "its signature is weak or unknown; reissue it with RSA or ECDSA, and SHA-256",
}


class _RenewedContext(ssl.SSLContext):
    """Stands for the context of the current files. Only `wrap_bio` and `verify_mode` work."""

    _current: CurrentKeyPair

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


def server_context(
    options: TlsOptions,
    alpn: Sequence[str],
    warn: Warn,
    policy: ClientCertificatePolicy | None = None,
    presenter: Presenter = Presenter.CLIENT,
) -> ssl.SSLContext:
    """A listener's context; the listener applies `policy` itself. Raises `StartupError`."""

    def configure(context: WatchedContext, pair: KeyPair) -> None:
        context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_COMPRESSION
        if alpn:
            context.set_alpn_protocols(list(alpn))
        if ciphers := openssl_ciphers(options.cipher_suites):
            context.set_ciphers(ciphers)
        if options.requires_client_certificate:
            context.verify_mode = ssl.CERT_REQUIRED
            # TLS 1.3 renews a ticket at each use, so a client would outlast its certificate.
            context.num_tickets = 0
            if options.crl_file is not None:
                context.options |= ssl.OP_NO_TICKET  # one of TLS 1.2 omits the client's CAs
            if pair.client_ca:  # without a CA no certificate is valid
                trust_file(context, options.trusted_ca_file)
                context.report_to(HandshakeWatch(presenter, options, pair.client_ca, policy))

    return _renewed(ssl.PROTOCOL_TLS_SERVER, options, warn, configure)


def dialling_context(
    options: TlsOptions, warn: Warn, policy: ClientCertificatePolicy | None, *, verify: bool
) -> ssl.SSLContext:
    """A member's context for connections to its peers. Raises `StartupError`."""

    def configure(context: WatchedContext, pair: KeyPair) -> None:
        if verify:
            trust_file(context, options.trusted_ca_file)
            trusted = pair.client_ca or b""
            context.report_to(HandshakeWatch(Presenter.LISTENING_PEER, options, trusted, policy))
        else:  # self-signed certificates protect against eavesdropping, not against impostors
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE

    return _renewed(ssl.PROTOCOL_TLS_CLIENT, options, warn, configure)


def _renewed(
    protocol: int,
    options: TlsOptions,
    warn: Warn,
    configure: Callable[[WatchedContext, KeyPair], None],
) -> ssl.SSLContext:
    def build(pair: KeyPair) -> ssl.SSLContext:
        context = WatchedContext(protocol)
        context.minimum_version = VERSIONS[options.min_version]
        if options.max_version is not None:
            context.maximum_version = VERSIONS[options.max_version]
        try:
            configure(context, pair)
            context.load_cert_chain(options.cert_file, options.key_file)
        except OSError as error:
            reason = _WEAKNESSES.get(getattr(error, "reason", ""), error)
            raise StartupError(f"TLS cannot use {options.cert_file}: {reason}") from error
        return context

    renewed = _RenewedContext(protocol)
    renewed._current = CurrentKeyPair(options, warn, build)
    renewed.check_hostname = False
    renewed.verify_mode = renewed._current.context().verify_mode
    return renewed
