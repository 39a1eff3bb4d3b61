"""The open HTTP/1.1 connections, each served in a task of its own. Event loop only."""

import asyncio

from kvshim.limits import LimitHits
from kvshim.logs import Logger
from kvshim.serving.http.connection import HttpConnection
from kvshim.serving.http.limits import CLIENT_PORT, HttpLimits
from kvshim.serving.transport.http_exchange import Application, Exchange
from kvshim.serving.transport.inflight import InFlight
from kvshim.serving.transport.rejections import Rejections, host_of
from kvshim.serving.transport.tls.client_certs import (
    CertificateRefused,
    ClientCertificatePolicy,
    peer_certificate,
)
from raft.aio.tracebacks import drop_tracebacks
from raft.transport.sockets import set_keepalive, tcp_socket

CLOSE_SECONDS_MAX = 1.0


class HttpConnections:
    """Serves any number of connections by one application."""

    def __init__(
        self,
        application: Application,
        policy: ClientCertificatePolicy | None,
        limits: HttpLimits,
        log: Logger,
        hits: LimitHits,
    ) -> None:
        self._hits = hits
        self._application = application
        self._policy = policy
        self._limits = limits
        self._rejections = Rejections(log)
        self._tasks: set[asyncio.Task[None]] = set()

    def __len__(self) -> int:
        return len(self._tasks)

    def protocol(self) -> asyncio.StreamReaderProtocol:
        """The protocol of one connection, which asyncio serves by `serve`."""
        loop = asyncio.get_running_loop()
        reader = asyncio.StreamReader(loop=loop)
        return asyncio.StreamReaderProtocol(reader, self.serve, loop=loop)

    def take_over(self, transport: asyncio.Transport, data: bytes) -> None:
        """Serve an open connection, whose first bytes are `data`."""
        protocol = self.protocol()
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        if data:
            protocol.data_received(data)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection to its end, in the task that asyncio made for it."""
        task = asyncio.current_task()
        assert task is not None, "asyncio runs this callback in a task"
        try:
            self._tasks.add(task)
            self._admit(writer)
            await HttpConnection(
                reader, writer, self._application, self._limits, self._hits
            ).serve()
        except CertificateRefused as error:
            self._reject(writer, str(error))
        except (asyncio.CancelledError, ConnectionError) as error:
            # `disconnect_clients` cancelled this task, or TLS failed before the task began.
            drop_tracebacks(error)
        finally:
            self._tasks.discard(task)
            await _close(writer)

    def disconnect_clients(self) -> None:
        """Close the open connections."""
        for task in self._tasks:
            task.cancel()

    async def stop(self) -> None:
        """Close all connections and wait for their tasks.

        A task that is cancelled twice at once, by `InFlight` and here, notices only one of them.
        """
        while self._tasks:
            self.disconnect_clients()
            await asyncio.wait(set(self._tasks), timeout=CLOSE_SECONDS_MAX)

    def _reject(self, writer: asyncio.StreamWriter, reason: str) -> None:
        self._rejections.log(host_of(writer.get_extra_info("peername")), reason)

    def _admit(self, writer: asyncio.StreamWriter) -> None:
        if self._policy is None:
            return
        connection = writer.get_extra_info("ssl_object")
        if connection is not None:
            self._policy.admit(peer_certificate(connection))


class ClientFront:
    """Plain HTTP on the client port: HTTP/2 comes as exchanges, HTTP/1.1 as connections."""

    def __init__(
        self,
        application: Application,
        inflight: InFlight,
        policy: ClientCertificatePolicy | None,
        log: Logger,
        hits: LimitHits,
    ) -> None:
        self._application = application
        self._inflight = inflight
        self._connections = HttpConnections(application, policy, CLIENT_PORT, log, hits)

    async def answer(self, exchange: Exchange) -> None:
        """Answer a request of HTTP/2."""
        await self._application.answer(exchange)

    def take_over(self, transport: asyncio.Transport, data: bytes) -> None:
        """Serve an open connection, whose first bytes are `data`."""
        _set_socket_options(transport)
        self._connections.take_over(transport, data)

    def disconnect_clients(self) -> None:
        """Close the open connections."""
        self._connections.disconnect_clients()

    async def stop(self, grace_seconds: float) -> None:
        """Let calls finish within the grace period, then close all connections."""
        await self._inflight.drain(grace_seconds)
        # Cancelled streams send their last line in the next iterations of the loop.
        await asyncio.sleep(0)
        await self._connections.stop()


KEEPALIVE_SECONDS = 15
"""TCP probes a client after this much idle time: a watch may be silent for hours."""


def _set_socket_options(transport: asyncio.Transport) -> None:
    if (sock := tcp_socket(transport)) is not None:
        set_keepalive(sock, KEEPALIVE_SECONDS, KEEPALIVE_SECONDS)


async def _close(writer: asyncio.StreamWriter) -> None:
    """Close after the output is written; a client that does not read it loses it."""
    writer.transport.close()
    try:
        async with asyncio.timeout(CLOSE_SECONDS_MAX):
            await writer.wait_closed()
    except TimeoutError, asyncio.CancelledError:
        writer.transport.abort()
    except OSError as error:
        drop_tracebacks(error)
