"""Finds out why a server cannot be reached; gRPC's own text is `Socket closed` or worse.

Makes a connection as gRPC would make it, and names the step that fails. Blocking.
"""

import socket
import ssl
from pathlib import Path
from typing import Final

from kvshim.pki.tls_contexts import trust_file

SECONDS_MAX: Final = 2.0

_PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"
"""The first bytes of an HTTP/2 client (RFC 9113, 3.4), with empty settings."""

_SETTINGS: Final = b"\4\0\0\0\0\0"
"""The header of an HTTP/2 server's first frame, after its three bytes of length."""

_NEEDS_HTTP: Final = "the server does not use TLS: use http://"

_CERTIFICATE_REFUSED: Final = (
    "the server requires a valid client certificate: pass one with --cert and --key"
)

_NEEDS_CERTIFICATE: Final = ("CERTIFICATE_REQUIRED", "HANDSHAKE_FAILURE", "BAD_CERTIFICATE")


def diagnose(
    host: str, port: int, *, tls: bool, ca: Path | None, cert: Path | None, key: Path | None
) -> str:
    """The reason in a few words; empty if everything works."""
    try:
        with socket.create_connection((host, port), SECONDS_MAX) as connection:
            if not tls:
                return _diagnose_plain(connection, host)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            trust_file(context, ca)
            if cert is not None:
                context.load_cert_chain(cert, key)
            return _diagnose_tls(connection, context, host, port)
    except ssl.SSLError as error:
        return f"cannot load the certificate files: {error.reason or error}"
    except TimeoutError:
        return "connection timed out"
    except OSError as error:
        return error.strerror or str(error)


def _diagnose_plain(connection: socket.socket, host: str) -> str:
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        with context.wrap_socket(connection, server_hostname=host):
            return "the server uses TLS: use https://"
    except OSError:
        return ""


def _diagnose_tls(connection: socket.socket, context: ssl.SSLContext, host: str, port: int) -> str:
    context.set_alpn_protocols(["h2"])
    try:
        with context.wrap_socket(connection, server_hostname=host) as secured:
            secured.sendall(_PREFACE)
            # With TLS 1.3 a client learns only here that its certificate is refused.
            return "" if secured.recv(1) else _CERTIFICATE_REFUSED
    except ConnectionError:
        return _CERTIFICATE_REFUSED
    except ssl.SSLCertVerificationError as error:
        return (
            f"the server's certificate is not trusted: {error.verify_message} (pass its CA with"
            " --cacert)"
        )
    except ssl.SSLError as error:
        reason = error.reason or str(error)
        if any(text in reason for text in _NEEDS_CERTIFICATE):
            return _CERTIFICATE_REFUSED
        if "WRONG_VERSION" in reason or "HTTP_REQUEST" in reason or "RECORD_LAYER" in reason:
            return _NEEDS_HTTP
        # etcd without TLS just closes the connection, but so does a proxy without a backend.
        is_closed = isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError)
        if is_closed and _speaks_plain_http2(host, port):
            return _NEEDS_HTTP
        return f"TLS handshake failed: {reason}"
    except TimeoutError:
        return ""


def _speaks_plain_http2(host: str, port: int) -> bool:
    """Makes a second connection, which sends only the preface."""
    try:
        with socket.create_connection((host, port), SECONDS_MAX) as connection:
            connection.sendall(_PREFACE)
            with connection.makefile("rb") as answer:
                return answer.read(3 + len(_SETTINGS))[3:] == _SETTINGS
    except OSError:
        return False
