"""The HTTP/2 server: serves a table of `kvshim.base.rpc` methods on the client URLs.

`bind` opens the listening sockets and can fail, `start` begins to answer, `stop` drains. Event loop
only.
"""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Sequence
from functools import partial
from typing import Final

from kvshim.base.errors import StartupError
from kvshim.base.rpc import Bidi, Method, service_of
from kvshim.cluster.operator.client_expiry import ClientExpiry
from kvshim.config.url import Url
from kvshim.limits import Limit, LimitHits
from kvshim.logs import LogEvent, Logger
from kvshim.metrics.calls import CallMetrics
from kvshim.serving.transport.connection_limit import (
    PROBE_ALPN,
    PROBE_SECONDS_MAX,
    ConnectionLimit,
    ProbeFilter,
)
from kvshim.serving.transport.http2.connection import ConnectionOptions
from kvshim.serving.transport.http2.http_runner import HttpRunner
from kvshim.serving.transport.http2.limits import Http2Limits
from kvshim.serving.transport.http2.protocol import ServerShared, new_protocol
from kvshim.serving.transport.http2.runner import RunnerOptions, runner_of
from kvshim.serving.transport.http2.server_budget import ServerBudget
from kvshim.serving.transport.http_exchange import HttpFront
from kvshim.serving.transport.listeners import listen, remove_socket
from kvshim.serving.transport.options import ServerOptions
from kvshim.serving.transport.protocol_detect import ProtocolDetector
from kvshim.serving.transport.rejections import Rejections
from kvshim.serving.transport.shared_port import SharedListener, without_duplicates
from kvshim.serving.transport.tcp_proxy import ClientForwarder, ForwardedTransport, ForwardingFront
from kvshim.serving.transport.tls.client_certs import ClientCertificatePolicy
from kvshim.serving.transport.tls.context import server_context
from kvshim.serving.transport.tls.listener import ClientListener, Service
from raft.transport import ForwardedClient
from raft.transport.rate_limit import RateLimiter

ALPN: Final = ("h2",)
ALPN_OF_ALL: Final = ("h2", "http/1.1")

DRAIN_SECONDS_MAX: Final = 0.5
"""For clients to read that they have to use another server."""

CANCEL_SECONDS_MAX: Final = 1.0
"""After the grace period, for cancelled calls to send their status."""

CLOSE_SECONDS_MAX: Final = 1.0
"""For clients to read the last output; then their connections are aborted."""


class Http2Server:
    """A gRPC server on any number of addresses."""

    def __init__(
        self,
        methods: Sequence[Method],
        options: ServerOptions,
        metrics: CallMetrics,
        log: Logger,
        limits: Http2Limits | None = None,
        *,
        http: HttpFront | None = None,
        forwarder: ClientForwarder | None = None,
        connections: ConnectionLimit | None = None,
        expiry: ClientExpiry | None = None,
    ) -> None:
        """`http` answers requests that are not gRPC calls, and serves HTTP/1.1 as well.

        While `forwarder` is wanted, another member serves new connections. `connections` is a
        limit that several servers share; hits of all limits are recorded with its own.
        """
        self._options = options
        self._http = http
        self._expiry = expiry
        self._limits = limits or Http2Limits()
        self._log = log
        self._rejections = Rejections(log)
        if connections is None:
            maximum = self._limits.connections_max
            connections = ConnectionLimit(maximum, Limit.CONNECTIONS, LimitHits(log))
        self._connections = connections
        hits = connections.hits
        loop = asyncio.get_running_loop()
        self._running = RunnerOptions(loop, options.message_bytes_max, self._log_failure, hits)
        self._serving = ServerShared(
            loop=loop,
            runners={method.path: runner_of(method, metrics, self._running) for method in methods},
            services=frozenset(service_of(method) for method in methods),
            options=ConnectionOptions(
                message_bytes_max=options.message_bytes_max,
                streams_max=options.concurrent_streams_max,
                between_pings_seconds=options.keepalive_min_time_seconds,
                bidi_paths=frozenset(m.path for m in methods if isinstance(m, Bidi)),
                limits=self._limits,
                serves_http=http is not None,
            ),
            policy=ClientCertificatePolicy.of(options.tls) if options.tls else None,
            keepalive_interval_seconds=options.keepalive_interval_seconds,
            keepalive_timeout_seconds=options.keepalive_timeout_seconds,
            reject=self._reject,
            budget=ServerBudget(self._limits),
            hits=hits,
            http_runner=HttpRunner(http, self._running) if http is not None else None,
        )
        self._forwarder = forwarder
        self._forwarding: ForwardingFront | None = None
        if forwarder is not None:
            self._forwarding = ForwardingFront(forwarder.forward_client)
        self._detecting: set[ProtocolDetector] = set()
        self._bound: list[tuple[Url, socket.socket]] = []
        self._servers: list[ClientListener] = []
        self._handshake_limiter = RateLimiter(self._limits.handshakes)

    def bind(self) -> list[Url]:
        """Listen on every URL and return them with real ports. Raises StartupError if one is taken.

        Clients can connect from here on; they are answered after `start`.
        """
        ports = {
            url.address: self._bind(url).port
            for url in without_duplicates(self._options.listen_urls)
        }
        return [Url(url.scheme, url.host, ports[url.address]) for url in self._options.listen_urls]

    async def start(self) -> None:
        """Begin to answer on the bound addresses."""
        for url, sock in self._bound:
            self._servers.append(self._listen(url, sock))

    async def stop(self, grace_seconds: float) -> None:
        """Send clients elsewhere, let unary calls finish within the grace period, end others."""
        for server in self._servers:
            server.close()
        for detecting in list(self._detecting):
            detecting.abort()
        if self._forwarding is not None:
            self._forwarding.close()
        draining = self._drain(grace_seconds)
        if self._http is not None:
            await asyncio.gather(draining, self._http.stop(grace_seconds))
        else:
            await draining
        if self._running.tasks:
            await asyncio.wait(self._running.tasks, timeout=CANCEL_SECONDS_MAX)
        await self._close_connections()
        for url, sock in self._bound:
            sock.close()
            remove_socket(url)

    def serve(self, client: ForwardedClient, transport: asyncio.Transport) -> None:
        """Serve a client that another member forwards. It is silent until its first bytes come."""
        protocol: asyncio.Protocol
        forwarded = ForwardedTransport(transport, client)
        if self._connections.has_space(client.host):
            self._connections.add_forwarded(forwarded)
            protocol = self._detector()
        elif self._http is not None:
            protocol = ProbeFilter(self._to_http1)
        else:
            transport.abort()
            return
        transport.set_protocol(protocol)
        protocol.connection_made(forwarded)

    def disconnect_clients(self) -> None:
        """Close all connections, so that clients reconnect and reach another member."""
        for protocol in list(self._serving.protocols):
            protocol.refuse()
            protocol.close()
        if self._http is not None:
            self._http.disconnect_clients()

    def reclaim_clients(self) -> None:
        """Close the connections that other members serve, so that clients return to this one."""
        if self._forwarding is not None:
            self._forwarding.reclaim_clients()

    async def _drain(self, grace_seconds: float) -> None:
        """Drain all connections. No call is lost: those that are already under way are served."""
        drained = [protocol.drain() for protocol in self._serving.protocols]
        if drained:
            await asyncio.wait(drained, timeout=min(grace_seconds, DRAIN_SECONDS_MAX))
        for protocol in self._serving.protocols:
            protocol.refuse()
        await self._running.inflight.drain(grace_seconds)

    async def _close_connections(self) -> None:
        serving = self._serving
        for protocol in list(serving.protocols):
            protocol.close_when_sent()
        if serving.protocols:
            serving.none_left.clear()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(serving.none_left.wait(), CLOSE_SECONDS_MAX)
        for protocol in list(serving.protocols):
            protocol.abort()

    def _bind(self, url: Url) -> Url:
        if url.tls and self._options.tls is None:
            raise StartupError(
                f"TLS key/cert (--cert-file, --key-file) must be provided for client url {url} "
                "with HTTPS scheme"
            )
        options = self._options
        among = without_duplicates(options.listen_urls)
        sock = listen(url, among=among, reuse_port=options.reuse_port)
        self._bound.append((url, sock))
        return Url(url.scheme, url.host, 0 if url.is_unix else sock.getsockname()[1])

    def _listen(self, url: Url, sock: socket.socket) -> ClientListener:
        tls = self._options.tls if url.tls else None

        def context(alpn: Sequence[str]) -> ssl.SSLContext | None:
            policy = self._serving.policy
            return None if tls is None else server_context(tls, alpn, self._warn, policy)

        clients = Service(
            self._new_protocol,
            context(ALPN_OF_ALL if self._http else ALPN),
            self._limits.handshake_seconds_max,
            self._forwards,
        )
        probes = None
        if self._http is not None:
            probe = partial(ProbeFilter, self._to_http1)
            probes = Service(probe, context(PROBE_ALPN), PROBE_SECONDS_MAX)
        is_shared = url.tls and any(other.address == url.address for other in self._plain_urls())
        listener = SharedListener if is_shared else ClientListener
        return listener(
            sock,
            clients,
            probes,
            handshake_limiter=self._handshake_limiter,
            limit=self._connections,
            policy=self._serving.policy,
            reject=self._rejections.log,
            expiry=self._expiry,
        )

    def _plain_urls(self) -> list[Url]:
        return [url for url in self._options.listen_urls if not url.tls]

    def _forwards(self) -> bool:
        return self._forwarder is not None and self._forwarder.wanted()

    def _new_protocol(self) -> asyncio.Protocol:
        if self._forwarding is not None and self._forwards():
            return self._forwarding.protocol()
        return new_protocol(self._serving) if self._http is None else self._detector()

    def _detector(self) -> ProtocolDetector:
        return ProtocolDetector(
            self._to_http2,
            self._to_http1 if self._http is not None else self._to_http2,
            self._detecting,
            self._limits.preface_seconds_max,
        )

    def _to_http2(self, transport: asyncio.Transport, data: bytes) -> None:
        protocol = new_protocol(self._serving)
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        if data:
            protocol.data_received(data)

    def _to_http1(self, transport: asyncio.Transport, data: bytes) -> None:
        assert self._http is not None
        self._http.take_over(transport, data)

    def _reject(self, reason: str) -> None:
        self._log.debug(LogEvent.CONNECTION_REJECTED, reason=reason)

    def _warn(self, message: str) -> None:
        self._log.warn(LogEvent.SETTING_ADVICE, advice=message)

    def _log_failure(self, path: str, error: BaseException) -> None:
        self._log.error(LogEvent.HANDLER_FAILED, method=path, exc_info=error)
