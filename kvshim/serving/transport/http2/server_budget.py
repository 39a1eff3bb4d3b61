"""Limits what all connections of one server hold together. Event loop.

Limits per connection do not bound thousands of connections. When they hold too many bytes, the
connections that hold most lose their largest calls, so that a client which does not read cannot
starve the others. Each connection refuses new streams by the count here.
"""

from collections.abc import Callable
from operator import attrgetter

from kvshim.serving.transport.http2.limits import Http2Limits


class ConnectionUsage:
    """What one connection holds."""

    def __init__(self) -> None:
        self.streams = 0
        self.bytes = 0


class ServerBudget:
    """What all open connections hold."""

    def __init__(self, limits: Http2Limits) -> None:
        self._bytes_max = limits.server_bytes_max
        self._open: dict[ConnectionUsage, Callable[[int], None]] = {}
        self.streams = 0
        self.bytes = 0

    def register(self, shed: Callable[[int], None]) -> ConnectionUsage:
        """Register a new connection. `shed` ends calls that hold this many bytes, and `record`s."""
        usage = ConnectionUsage()
        self._open[usage] = shed
        return usage

    def record(self, usage: ConnectionUsage, streams: int, size: int) -> None:
        """Update what a connection holds."""
        self.streams += streams - usage.streams
        self.bytes += size - usage.bytes
        usage.streams, usage.bytes = streams, size

    def enforce(self) -> None:
        """End calls if too much is held; a few more than needed, so that the sorting is rare."""
        if self.bytes <= self._bytes_max:
            return
        target = self._bytes_max - self._bytes_max // 16
        for usage in sorted(self._open, key=attrgetter("bytes"), reverse=True):
            if self.bytes <= target:
                break
            self._open[usage](self.bytes - target)

    def release(self, usage: ConnectionUsage) -> None:
        """Remove a connection that has ended; harmless if repeated."""
        self.record(usage, 0, 0)
        self._open.pop(usage, None)
