"""Forwards clients to another member, which serves them. Event loop only.

`ForwardingFront` is the side without data. It terminates the client's TLS, checks the certificate
by this member's flags, and forwards bytes to a member that serves the client. `ForwardedTransport`
is the serving side: it shows the client's address and certificate, not those of the member between.
Neither side looks into the bytes, so every call, stream and page works, and flow control is the
client's own.

A client stays with one serving member until that member is lost, or until this member serves
clients itself. Its connection is then closed at a quiet moment, and the client connects again
(`kvshim.cluster.membership.client_forwarding`).
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Protocol, cast

from raft.transport import ForwardedClient
from raft.transport.sockets import plain_host, set_keepalive, tcp_socket

Forward = Callable[[ForwardedClient], Awaitable[asyncio.Transport]]
"""Finds a member that serves this client. Raises `OSError` when there is none."""

SILENT_SECONDS_MAX = 10
"""After this time TCP gives up on a member that reads nothing or answers no probe."""

QUIET_SECONDS = 0.5
"""A connection that is idle for this long can be closed: no answer is on its way."""

QUIET_SECONDS_MAX = 10.0
"""How long to wait for a quiet moment."""


class ClientForwarder(Protocol):
    """Finds servers for the clients of this member."""

    def wanted(self) -> bool:
        """Whether another member has to serve them."""

    async def forward_client(self, client: ForwardedClient) -> asyncio.Transport:
        """Forward a client; see `Forward`."""


class ForwardingFront:
    """The open connections of clients that another member serves."""

    def __init__(self, forward_client: Forward) -> None:
        self._forward = forward_client
        self._open: set[_ClientConnection] = set()

    def __len__(self) -> int:
        return len(self._open)

    def protocol(self) -> asyncio.Protocol:
        """The protocol of a new connection."""
        return _ClientConnection(self)

    def close(self) -> None:
        """Close all connections."""
        for connection in list(self._open):
            connection.close()

    def reclaim_clients(self) -> None:
        """Close each connection when it is quiet: this member serves its clients itself."""
        for connection in list(self._open):
            connection.close_when_quiet()

    def admit(self, connection: _ClientConnection, transport: asyncio.Transport) -> ForwardedClient:
        """Register a connection and return who its client is."""
        self._open.add(connection)
        secured = transport.get_extra_info("ssl_object")
        certificate = b""
        if secured is not None:
            certificate = secured.getpeercert(binary_form=True) or b""
        address = transport.get_extra_info("peername")
        host, port = address[:2] if isinstance(address, tuple) else ("", 0)
        return ForwardedClient(plain_host(host), port, secured is not None, certificate)

    def forget(self, connection: _ClientConnection) -> None:
        """Remove a connection that has ended."""
        self._open.discard(connection)

    async def forward_client(self, client: ForwardedClient) -> asyncio.Transport:
        """Forward a client; see `Forward`."""
        return await self._forward(client)


class _ClientConnection(asyncio.Protocol):
    """A client's connection. Only one read is taken before its serving member is connected."""

    def __init__(self, front: ForwardingFront) -> None:
        self._front = front
        self._downstream: asyncio.Transport | None = None
        self._upstream: asyncio.Transport | None = None
        self._connecting: asyncio.Task[None] | None = None
        self._received_early = b""
        self.reads = 0
        """Number of reads, in both directions."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast("asyncio.Transport", transport)
        client = self._front.admit(self, transport)
        self._downstream = transport
        self._connecting = asyncio.create_task(self._connect(transport, client))

    def data_received(self, data: bytes) -> None:
        self.reads += 1
        if self._upstream is not None:
            self._upstream.write(data)
        elif self._downstream is not None:
            self._downstream.pause_reading()
            self._received_early += data

    def pause_writing(self) -> None:
        if self._upstream is not None:
            self._upstream.pause_reading()

    def resume_writing(self) -> None:
        if self._upstream is not None:
            self._upstream.resume_reading()

    def connection_lost(self, _error: Exception | None) -> None:
        self._front.forget(self)
        if self._connecting is not None:
            self._connecting.cancel()
        if self._upstream is not None:
            self._upstream.close()
        self._downstream = self._upstream = self._connecting = None

    def close(self) -> None:
        """Close the connection; the client connects again."""
        if self._downstream is not None:
            self._downstream.close()

    def close_when_quiet(self) -> None:
        """Close the connection when nothing passes, at the latest after `QUIET_SECONDS_MAX`."""
        loop = asyncio.get_running_loop()
        self._close_if_quiet(loop, -1, loop.time() + QUIET_SECONDS_MAX)

    def _close_if_quiet(self, loop: asyncio.AbstractEventLoop, before: int, until: float) -> None:
        if self.reads == before or loop.time() >= until:
            self.close()
        elif self._downstream is not None:
            loop.call_later(QUIET_SECONDS, self._close_if_quiet, loop, self.reads, until)

    async def _connect(self, downstream: asyncio.Transport, client: ForwardedClient) -> None:
        try:
            upstream = await self._front.forward_client(client)
        except OSError:
            downstream.abort()
            return
        _detect_dead_peer(upstream)
        upstream.set_protocol(_UpstreamConnection(self, downstream, upstream))
        self._upstream = upstream
        upstream.write(self._received_early)
        self._received_early = b""
        downstream.resume_reading()


class _UpstreamConnection(asyncio.Protocol):
    """The connection to the member that serves the client."""

    def __init__(
        self,
        connection: _ClientConnection,
        downstream: asyncio.Transport,
        upstream: asyncio.Transport,
    ) -> None:
        self._connection = connection
        self._downstream = downstream
        self._upstream = upstream

    def data_received(self, data: bytes) -> None:
        self._connection.reads += 1
        self._downstream.write(data)

    def pause_writing(self) -> None:
        self._downstream.pause_reading()

    def resume_writing(self) -> None:
        self._downstream.resume_reading()

    def connection_lost(self, _error: Exception | None) -> None:
        self._downstream.close()


def _detect_dead_peer(transport: asyncio.Transport) -> None:
    """Have TCP notice within seconds, not minutes, that a member has vanished without closing."""
    if (sock := tcp_socket(transport)) is not None:
        set_keepalive(sock, SILENT_SECONDS_MAX // 2, 1, unacknowledged_seconds=SILENT_SECONDS_MAX)


class _ClientTls:
    """The part of the client's TLS that the server asks about."""

    def __init__(self, certificate: bytes) -> None:
        self._certificate = certificate

    def getpeercert(self, binary_form: bool = False) -> bytes | None:  # noqa: FBT001, FBT002 - as ssl has it
        """The certificate in DER, the only form that the server asks for."""
        assert binary_form
        return self._certificate or None

    def get_unverified_chain(self) -> list[bytes]:
        """Nothing: the member that the client connected to has checked the rest of its chain."""
        return []

    def selected_alpn_protocol(self) -> str | None:
        """None: the first bytes decide the protocol, and nothing may be written before them."""
        return None


class ForwardedTransport(asyncio.Transport):
    """A client's connection over a transport between members, with the client's address and TLS."""

    def __init__(self, real: asyncio.Transport, client: ForwardedClient) -> None:
        super().__init__()
        self._real = real
        self._client = client

    def get_extra_info(self, name: str, default: object = None) -> object:
        """The client's address and TLS; the socket is the one between the members."""
        match name:
            case "peername":
                return (self._client.host, self._client.port)
            case "ssl_object":
                encrypted = self._client.encrypted
                return _ClientTls(self._client.certificate) if encrypted else default
            case "peercert" | "cipher" | "compression":
                return default
            case _:  # also "sslcontext", by which asyncio knows that TLS cannot be half closed
                return self._real.get_extra_info(name, default)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self._real.write(data)

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        self._real.writelines(list_of_data)

    def is_closing(self) -> bool:
        return self._real.is_closing()

    def close(self) -> None:
        self._real.close()

    def abort(self) -> None:
        self._real.abort()

    def is_reading(self) -> bool:
        return self._real.is_reading()

    def pause_reading(self) -> None:
        self._real.pause_reading()

    def resume_reading(self) -> None:
        self._real.resume_reading()

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._real.set_protocol(protocol)

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._real.get_protocol()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._real.set_write_buffer_limits(high=high, low=low)

    def get_write_buffer_size(self) -> int:
        return self._real.get_write_buffer_size()

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._real.get_write_buffer_limits()

    def can_write_eof(self) -> bool:
        return False
