"""Reports the certificates that clients present to `operator.client_expiry`. Event loop.

A certificate that cannot be decoded is not reported: its client was verified and is served.
"""

import asyncio
import socket
import ssl
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from kvshim.cluster.operator.client_expiry import CHECK_SECONDS, ClientExpiry
from kvshim.pki.certificates import PkiError
from kvshim.pki.decoding import DecodedCertificate, decode_pem

if TYPE_CHECKING:
    from kvshim.serving.transport.grpcio_calls import GrpcioCall

CERTIFICATES_REMEMBERED_MAX = 1024


def report_handshake(
    expiry: ClientExpiry, tls: ssl.SSLObject, address: str, connection: socket.socket
) -> None:
    """Report the certificate of a finished handshake, if the client showed one."""
    with suppress(ValueError, ssl.SSLError):
        if fields := tls.getpeercert():
            found = DecodedCertificate.of(fields)
            expiry.presented(found.common_name, address, _period(found), connection)


def _period(certificate: DecodedCertificate) -> tuple[float, float]:
    return certificate.validity.not_before, certificate.validity.not_after


class CallCertificates:
    """For grpcio, which hides connections: reports each stream, and one unary call a minute."""

    def __init__(self, expiry: ClientExpiry) -> None:
        self._expiry = expiry
        self._peers: set[str] = set()
        self._until = 0.0

    def unary(self, call: GrpcioCall, task: asyncio.Task[Any]) -> None:
        """Report the certificate, unless that was just done for this connection."""
        now, peer = time.monotonic(), call.peer
        if now >= self._until or len(self._peers) >= CERTIFICATES_REMEMBERED_MAX:
            self._peers.clear()
            self._until = now + CHECK_SECONDS
        if peer not in self._peers:
            self._peers.add(peer)
            self.stream(call, task)

    def stream(self, call: GrpcioCall, task: asyncio.Task[Any]) -> None:
        """Report the certificate as in use until `task` ends."""
        pem = call.peer_certificate()
        if pem is None:
            return
        with suppress(PkiError):
            found = decode_pem(pem)
            host = call.peer.rpartition(":")[0].strip("[]")
            self._expiry.presented(found.common_name, host, _period(found), task)
