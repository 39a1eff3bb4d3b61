"""The limits that a client can reach, and the record of those that were reached. Event loop.

Each package enforces its own limits and reports a hit here. docs/limits.md has a row for each.
"""

import math
import time
from collections.abc import Callable
from enum import StrEnum
from typing import Final

from kvshim.base import errors
from kvshim.logs import LogEvent, Logger

LOG_SECONDS_MIN: Final = 3600.0
"""The minimum time between two log lines about one limit."""


class Limit(StrEnum):
    """The values are those of `limit` in the log and in the metric."""

    CONNECTIONS = "connections"
    METRICS_CONNECTIONS = "metrics_connections"
    STREAMS = "streams"
    CONNECTION_STREAMS = "connection_streams"
    BUFFER_BYTES = "buffer_bytes"
    QUEUED_WRITES = "queued_writes"
    WATCHERS = "watchers"
    WATCH_EVENTS = "watch_events"
    REQUEST_BYTES = "request_bytes"
    TXN_OPS = "txn_ops"
    RESPONSE_BYTES = "response_bytes"
    LOGINS = "logins"
    HEADER_BYTES = "header_bytes"
    PINGS = "pings"
    FRAMES = "frames"
    STALLED_CLIENT = "stalled_client"


_ADVICE: Final = {
    Limit.CONNECTIONS: "raise --max-client-connections and the open file limit",
    Limit.METRICS_CONNECTIONS: "look for a client that leaks connections to --listen-metrics-urls",
    Limit.STREAMS: "look for a client that leaks streams, or raise --max-client-streams",
    Limit.CONNECTION_STREAMS: "raise --max-concurrent-streams",
    Limit.BUFFER_BYTES: (
        "look for a client that is not reading its responses, or raise --max-buffer-bytes"
    ),
    Limit.QUEUED_WRITES: "check the disk and the leader, or raise --max-buffer-bytes",
    Limit.WATCHERS: "look for a client that leaks watchers, or raise --max-watch-bytes",
    Limit.WATCH_EVENTS: (
        "look for a client that is not reading its watch events, or raise --max-watch-bytes"
    ),
    Limit.REQUEST_BYTES: "send smaller requests, or raise --max-request-bytes",
    Limit.TXN_OPS: "send smaller transactions, or raise --max-txn-ops",
    Limit.RESPONSE_BYTES: "read large ranges in pages; for JSON, raise --max-buffer-bytes",
    Limit.LOGINS: "reuse tokens, lower --bcrypt-cost, or raise --max-pending-logins",
    Limit.HEADER_BYTES: "send less metadata",
    Limit.PINGS: "raise the client's keepalive time, or lower --grpc-keepalive-min-time",
    Limit.FRAMES: "the client floods the server with HTTP/2 frames: fix or block it",
    Limit.STALLED_CLIENT: "the client stopped reading: check it and its network",
}

_LIMIT_OF_ERROR: Final[dict[type[errors.RequestError], Limit]] = {
    errors.TooManyWrites: Limit.QUEUED_WRITES,
    errors.TooManyLogins: Limit.LOGINS,
    errors.RequestTooLarge: Limit.REQUEST_BYTES,
    errors.MessageTooLarge: Limit.REQUEST_BYTES,
    errors.BodyTooLarge: Limit.REQUEST_BYTES,
    errors.TooManyOps: Limit.TXN_OPS,
    errors.AnswerTooLarge: Limit.RESPONSE_BYTES,
    errors.ResponseTooLarge: Limit.RESPONSE_BYTES,
}


class LimitHits:
    """Counts every hit, and logs the first one of each limit. Any thread may read `totals`."""

    def __init__(self, log: Logger, clock: Callable[[], float] = time.monotonic) -> None:
        self.log = log
        self._clock = clock
        self._logged_at = dict.fromkeys(Limit, -math.inf)
        self.totals = dict.fromkeys(Limit, 0)

    def hit(self, limit: Limit, client: str) -> None:
        """Record that the client at this address was refused or delayed by a limit."""
        self.totals[limit] += 1
        now = self._clock()
        if now - self._logged_at[limit] >= LOG_SECONDS_MIN:
            self._logged_at[limit] = now
            self.log.warn(
                LogEvent.LIMIT_REACHED,
                limit=limit.value,
                client=client,
                total=self.totals[limit],
                advice=_ADVICE[limit],
            )

    def call_failed(self, error: errors.RequestError, client: str) -> None:
        """Record a hit if the error that ends a call indicates a limit."""
        limit = _LIMIT_OF_ERROR.get(type(error))
        if limit is not None:
            self.hit(limit, client)


def share_of(total_max: int, *, holds_little: bool) -> int:
    """How far one client may fill a limit that all clients share.

    The last tenth is reserved for clients that use little, so that a leaking one cannot lock them
    out.
    """
    return total_max if holds_little else total_max - total_max // 10
