"""Accepts clients within the limit of connections, and TLS at a limited rate. Event loop only.

A handshake occupies the event loop for about a millisecond: a thousand clients that reconnect at
once would delay all others for a second. Excess clients wait in the kernel's queue. A client that
connects and stays silent counts as a connection from the start.

A client with a verified but refused certificate is disconnected after the handshake, as by etcd. It
retries until its certificate is replaced or it gives up.
"""

import asyncio
import itertools
import socket
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import cast

from kvshim.cluster.operator.client_expiry import ClientExpiry
from kvshim.serving.transport.connection_limit import ConnectionLimit
from kvshim.serving.transport.rejections import handshake_reason, host_of
from kvshim.serving.transport.tls.client_certs import ClientCertificatePolicy, certificate_refusal
from kvshim.serving.transport.tls.presented_certs import report_handshake
from raft.aio.connecting import start_protocol
from raft.aio.tracebacks import drop_tracebacks
from raft.transport.rate_limit import RateLimiter
from raft.transport.sockets import accept

ACCEPT_RETRY_SECONDS = 1.0
"""After a failure of `accept`, caused by a lack of descriptors or memory."""

ACCEPTS_AT_ONCE = 64
"""In one iteration of the event loop."""

ProtocolFactory = Callable[[], asyncio.BaseProtocol]
Reject = Callable[[str, str], None]
"""Called with the address of a refused client, and the reason."""


@dataclass(frozen=True, slots=True)
class Service:
    """How an accepted connection is served. Without a context there is no TLS."""

    protocol: ProtocolFactory
    context: ssl.SSLContext | None
    handshake_seconds_max: float
    is_proxied: Callable[[], bool] = lambda: False
    """Whether a new connection is forwarded to another member, which takes a second socket."""


class ClientListener:
    """Accepts until it is closed; connections that were handed over stay open."""

    def __init__(
        self,
        sock: socket.socket,
        clients: Service,
        probes: Service | None,
        *,
        handshake_limiter: RateLimiter,
        limit: ConnectionLimit,
        policy: ClientCertificatePolicy | None,
        reject: Reject,
        expiry: ClientExpiry | None,
    ) -> None:
        """Connections above the limit are served as `probes`, or closed if that is None."""
        self._sock = sock
        self._clients = clients
        self._probes = probes
        self._handshake_limiter = handshake_limiter
        self._limit = limit
        self._policy = policy
        self._reject = reject
        self._expiry = expiry
        self._handshakes: set[asyncio.Task[None]] = set()
        self._loop = asyncio.get_running_loop()
        self._accepting = self._loop.create_task(self._accept())
        self._accepting.add_done_callback(lambda _: sock.close())

    def close(self) -> None:
        """Accept no more connections, and end the handshakes that are under way."""
        self._accepting.cancel()
        for task in self._handshakes:
            task.cancel()

    async def _accept(self) -> None:
        clients = self._clients
        for count in itertools.count(1):
            if clients.context is not None:
                await self._handshake_limiter.acquire()
            connection, peer = await accept(self._sock, ACCEPT_RETRY_SECONDS)
            address = host_of(peer)
            has_space = self._limit.has_space(address)
            if has_space:
                connection = self._limit.add(connection, is_proxied=clients.is_proxied())
                self._begin(connection, address, clients)
            elif self._probes is not None:
                self._begin(self._limit.reserve(connection), address, self._probes)
            else:
                connection.close()
            if not has_space or count % ACCEPTS_AT_ONCE == 0:
                # Refused clients have to be closed before more of them take the reserved slots.
                await asyncio.sleep(0)

    def _begin(self, connection: socket.socket, address: str, service: Service) -> None:
        task = self._loop.create_task(self._shake_hands(connection, address, service))
        self._handshakes.add(task)
        task.add_done_callback(self._handshakes.discard)

    async def _shake_hands(self, connection: socket.socket, address: str, service: Service) -> None:
        """Do the handshake and start the connection's protocol, or close it.

        A client that disconnects or stays silent is not logged: probes of the port do that.
        """
        protocol, context = service.protocol, service.context
        if context is not None and (self._policy or context.verify_mode != ssl.CERT_NONE):
            protocol = partial(_CertificateCheck, self, connection, address, service)
        try:
            async with asyncio.timeout(service.handshake_seconds_max):
                await start_protocol(protocol, connection, context)
        except OSError as error:
            drop_tracebacks(error)
            if isinstance(error, ssl.SSLError) and (reason := handshake_reason(error)):
                self._reject(address, reason)

    def handshake_done(
        self,
        transport: asyncio.Transport,
        connection: socket.socket,
        address: str,
        service: Service,
    ) -> None:
        """Continue after a handshake if the client's certificate is allowed."""
        tls = transport.get_extra_info("ssl_object")
        if refusal := certificate_refusal(self._policy, tls):
            self._reject(address, refusal)
            # Some clients mistake a regular close for a server that is still starting.
            transport.abort()
            return
        if self._expiry is not None:
            report_handshake(self._expiry, tls, address, connection)
        protocol = service.protocol()
        transport.set_protocol(protocol)
        protocol.connection_made(transport)


class _CertificateCheck(asyncio.Protocol):
    """The protocol until the client's certificate is checked."""

    def __init__(
        self, listener: ClientListener, connection: socket.socket, address: str, service: Service
    ) -> None:
        self._service = service
        self._listener = listener
        self._connection = connection
        self._address = address

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast("asyncio.Transport", transport)
        self._listener.handshake_done(transport, self._connection, self._address, self._service)
