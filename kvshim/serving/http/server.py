"""The HTTP/1.1 server of `--listen-metrics-urls`: http, https, unix and unixs. Event loop only.

`bind` opens the listening sockets and can fail, `start` begins to answer, `stop` closes everything.
"""

import socket
from collections.abc import Sequence
from functools import partial

from kvshim.base.errors import StartupError
from kvshim.cluster.operator.client_expiry import ClientExpiry
from kvshim.config.url import Url
from kvshim.limits import Limit, LimitHits
from kvshim.logs import LogEvent, Logger
from kvshim.serving.http.connections import HttpConnections
from kvshim.serving.http.limits import HttpLimits
from kvshim.serving.http.routes import Router
from kvshim.serving.http.site import Pages
from kvshim.serving.transport.connection_limit import (
    PROBE_SECONDS_MAX,
    ConnectionLimit,
    ProbeFilter,
)
from kvshim.serving.transport.listeners import listen, remove_socket
from kvshim.serving.transport.rejections import Rejections
from kvshim.serving.transport.tls.client_certs import ClientCertificatePolicy
from kvshim.serving.transport.tls.context import server_context
from kvshim.serving.transport.tls.listener import ClientListener, Service
from kvshim.serving.transport.tls.options import TlsOptions
from raft.transport.rate_limit import RateLimiter

ALPN = ("http/1.1",)


class HttpServer:
    """Serves one router on any number of addresses."""

    def __init__(
        self,
        router: Router,
        tls: TlsOptions | None,
        log: Logger,
        limits: HttpLimits | None = None,
        hits: LimitHits | None = None,
        *,
        expiry: ClientExpiry | None = None,
    ) -> None:
        self._expiry = expiry
        self._tls = tls
        self._log = log
        self._limits = limits or HttpLimits()
        self._policy = ClientCertificatePolicy.of(tls) if tls else None
        self._rejections = Rejections(log)
        pages = Pages(router, self._limits)
        hits = hits or LimitHits(log)
        self._connections = HttpConnections(pages, None, self._limits, log, hits)
        self._limit = ConnectionLimit(self._limits.connections_max, Limit.METRICS_CONNECTIONS, hits)
        self._bound: list[tuple[Url, socket.socket]] = []
        self._servers: list[ClientListener] = []
        self._handshake_limiter = RateLimiter(self._limits.handshakes)

    @property
    def connections(self) -> int:
        return len(self._connections)

    def bind(self, url: Url, among: Sequence[Url] = ()) -> Url:
        """Listen on one URL and return it with its real port; StartupError if that fails.

        `among` are all URLs that this process listens on, including `url`.
        """
        if url.tls and self._tls is None:
            raise StartupError(
                "client TLS key/cert (--cert-file, --key-file) must be provided for metrics "
                f"secure url {url}"
            )
        sock = listen(url, among=among)
        self._bound.append((url, sock))
        return url if url.is_unix else Url(url.scheme, url.host, sock.getsockname()[1])

    async def start(self) -> None:
        """Begin to answer on the bound addresses."""
        for url, sock in self._bound:
            self._servers.append(self._serve(url, sock))

    async def stop(self) -> None:
        """Close every socket and connection. Safe before `start`."""
        for server in self._servers:
            server.close()
        await self._connections.stop()
        for url, sock in self._bound:
            sock.close()
            remove_socket(url)

    def _serve(self, url: Url, sock: socket.socket) -> ClientListener:
        context = None
        if url.tls and self._tls is not None:
            context = server_context(self._tls, ALPN, self._warn, self._policy)
        return ClientListener(
            sock,
            Service(self._connections.protocol, context, self._limits.handshake_seconds_max),
            Service(partial(ProbeFilter, self._connections.take_over), context, PROBE_SECONDS_MAX),
            handshake_limiter=self._handshake_limiter,
            limit=self._limit,
            policy=self._policy,
            reject=self._rejections.log,
            expiry=self._expiry,
        )

    def _warn(self, message: str) -> None:
        self._log.warn(LogEvent.SETTING_ADVICE, advice=message)
