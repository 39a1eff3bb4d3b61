"""Logs refused connections with address and reason, at a limited rate. Event loop.

A refused client retries, in most cases within a second. So each reason of an address is logged
once a minute, all addresses together get a few lines, and the next line says how many were left
out.
"""

import ssl
import time
from collections.abc import Callable
from typing import Final

from kvshim.logs import LogEvent, Logger
from raft.transport.sockets import plain_host

PERIOD_SECONDS: Final = 60.0
LINES_MAX: Final = 20
"""Per period, for all addresses."""

TOO_MANY: Final = "too many connections"

_NO_TLS: Final = "the client connected without TLS, but this address requires it"
_REASONS: Final = {
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "the client did not provide a certificate",
    "HTTP_REQUEST": _NO_TLS,
    "WRONG_VERSION_NUMBER": _NO_TLS,
    "UNSUPPORTED_PROTOCOL": "the client does not support any allowed TLS version",
    "NO_SHARED_CIPHER": "the client does not support any allowed cipher suite",
    "TLSV1_ALERT_UNKNOWN_CA": "the client does not trust the CA of this server's certificate",
    "SSLV3_ALERT_BAD_CERTIFICATE": "the client rejected this server's certificate",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": (
        "the client reports that this server's certificate has expired"
    ),
}


class Rejections:
    """The log of refused connections of one server."""

    def __init__(self, log: Logger, clock: Callable[[], float] = time.monotonic) -> None:
        self._log = log
        self._clock = clock
        self._until = -PERIOD_SECONDS
        self._logged: set[tuple[str, str]] = set()
        self._suppressed = 0

    def log(self, address: str, reason: str) -> None:
        """Log that a client at `address`, given without its port, was refused."""
        now = self._clock()
        if now >= self._until:
            self._until = now + PERIOD_SECONDS
            self._logged.clear()
        if (address, reason) in self._logged or len(self._logged) >= LINES_MAX:
            self._suppressed += 1
            return
        self._logged.add((address, reason))
        more = {"unsaid": self._suppressed} if self._suppressed else {}
        self._suppressed = 0
        self._log.warn(LogEvent.CONNECTION_REJECTED, address=address, reason=reason, **more)


def host_of(peer: object) -> str:
    """The host in a socket's address; empty for a Unix socket."""
    return plain_host(peer[0]) if isinstance(peer, tuple) else ""


def handshake_reason(error: ssl.SSLError) -> str | None:
    """Why a client's handshake failed; None if the client has just disconnected."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"cannot verify the client certificate: {error.verify_message}"
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return None
    reason = error.reason or str(error)
    return _REASONS.get(reason) or f"TLS failed: {reason.replace('_', ' ').lower()}"
