"""The node's listeners: for clients, for monitoring and for the operator."""

import asyncio
import os
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Protocol, assert_never

from kvshim.base.component import first_of
from kvshim.base.rpc import Method
from kvshim.base.version import ETCD_VERSION, etcd_cluster_version
from kvshim.cluster.membership.client_forwarding import ForwardedClients, Forwarding
from kvshim.config.model import LogFormat, TransportKind
from kvshim.config.url import Url
from kvshim.limits import Limit
from kvshim.logs import LogEvent
from kvshim.node.client_api import ClientApi
from kvshim.node.components import Components
from kvshim.node.debug_vars import debug_vars
from kvshim.node.health import NodeHealth
from kvshim.node.open_files import client_limits
from kvshim.node.withdrawal import enforce_withdrawal
from kvshim.serving.gateway.gateway import Gateway
from kvshim.serving.http.connections import ClientFront
from kvshim.serving.http.health import HealthPages
from kvshim.serving.http.pages import Versions, debug_routes, metrics_routes, version_routes
from kvshim.serving.http.routes import Router, Routes
from kvshim.serving.http.server import HttpServer
from kvshim.serving.http.site import Pages, Site
from kvshim.serving.transport.connection_limit import ConnectionLimit
from kvshim.serving.transport.http2.server import Http2Server
from kvshim.serving.transport.inflight import InFlight
from kvshim.serving.transport.options import ServerOptions
from kvshim.serving.transport.tls.client_certs import ClientCertificatePolicy
from kvshim.serving.transport.tls.clients import resolve_client_tls

SECURE_IN_ETCD = "serving client traffic securely"
INSECURE_IN_ETCD = "serving client traffic insecurely; this is strongly discouraged!"
"""The texts of etcd's log lines, which scripts wait for."""


class Listeners:
    """Binds all addresses first, so that an address in use is detected before anything runs; then
    serves."""

    def __init__(self, parts: Components) -> None:
        self._parts = parts
        context, config = parts.context, parts.context.config
        urls = (
            *config.listen_client_urls,
            *config.listen_client_http_urls,
            *config.listen_metrics_urls,
        )
        tls = None
        if any(url.tls for url in urls):
            tls = resolve_client_tls(
                config.client_tls, context.data_dir, urls, context.logger, context.served
            )
        pages = _pages(parts)
        # As in etcd, only the client port shows the command line, and no port for metrics does.
        debug = debug_routes(partial(debug_vars, parts.own_log.debug_status))
        of_clients = Router({**pages, **debug, **parts.second_cluster.routes()}, context.logger)
        self._forwarding = Forwarding(
            parts.membership.dataless, parts.peers.transport, parts.peers.calls
        )
        options = ServerOptions.of(config, tls)
        self._api = api = ClientApi(parts)
        self._health = api.health
        self._transports = _transports(parts, api, options, of_clients, self._forwarding)
        self._http = HttpServer(
            Router(pages, context.logger),
            tls,
            context.logger,
            hits=context.limit_hits,
            expiry=parts.client_expiry,
        )
        self._admin = parts.admin_socket()
        self._started = False

    def bind(self) -> None:
        """Bind every address. Raises `StartupError`."""
        self._addresses = [url for each in self._transports for url in each.bind()]
        urls = self._parts.context.config.listen_metrics_urls
        self._metrics_addresses = [self._http.bind(url, urls) for url in urls]

    async def start(self) -> None:
        """Start serving."""
        for transport in self._transports:
            await transport.start()
        await self._http.start()
        await self._admin.start()
        self._started = True
        is_for_people = self._parts.context.config.log.format is LogFormat.CONSOLE
        for address in self._addresses:
            etcd = SECURE_IN_ETCD if address.tls else INSECURE_IN_ETCD
            if is_for_people and address.is_local:
                etcd = etcd.partition(";")[0]
            self._parts.context.logger.info(LogEvent.LISTENING, etcd=etcd, address=address)
        for url in self._metrics_addresses:
            self._parts.context.logger.info(LogEvent.METRICS_LISTENING, address=str(url))

    async def run(self) -> None:
        """Supervise the clients' connections, until cancelled."""
        await first_of(self._forwarding.run(), enforce_withdrawal(self._parts, self._turn_away))

    def _turn_away(self) -> None:
        self._api.check_again()
        for transport in self._transports:
            if isinstance(transport, Http2Server):  # grpcio cannot close a connection
                transport.disconnect_clients()

    async def reopen_admin_socket(self) -> None:
        """Listen in the directory that has the data directory's path now. It must be locked."""
        await self._admin.stop()
        if os.access(self._parts.context.data_dir, os.W_OK):
            await self._admin.start()
        else:  # the unit's sandbox
            await self._admin.start_read_only()

    def leave(self) -> None:
        """Tell clients that watch the health service that this node is stopping."""
        self._health.shutdown()

    async def stop(self, grace_seconds: float) -> None:
        """Let calls finish within the grace period, then cancel them."""
        grace_seconds = grace_seconds if self._started else 0.0
        try:
            await self._admin.stop()
        finally:
            await asyncio.gather(*(each.stop(grace_seconds) for each in self._transports))
            await self._http.stop()


class ClientTransport(Protocol):
    """A server for clients, by kvshim or by grpcio."""

    def bind(self) -> list[Url]: ...
    async def start(self) -> None: ...
    async def stop(self, grace_seconds: float) -> None: ...


def _transports(
    parts: Components,
    api: ClientApi,
    options: ServerOptions,
    router: Router,
    forwarder: Forwarding,
) -> list[ClientTransport]:
    """The servers for clients: one, or a second one if HTTP has its own addresses."""
    methods, config = api.methods(), parts.context.config
    front = _front(parts, methods, options, router)
    for_http = replace(options, listen_urls=config.listen_client_http_urls)
    limit = client_limits(config).connections_max
    hits, store = parts.context.limit_hits, parts.integrity.corruption_handler
    connections = ConnectionLimit(limit, Limit.CONNECTIONS, hits, lambda: store.is_withdrawn)
    transports: list[ClientTransport] = []
    match config.transport:
        case TransportKind.HTTP2:
            splits = bool(for_http.listen_urls)
            shared_front = None if splits else front
            transports.append(
                _http2(parts, methods, options, shared_front, forwarder, connections=connections)
            )
        case TransportKind.GRPCIO:
            # Loading grpc takes 20 MiB, so only nodes that use it do so.
            from kvshim.serving.transport.grpcio_server import GrpcioServer

            transports.append(
                GrpcioServer(
                    methods, options, parts.metrics.calls, parts.context.logger, parts.client_expiry
                )
            )
        case other:
            assert_never(other)
    if for_http.listen_urls:
        transports.append(
            _http2(parts, methods, for_http, front, forwarder, connections=connections)
        )
    return transports


def _http2(
    parts: Components,
    methods: Sequence[Method],
    options: ServerOptions,
    front: ClientFront | None,
    forwarder: Forwarding,
    *,
    connections: ConnectionLimit,
) -> Http2Server:
    """An HTTP/2 server. With `front` it serves all protocols, also to clients of other members."""
    dataless, peers = parts.membership.dataless, parts.peers.transport
    server = Http2Server(
        methods,
        options,
        parts.metrics.calls,
        parts.context.logger,
        client_limits(parts.context.config),
        http=front,
        forwarder=forwarder,
        connections=connections,
        expiry=parts.client_expiry,
    )
    dataless.on_forwarding.append(server.disconnect_clients)
    dataless.on_serving.append(server.reclaim_clients)
    if front is not None:
        leadership, store = parts.context.leadership, parts.integrity.corruption_handler
        clients = ForwardedClients(dataless, leadership, server, lambda: store.is_withdrawn)
        peers.serve_clients(clients)
    return server


def _front(
    parts: Components, methods: Sequence[Method], options: ServerOptions, router: Router
) -> ClientFront:
    """Plain HTTP on the client port: pages and the gateway."""
    config, inflight, gateway = parts.context.config, InFlight(), None
    if config.enable_grpc_gateway:
        gateway = Gateway(
            methods,
            parts.metrics.calls,
            options.message_bytes_max,
            inflight,
            parts.context.logger,
            hits=parts.context.limit_hits,
            buffer_bytes_max=config.max_buffer_bytes,
            txn_ops_max=config.max_txn_ops,
        )
    by_name, auth = config.client_tls.client_cert_auth, parts.auth.registry
    site = Site(
        Pages(router),
        gateway,
        config.cors,
        config.host_whitelist,
        lambda: by_name and auth.state.enabled,
    )
    policy = ClientCertificatePolicy.of(options.tls) if options.tls else None
    return ClientFront(site, inflight, policy, parts.context.logger, parts.context.limit_hits)


def _pages(parts: Components) -> Routes:
    health = HealthPages(NodeHealth(parts), parts.metrics.health, parts.context.logger)
    cluster = parts.context.version

    def versions() -> Versions:
        served = etcd_cluster_version(cluster.current)
        return Versions(ETCD_VERSION, served, served)

    return {
        **health.routes(),
        **version_routes(versions),
        **metrics_routes(parts.metrics),
    }
