"""Limits the open connections of a port, and reserves a few more for health probes. Event loop.

The limit counts sockets from `accept` to `close`, whatever protocol they speak, so it also bounds
the open files. A connection above it gets a reserved slot, where it may ask for one health page
over HTTP/1.1 and nothing else.
"""

import asyncio
import contextlib
import re
import socket
from collections.abc import Callable
from typing import Final, cast
from weakref import WeakKeyDictionary, WeakSet

from kvshim.limits import Limit, LimitHits
from kvshim.serving.transport.rejections import TOO_MANY, Rejections

PROBES_MAX: Final = 32
"""Reserved slots. A new connection takes that of the oldest, so silent ones cannot hold them."""

PROBE_SECONDS_MAX: Final = 3.0
"""For the TLS handshake in a reserved slot, and again for the request line."""

PROBE_ALPN: Final = ("http/1.1",)

_REQUEST_LINE_BYTES_MAX: Final = 1024
_PROBE: Final = re.compile(r"/(livez|readyz|health|metrics)($|[/?])")


def is_probe(method: str, target: str) -> bool:
    """Whether a request asks for a page that is answered however busy the server is."""
    return method in ("GET", "HEAD") and _PROBE.match(target) is not None


class _CountedSocket(socket.socket):
    """An accepted socket that gives up its slot when it is closed."""

    limit: ConnectionLimit

    def close(self) -> None:
        self.limit.release(self)
        super().close()


class ConnectionLimit:
    """The connections of all addresses that share one limit."""

    def __init__(
        self,
        connections_max: int,
        limit: Limit,
        hits: LimitHits,
        is_closed: Callable[[], bool] = lambda: False,
    ) -> None:
        """While `is_closed`, there are only the reserved slots."""
        self._is_closed = is_closed
        self._connections_max = connections_max
        self._limit = limit
        self.hits = hits
        self._rejections = Rejections(hits.log)
        self._sockets: WeakSet[socket.socket] = WeakSet()
        self._proxied: WeakSet[socket.socket] = WeakSet()
        """Those that count twice, since a second socket leads to the member that serves them."""
        self._forwarded: WeakSet[asyncio.BaseTransport] = WeakSet()
        """Clients of other members, whose sockets the peer port accepted."""
        self._reserved: WeakKeyDictionary[socket.socket, None] = WeakKeyDictionary()

    def __len__(self) -> int:
        return len(self._sockets) + len(self._proxied) + len(self._forwarded)

    def has_space(self, address: str) -> bool:
        """Whether one more client may connect. Records a hit of the limit."""
        if self._is_closed():
            return False
        if len(self) >= self._connections_max:
            self._forwarded -= {each for each in self._forwarded if each.is_closing()}
        if len(self) < self._connections_max:
            return True
        self.hits.hit(self._limit, address)
        self._rejections.log(address, TOO_MANY)
        return False

    def add(self, accepted: socket.socket, *, is_proxied: bool = False) -> socket.socket:
        """Count a client's socket. The result replaces it."""
        sock = self._counted(accepted)
        self._sockets.add(sock)
        if is_proxied:
            self._proxied.add(sock)
        return sock

    def add_forwarded(self, transport: asyncio.BaseTransport) -> None:
        """Count a client that another member forwards."""
        self._forwarded.add(transport)

    def reserve(self, accepted: socket.socket) -> socket.socket:
        """Give a socket a reserved slot. The result replaces it."""
        if len(self._reserved) >= PROBES_MAX:
            oldest = next(iter(self._reserved))
            del self._reserved[oldest]
            with contextlib.suppress(OSError):
                oldest.shutdown(socket.SHUT_RDWR)  # its owner reads the end, and closes it
        sock = self._counted(accepted)
        self._reserved[sock] = None
        return sock

    def release(self, sock: socket.socket) -> None:
        """Free the slot of a socket; harmless if repeated."""
        self._sockets.discard(sock)
        self._proxied.discard(sock)
        self._reserved.pop(sock, None)

    def _counted(self, accepted: socket.socket) -> socket.socket:
        sock = _CountedSocket(accepted.family, accepted.type, accepted.proto, accepted.detach())
        sock.limit = self
        sock.settimeout(0)
        return sock


class ProbeFilter(asyncio.Protocol):
    """Passes a connection on to HTTP/1.1 for one health page, and closes any other."""

    def __init__(self, http1: Callable[[asyncio.Transport, bytes], None]) -> None:
        self._http1 = http1
        self._transport: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._data = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast("asyncio.Transport", transport)
        self._transport = transport
        self._timer = asyncio.get_running_loop().call_later(PROBE_SECONDS_MAX, transport.abort)

    def data_received(self, data: bytes) -> None:
        self._data += data
        line, end, rest = self._data.partition(b"\n")
        transport = self._transport
        if transport is None or (not end and len(line) < _REQUEST_LINE_BYTES_MAX):
            return
        self.connection_lost(None)
        words = line.decode("latin-1").split(" ")
        if end and len(words) == 3 and is_probe(words[0], words[1]):
            self._http1(transport, line + b"\nConnection: close\r\n" + rest)
        else:
            transport.abort()

    def connection_lost(self, _error: Exception | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._transport = self._timer = None
