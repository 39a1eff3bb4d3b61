"""TLS handshakes are limited in rate, and silent ones count as connections."""

import asyncio
import contextlib
import errno
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from kvshim.config.url import Scheme, Url
from kvshim.metrics.registry import Metrics
from kvshim.serving.http.limits import HttpLimits
from kvshim.serving.http.routes import Router
from kvshim.serving.http.server import HttpServer
from kvshim.serving.transport.http2.limits import Http2Limits
from kvshim.serving.transport.http2.server import Http2Server
from kvshim.serving.transport.options import ServerOptions
from kvshim.serving.transport.tls import listener as tls_listener
from kvshim.serving.transport.tls.options import TlsOptions
from raft.transport.rate_limit import Rate, RateLimiter
from tests.serving.transport.serving import LogBook
from tests.support.authority import Authority
from tests.support.messages import wording
from tests.support.tls_clients import admitted, shake_hands
from tests.support.waiting import async_wait_until

pytestmark = [pytest.mark.long, pytest.mark.ci]

SECURE = Url(Scheme.HTTPS, "127.0.0.1", 0)
SLOW = Rate(burst=2, per_second=0.001)


@pytest.fixture
def tls(tmp_path: Path) -> TlsOptions:
    issued = Authority(tmp_path).issue("server")
    return TlsOptions(issued.cert_file, issued.key_file)


@asynccontextmanager
async def clients_port(
    tls: TlsOptions, limits: Http2Limits
) -> AsyncIterator[tuple[int, Http2Server]]:
    options = ServerOptions(listen_urls=(SECURE,), tls=tls)
    server = Http2Server([], options, Metrics().calls, LogBook(), limits)
    [url] = server.bind()
    await server.start()
    try:
        yield url.port, server
    finally:
        await server.stop(0)


@asynccontextmanager
async def metrics_port(tls: TlsOptions, limits: HttpLimits) -> AsyncIterator[tuple[int, None]]:
    server = HttpServer(Router({}, LogBook()), tls, LogBook(), limits)
    url = server.bind(SECURE)
    await server.start()
    try:
        yield url.port, None
    finally:
        await server.stop()


PORTS = [(clients_port, Http2Limits), (metrics_port, HttpLimits)]


@pytest.mark.parametrize(("serve", "limits"), PORTS)
async def test_tls_handshakes_of_clients_are_limited_in_rate(serve, limits, tls: TlsOptions):
    async with serve(tls, limits(handshakes=SLOW)) as (port, _):
        assert await admitted(port, SLOW.burst) == SLOW.burst


@pytest.mark.parametrize(("serve", "limits"), PORTS)
async def test_silent_clients_count_as_connections(serve, limits, tls: TlsOptions):
    async with serve(tls, limits(connections_max=3)) as (port, _):
        silent = [await asyncio.open_connection("127.0.0.1", port) for _ in range(3)]
        async with asyncio.timeout(5):
            with contextlib.suppress(ConnectionResetError):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                assert await reader.read() == b""
                writer.close()
        for _, writer in silent:
            writer.close()

        async def is_accepted() -> bool:
            await shake_hands(port)
            return True

        await async_wait_until(is_accepted, 5, ignoring=(ssl.SSLError, ConnectionError))


async def test_stopping_ends_handshakes_and_frees_the_port(tls: TlsOptions):
    async with clients_port(tls, Http2Limits()) as (port, server):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.sleep(0.05)
        async with asyncio.timeout(5):
            await server.stop(0)
            with contextlib.suppress(ConnectionResetError):
                assert await reader.read() == b""
            writer.close()
            with pytest.raises(ConnectionRefusedError):
                await asyncio.open_connection("127.0.0.1", port)


async def test_accepting_continues_after_a_lack_of_descriptors(
    tls: TlsOptions, monkeypatch: pytest.MonkeyPatch
):
    loop, reported = asyncio.get_running_loop(), []
    accept, failures = socket.socket.accept, [OSError(errno.EMFILE, "Too many open files")]

    def fail_once(sock):
        if failures:
            raise failures.pop()
        return accept(sock)

    monkeypatch.setattr(tls_listener, "ACCEPT_RETRY_SECONDS", 0.05)
    monkeypatch.setattr(socket.socket, "accept", fail_once)
    loop.set_exception_handler(lambda _, context: reported.append(context["message"]))
    async with clients_port(tls, Http2Limits()) as (port, _), asyncio.timeout(10):
        await shake_hands(port)
    assert reported == [wording("connection.accept_failed")]


@pytest.mark.virtual_time
async def test_rate_limiter_waits_for_tokens():
    limiter, loop = RateLimiter(Rate(burst=3, per_second=64)), asyncio.get_running_loop()
    for _ in range(3):
        await limiter.acquire()
    assert loop.time() == 0
    for _ in range(10):
        await limiter.acquire()
    assert loop.time() == 10 / 64
