"""Why a connection between members has failed."""

from __future__ import annotations

import os
import ssl


class ConnectionEnded(OSError):
    """The connection has ended; the message is the reason."""

    def __str__(self) -> str:
        return str(self.args[0])


def describe(error: BaseException) -> str:
    """Why a connection failed, as a phrase."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"cannot verify the peer's certificate: {error.verify_message}"
    if isinstance(error, ssl.SSLError):
        return f"TLS failed: {error.reason or error}"
    if isinstance(error, TimeoutError):
        return str(error) or "no answer in time"
    if isinstance(error, OSError) and error.errno and "Connect call failed" in str(error):
        return os.strerror(error.errno)  # asyncio's text has the address instead of the reason
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error) or type(error).__name__
