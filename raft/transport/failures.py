"""Why a connection between members has failed.

Hooks and `PeerStatus` give reasons as strings. Those that callers must tell apart have a subclass.
"""

import os
import ssl
from typing import Self


class TlsReason(str):
    """TLS has failed, or a certificate was refused. `TransportOptions.authorize` may return one."""

    replaced_member: int
    """The member whose certificate was refused because it has had a later one; otherwise 0."""

    def __new__(cls, text: str, replaced_member: int = 0) -> Self:
        reason = super().__new__(cls, text)
        reason.replaced_member = replaced_member
        return reason


def with_url(url: str, reason: str) -> str:
    """The reason after the URL and a colon, with its class."""
    text = f"{url}: {reason}"
    if isinstance(reason, TlsReason):
        return TlsReason(text, reason.replaced_member)
    return text


class ConnectionEnded(OSError):
    """The connection has ended; the message is the reason."""

    def __str__(self) -> str:
        return str(self.args[0])


def describe(error: BaseException) -> str:
    """Why a connection failed, as a phrase."""
    if error.args and isinstance(error.args[0], TlsReason):
        return error.args[0]
    if isinstance(error, ssl.SSLCertVerificationError):
        return TlsReason(f"cannot verify the peer's certificate: {error.verify_message}")
    if isinstance(error, ssl.SSLError):
        text = f"TLS failed: {error.reason or error}"
        return text if _has_only_ended(error) else TlsReason(text)
    if isinstance(error, TimeoutError):
        return str(error) or "no answer in time"
    if isinstance(error, OSError) and error.errno and "Connect call failed" in str(error):
        return os.strerror(error.errno)  # asyncio's text has the address instead of the reason
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error) or type(error).__name__


def _has_only_ended(error: ssl.SSLError) -> bool:
    """A connection that just ends is the network's failure. OpenSSL 3 has its own code for it."""
    is_eof = isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError)
    return is_eof or error.reason == "UNEXPECTED_EOF_WHILE_READING"
