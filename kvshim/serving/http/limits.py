"""Limits of what one client of plain HTTP may cost the server. Pure data."""

from dataclasses import dataclass

from raft.transport.rate_limit import Rate

HANDSHAKES = Rate(burst=5, per_second=20.0)
"""Of TLS, on all metrics addresses: probes and scrapers are few."""


@dataclass(frozen=True, slots=True)
class HttpLimits:
    """Generous for probes, tight for other clients."""

    header_bytes_max: int = 16 * 1024
    body_bytes_max: int = 64 * 1024
    """Requests to pages need no body."""
    request_seconds_max: float = 10.0
    """For a complete request, with the wait for its first byte on a new connection. The gateway has
    limits of its own for bodies."""
    idle_seconds_max: float = 75.0
    """Between two requests: longer than the usual interval of scrapes."""
    response_seconds_max: float = 30.0
    """To make a page, and for the client to read a part of a response."""
    connections_max: int = 64
    """Of all metrics addresses. The client port has the limit of `Http2Limits`."""
    handshake_seconds_max: float = 10.0
    handshakes: Rate = HANDSHAKES


CLIENT_PORT = HttpLimits(header_bytes_max=64 * 1024)
"""The client port allows headers as long as those of gRPC."""
