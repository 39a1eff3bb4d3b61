"""Limits the pings of a client by etcd's and grpc-go's rule. No I/O.

A ping after headers or data of the server measures the path and is free: grpc-go sends one after
every message of a watch that comes alone. Other pings must keep the interval that the flag sets,
and the third that does not ends the connection. Where the flag sets no interval, a flood of pings
ends it. Unlike in etcd, clients without an open call may ping at the same interval, as they do
between two calls.
"""

from kvshim.limits import Limit
from kvshim.serving.transport.http2.limits import Http2Limits
from kvshim.serving.transport.http2.wire import ErrorCode, Http2ConnectionError
from raft.transport.rate_limit import RateLimiter


class PingPolicy:
    """The pings of one connection."""

    def __init__(self, limits: Http2Limits, between_seconds: float) -> None:
        self._between_seconds = between_seconds
        self._strikes_max = limits.ping_strikes_max
        self._meter = RateLimiter(limits.pings)
        self._strikes = 0
        self._last = float("-inf")

    def received(self, now: float, *, has_sent: bool) -> None:
        """Count one ping; Http2ConnectionError if it is one too many."""
        since = now - self._last
        self._last = now
        if has_sent:
            self._strikes = 0
            return
        if since < self._between_seconds:
            self._strikes += 1
        if self._strikes > self._strikes_max or self._meter.exceeded(now):
            raise Http2ConnectionError(ErrorCode.ENHANCE_YOUR_CALM, "too_many_pings", Limit.PINGS)
