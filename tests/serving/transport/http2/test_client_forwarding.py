"""Forwarded clients: the tests of a server, run through two members, and who may be forwarded."""

import asyncio
import random
from dataclasses import replace
from pathlib import Path
from typing import Any

import grpc
import pytest

from kvshim.config.url import Url
from kvshim.metrics.registry import Metrics
from kvshim.serving.transport.http2.server import Http2Server
from kvshim.serving.transport.options import ServerOptions
from kvshim.serving.transport.tcp_proxy import ForwardingFront
from raft.transport import ForwardedClient
from raft.types import MemberId
from tests.raft.transport.members import Ca, Host, ca, host, hosts, named_as_it_says
from tests.serving.transport import call_cases as calls
from tests.serving.transport import server_cases as server
from tests.serving.transport import serving as served_by
from tests.serving.transport import tls_cases as tls
from tests.serving.transport.serving import LogBook, serving, unary
from tests.serving.transport.tls_cases import authority
from tests.support.authority import Authority
from tests.support.messages import pattern, wording

ONE, TWO = MemberId(1), MemberId(2)

__all__ = ["authority", "ca"]

ELSEWHERE = {
    "test_a_compressed_message_is_refused",
    "test_flags_that_grpcio_cannot_obey_are_refused_by_name",
    "test_cipher_suites_that_come_after_grpc_was_loaded_are_refused",
    "test_only_allowed_hostnames_are_served",
}
"""Behaviour of grpcio alone, and refused names: those clients are refused when they connect."""

globals().update(
    {
        name: story
        for module in (calls, server, tls)
        for name, story in vars(module).items()
        if name.startswith("test_") and name not in ELSEWHERE
    }
)


class ServingMember:
    """A `ForwardedClientServer` on a server."""

    def __init__(self, server: Http2Server, reason: str | None = None) -> None:
        self.server = server
        self.reason = reason
        self.taken: list[ForwardedClient] = []

    def refusal(self) -> str | None:
        return self.reason

    def take(self, client: ForwardedClient, transport: asyncio.Transport) -> None:
        self.taken.append(client)
        self.server.serve(client, transport)


class ForwardingServers:
    """A server that clients connect to, one that serves them, and two members' transports."""

    directory: Path
    authority: Ca

    def __init__(self, methods: Any, options: Any, metrics: Any, log: Any, *args: Any) -> None:
        inner = replace(options, listen_urls=())
        self.serving = Http2Server(methods, inner, metrics, log, *args)
        self.front = Http2Server(methods, options, Metrics().calls, log, forwarder=self)
        self._members: list[Host] = []

    def wanted(self) -> bool:
        return True

    async def forward_client(self, client: ForwardedClient) -> asyncio.Transport:
        return await self._members[0].transport.forward_client(TWO, client)

    def bind(self) -> list[Url]:
        return self.front.bind()

    async def start(self) -> None:
        self._members = [
            await host(
                number,
                self.directory,
                tls=True,
                authorize=named_as_it_says,
                **self.authority.contexts(number),
            )
            for number in (1, 2)
        ]
        one, two = self._members
        one.transport.set_known({TWO: [two.url]})
        self.serving_member = ServingMember(self.serving)
        two.transport.serve_clients(self.serving_member)
        await self.serving.start()
        await self.front.start()

    async def stop(self, grace_seconds: float) -> None:
        await self.serving.stop(grace_seconds)
        await self.front.stop(grace_seconds)
        for member in self._members:
            await member.stop()


@pytest.fixture(autouse=True)
def _forwarded(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, ca: Ca) -> None:
    ForwardingServers.directory, ForwardingServers.authority = tmp_path, ca
    monkeypatch.setattr(served_by, "GrpcioServer", ForwardingServers)


async def between(tmp_path: Path, ca: Ca, *, with_tls: bool = True) -> tuple[Host, Host]:
    """Two members."""
    one, two = [
        await host(number, tmp_path, tls=True, authorize=named_as_it_says, **ca.contexts(number))
        if with_tls
        else await host(number, tmp_path)
        for number in (1, 2)
    ]
    one.transport.set_known({TWO: [two.url]})
    return one, two


CLIENT = ForwardedClient("192.0.2.7", 4711)


async def test_a_forwarded_clients_address_is_known_to_the_serving_member(
    tmp_path: Path, ca: Ca
) -> None:
    async with serving() as served:
        await served.unary(b"four")
        (call,) = served.handlers.calls
        (client,) = served.server.serving_member.taken  # type: ignore[attr-defined]
        assert call.peer == f"{client.host}:{client.port}"
        assert call.peer != served.urls[0].address


async def test_a_member_refuses_forwarded_clients_with_a_reason(tmp_path: Path, ca: Ca) -> None:
    async with hosts(*await between(tmp_path, ca)) as (one, two):
        with pytest.raises(OSError, match=pattern(wording("peer.forwarding_off"))):
            await one.transport.forward_client(TWO, CLIENT)
        server = Http2Server([], ServerOptions(()), Metrics().calls, LogBook())
        two.transport.serve_clients(ServingMember(server, "not now"))
        with pytest.raises(OSError, match="not now"):
            await one.transport.forward_client(TWO, CLIENT)
        with pytest.raises(OSError, match=pattern(wording("peer.unknown_member"))):
            await one.transport.forward_client(MemberId(3), CLIENT)


async def test_clients_are_not_forwarded_without_mutual_tls(tmp_path: Path, ca: Ca) -> None:
    """Without mutual TLS a stranger could claim to forward any client."""
    async with hosts(*await between(tmp_path, ca, with_tls=False)) as (one, two):
        server = Http2Server([], ServerOptions(()), Metrics().calls, LogBook())
        two.transport.serve_clients(ServingMember(server))
        with pytest.raises(OSError, match=pattern(wording("peer.forwarding_needs_tls"))):
            await one.transport.forward_client(TWO, CLIENT)


async def test_clients_with_a_refused_certificate_are_not_forwarded(authority: Authority) -> None:
    """The member that the client connects to applies its own flags, and so does the serving one."""
    options = tls.options_for(
        authority.issue("server"),
        trusted_ca_file=authority.ca_file,
        allowed_hostnames=("api.example.org",),
    )
    welcome = authority.issue("welcome", ["*.example.org"])
    other = authority.issue("other", ["api.example.com"])
    async with serving(options) as served:
        async with tls.secure_channel(served, authority, welcome) as channel:
            assert (await unary(channel, b"four", timeout=5)).count == 4
        async with tls.secure_channel(served, authority, other) as channel:
            assert (await tls.refused(channel)).code() == grpc.StatusCode.UNAVAILABLE
        served.server.front._servers[0]._policy = None  # type: ignore[attr-defined]
        async with tls.secure_channel(served, authority, other) as channel:
            assert (await tls.refused(channel)).code() == grpc.StatusCode.UNAUTHENTICATED


async def test_a_client_without_a_serving_member_is_disconnected(tmp_path: Path) -> None:
    async with serving() as served:
        await served.server._members[1].stop()
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await served.unary(b"x", timeout=5)
        assert caught.value.code() == grpc.StatusCode.UNAVAILABLE


async def test_early_bytes_of_a_forwarded_client_come_first() -> None:
    # Connections that are read at once
    found = asyncio.Event()

    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(1 << 16):
            writer.write(data)
        writer.close()

    far = await asyncio.start_server(echo, "127.0.0.1", 0)

    async def forward_client(_client: ForwardedClient) -> asyncio.Transport:
        await found.wait()
        where = far.sockets[0].getsockname()[:2]
        return (await asyncio.get_running_loop().create_connection(asyncio.Protocol, *where))[0]

    front = ForwardingFront(forward_client)

    def restless() -> asyncio.BaseProtocol:
        protocol = front.protocol()
        made = protocol.connection_made

        def connection_made(transport: asyncio.BaseTransport) -> None:
            made(transport)
            assert isinstance(transport, asyncio.Transport)
            transport.resume_reading()

        protocol.connection_made = connection_made  # type: ignore[method-assign]
        return protocol

    near = await asyncio.get_running_loop().create_server(restless, "127.0.0.1", 0)
    async with far, near, asyncio.timeout(10):
        reader, writer = await asyncio.open_connection(*near.sockets[0].getsockname()[:2])
        said = random.Random(1).randbytes(20_000_000)
        # When the client sends before a member serves it, and goes on
        writer.write(said[:1000])
        await asyncio.sleep(0.1)
        sending = asyncio.create_task(_send(writer, said[1000:]))
        await asyncio.sleep(0.1)
        assert not sending.done(), "what waits is bounded: the front stops reading"
        found.set()
        # Then all of it arrives, in order
        assert await reader.readexactly(len(said)) == said
        await sending
        writer.close()
        front.close()


async def _send(writer: asyncio.StreamWriter, data: bytes) -> None:
    writer.transport.set_write_buffer_limits(0)
    writer.write(data)
    await writer.drain()
