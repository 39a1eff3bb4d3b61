"""A port with an http and an https URL: silent, leaving and malformed clients delay no others."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from kvshim.config.url import Scheme, Url
from kvshim.metrics.registry import Metrics
from kvshim.serving.transport.http2.limits import Http2Limits
from kvshim.serving.transport.http2.server import Http2Server
from kvshim.serving.transport.http2.wire import PREFACE
from kvshim.serving.transport.options import ServerOptions
from kvshim.serving.transport.tls.options import TlsOptions
from tests.serving.transport.serving import LogBook
from tests.support.authority import Authority
from tests.support.tls_clients import shake_hands

BOTH = tuple(Url(scheme, "127.0.0.1", 0) for scheme in (Scheme.HTTP, Scheme.HTTPS))
EMPTY_SETTINGS = b"\x00\x00\x00\x04\x00\x00\x00\x00\x00"


@asynccontextmanager
async def shared(tmp_path: Path, limits: Http2Limits) -> AsyncIterator[int]:
    issued = Authority(tmp_path).issue("server")
    options = ServerOptions(listen_urls=BOTH, tls=TlsOptions(issued.cert_file, issued.key_file))
    server = Http2Server([], options, Metrics().calls, LogBook(), limits)
    plain, secured = server.bind()
    assert plain.port == secured.port
    await server.start()
    try:
        yield plain.port
    finally:
        await server.stop(0)


async def settings_of(port: int) -> bytes:
    """The type of the server's first frame to a plain HTTP/2 client."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(PREFACE + EMPTY_SETTINGS)
    async with asyncio.timeout(5):
        head = await reader.readexactly(9)
    writer.close()
    return head[3:4]


async def test_a_shared_port_serves_tls_and_plain_clients(tmp_path: Path) -> None:
    async with shared(tmp_path, Http2Limits()) as port:
        _, leaves = await asyncio.open_connection("127.0.0.1", port)
        leaves.close()
        silent = await asyncio.open_connection("127.0.0.1", port)
        assert await settings_of(port) == b"\x04"
        async with asyncio.timeout(5):
            await shake_hands(port)
        silent[1].close()


async def test_a_silent_client_of_a_shared_port_is_disconnected(tmp_path: Path) -> None:
    async with shared(tmp_path, Http2Limits(handshake_seconds_max=0.2)) as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        async with asyncio.timeout(5):
            assert await reader.read() == b""
        writer.close()


async def test_stopping_a_shared_port_does_not_wait_for_silent_clients(tmp_path: Path) -> None:
    async with shared(tmp_path, Http2Limits(handshake_seconds_max=3600)) as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.sleep(0.1)
    async with asyncio.timeout(5):
        with contextlib.suppress(ConnectionResetError):
            assert await reader.read() == b""
    writer.close()
