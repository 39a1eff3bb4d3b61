"""Reports whose certificates are admitted or refused, and refuses revoked peers. Event loop.

After a failed handshake `ssl` does not give out the certificates. So they are taken from the
handshake's messages, through a private callback. An untested Python reports no such refusal.
"""

import ssl
from dataclasses import dataclass
from functools import partial
from typing import Final

from kvshim.pki.refused import Presenter, RefusedChain
from kvshim.serving.transport.tls.client_certs import (
    WRONG_NAME,
    ClientCertificatePolicy,
    connection_name,
    peer_certificate,
)
from kvshim.serving.transport.tls.options import TlsOptions
from raft.aio import python_version

CHAIN_BYTES_MAX: Final = 16 * 1024
"""Longer chains are not reported."""

_HANDSHAKE_RECORD: Final = 22
_CERTIFICATE_MESSAGE: Final = 11
_NO_COMPRESSED_CERTIFICATES: Final = 1 << 33 | 1 << 34
"""OpenSSL 3.2's `SSL_OP_NO_TX_` and `SSL_OP_NO_RX_CERTIFICATE_COMPRESSION`, which `ssl` lacks."""


@dataclass(frozen=True, slots=True)
class HandshakeWatch:
    """For one context that verifies the other side. `trusted` is the text of its CA file."""

    presenter: Presenter
    options: TlsOptions
    trusted: bytes
    policy: ClientCertificatePolicy | None

    def verified(self, connection: ssl.SSLObject) -> None:
        """Raises `ssl.SSLError` for a revoked peer, which may not even call as a non-member."""
        if self.policy is not None:
            chain = peer_certificate(connection)
            is_peer = self.presenter is not Presenter.CLIENT
            if is_peer and self.policy.is_revoked(chain):
                raise _failure("certificate revoked")
            if verdict := self.policy.verdict(chain):
                if verdict == WRONG_NAME:
                    self.refused(connection, chain, "its name is not allowed", None)
                elif is_peer:  # or an unreadable certificate could hide a revoked one
                    raise _failure("cannot parse its chain")
                return
        if self.options.served is not None:
            name = partial(connection_name, connection)
            self.options.served.refusals.admitted(self.presenter, name)

    def refused(
        self, connection: ssl.SSLObject, chain: bytes, reason: str, code: int | None
    ) -> None:
        """Report a chain in PEM."""
        served, ca_file = self.options.served, self.options.trusted_ca_file
        if served is None or ca_file is None or not 0 < len(chain) <= CHAIN_BYTES_MAX:
            return
        host = connection.server_hostname
        served.refusals.refused(
            RefusedChain(
                self.presenter, chain, self.trusted, ca_file, reason, code, host, self._is_revoked
            )
        )

    def _is_revoked(self, chain: bytes) -> bool:
        return self.policy is not None and self.policy.is_revoked(chain)


class _WatchedConnection(ssl.SSLObject):
    def do_handshake(self) -> None:
        context = self.context
        assert isinstance(context, WatchedContext)
        if (watch := context.watch) is None:
            super().do_handshake()
            return
        messages: list[tuple[bytes, int]] = []

        def keep(_: object, way: str, version: int, record: int, kind: int, data: bytes) -> None:
            if (way, record, kind) == ("read", _HANDSHAKE_RECORD, _CERTIFICATE_MESSAGE):
                messages.append((data, version))

        self._show_messages_to(keep)
        try:
            super().do_handshake()
        except ssl.SSLCertVerificationError as error:
            if messages:
                watch.refused(
                    self, _chain_in(*messages[0]), error.verify_message, error.verify_code
                )
            raise
        finally:
            self._show_messages_to(None)  # or each record of the connection would cost a call
        watch.verified(self)

    def _show_messages_to(self, callback: object) -> None:
        if python_version.TESTED_PYTHON:
            context = self.context
            context._msg_callback = callback  # type: ignore[attr-defined]
            self.context = context  # this copies the setting to the connection


class WatchedContext(ssl.SSLContext):
    """A context that tells `watch` about the handshakes that `wrap_bio` begins."""

    sslobject_class = _WatchedConnection
    watch: HandshakeWatch | None = None

    def report_to(self, watch: HandshakeWatch) -> None:
        """The other side must not compress its certificates (RFC 8879), or they stay unseen."""
        self.watch = watch
        if ssl.OPENSSL_VERSION_INFO >= (3, 2):
            self.options |= _NO_COMPRESSED_CERTIFICATES


def _failure(reason: str) -> ssl.SSLError:
    error = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, reason)
    error.verify_message = reason
    return error


def _chain_in(message: bytes, version: int) -> bytes:
    """The PEM of a Certificate message (RFC 8446, 4.4.2), whose lengths OpenSSL has checked."""
    is_tls13 = version == ssl.TLSVersion.TLSv1_3
    at = 8 + message[4] if is_tls13 else 7
    chain = []
    while at < len(message):
        end = at + 3 + int.from_bytes(message[at : at + 3])
        chain.append(ssl.DER_cert_to_PEM_cert(message[at + 3 : end]))
        at = end + 2 + int.from_bytes(message[end : end + 2]) if is_tls13 else end
    return "".join(chain).encode()
