"""`ssl` contexts for servers, reloaded when certificates are renewed. Event loop.

A context never changes while connections use it: each ClientHello can be moved to a newer one.
"""

from __future__ import annotations

import ssl
from collections.abc import Sequence

from kvshim.base.errors import StartupError
from kvshim.config import TlsVersion
from kvshim.pki.tls_contexts import trust_file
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


def server_context(options: TlsOptions, alpn: Sequence[str], warn: Warn) -> ssl.SSLContext:
    """The listener's context, which moves each handshake to a context with the current files."""
    current = CurrentKeyPair(options, warn, lambda pair: _fixed_context(options, pair, alpn))
    context = current.context()

    def choose(connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> None:
        latest = current.context()
        if latest is not context:
            connection.context = latest

    context.sni_callback = choose
    return context


def _fixed_context(options: TlsOptions, pair: KeyPair, alpn: Sequence[str]) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = VERSIONS[options.min_version]
    if options.max_version is not None:
        context.maximum_version = VERSIONS[options.max_version]
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_COMPRESSION
    if alpn:
        context.set_alpn_protocols(list(alpn))
    ciphers = openssl_ciphers(options.cipher_suites)
    try:
        if ciphers:
            context.set_ciphers(ciphers)
        context.load_cert_chain(options.cert_file, options.key_file)
        if options.requires_client_certificate:
            context.verify_mode = ssl.CERT_REQUIRED
            if options.trusted_ca_file is not None:
                if pair.client_ca:  # without a CA no certificate is valid
                    trust_file(context, options.trusted_ca_file)
            else:
                context.load_default_certs(ssl.Purpose.CLIENT_AUTH)
    except (OSError, ssl.SSLError) as error:
        raise StartupError(f"TLS cannot use {options.cert_file}: {error}") from error
    return context
