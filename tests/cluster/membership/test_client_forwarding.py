"""Forwarded clients leave a member that hangs, and return once their own member serves."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

import pytest

from kvshim.cluster.membership import client_forwarding
from kvshim.cluster.membership.client_forwarding import Forwarding
from kvshim.cluster.membership.member_calls import MemberCalls
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.serving.transport import tcp_proxy
from kvshim.serving.transport.tcp_proxy import ForwardingFront
from raft.transport import ForwardedClient

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Others:
    """Two members that answer each line with their number. One that hangs answers no call."""

    def __init__(self) -> None:
        self.hung: set[int] = set()
        self.ports: dict[int, int] = {}

    def servers(self) -> list[Member]:
        return [Member(id=number) for number in (1, 2)]

    async def forward_client(self, member: int, _client: ForwardedClient) -> asyncio.Transport:
        loop = asyncio.get_running_loop()
        made = await loop.create_connection(asyncio.Protocol, "127.0.0.1", self.ports[member])
        return made[0]

    async def call(self, member: int, _method: str, _payload: bytes, _seconds: float) -> bytes:
        if member in self.hung:
            raise TimeoutError
        return b""


@asynccontextmanager
async def carrying(others: Others) -> AsyncIterator[tuple[ForwardingFront, Callable[[], Any]]]:
    """A forwarding front before the two, and a function that connects to it."""

    def names(number: int) -> Callable[..., Any]:
        async def name(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            while await reader.readline():
                writer.write(b"%d\n" % number)
            writer.close()

        return name

    calls = MemberCalls(others, 3, lambda: 0)  # type: ignore[arg-type]
    found = Forwarding(others, others, calls)  # type: ignore[arg-type]
    front = ForwardingFront(found.forward_client)
    servers = [await asyncio.start_server(names(number), "127.0.0.1", 0) for number in (1, 2)]
    others.ports = {n + 1: s.sockets[0].getsockname()[1] for n, s in enumerate(servers)}
    near = await asyncio.get_running_loop().create_server(front.protocol, "127.0.0.1", 0)
    running = asyncio.create_task(found.run())
    try:
        async with asyncio.timeout(10):
            yield front, lambda: asyncio.open_connection(*near.sockets[0].getsockname()[:2])
    finally:
        running.cancel()
        front.close()
        for server in (*servers, near):
            server.close()


async def served_by(streams: Streams) -> bytes:
    reader, writer = streams
    writer.write(b"who?\n")
    return await reader.readline()


async def test_forwarded_clients_leave_a_member_that_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_forwarding, "CHECK_SECONDS", 0.05)
    others = Others()
    async with carrying(others) as (_, connect):
        client = await connect()
        assert await served_by(client) == b"1\n"
        await asyncio.sleep(0.2)
        assert await served_by(client) == b"1\n", "a member that answers keeps its clients"
        others.hung.add(1)
        assert await client[0].read() == b""
        client[1].close()
        again = await connect()
        assert await served_by(again) == b"2\n"
        again[1].close()


async def test_forwarded_clients_return_when_they_are_idle(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tcp_proxy, "QUIET_SECONDS", 0.1)
    async with carrying(Others()) as (front, connect):
        busy, quiet = await connect(), await connect()
        assert await served_by(busy) == await served_by(quiet) == b"1\n"
        front.reclaim_clients()
        for _ in range(30):
            assert await served_by(busy) == b"1\n", "it was ended amid its calls"
            await asyncio.sleep(0.02)
        assert await quiet[0].read() == b""
        assert await busy[0].read() == b""
        for _, writer in (busy, quiet):
            writer.close()


async def test_forwarded_clients_that_are_never_idle_return_as_well(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(tcp_proxy, "QUIET_SECONDS", 0.1)
    monkeypatch.setattr(tcp_proxy, "QUIET_SECONDS_MAX", 0.3)
    async with carrying(Others()) as (front, connect):
        busy = await connect()
        front.reclaim_clients()
        with suppress(ConnectionResetError):
            while await served_by(busy):  # noqa: ASYNC110 - being asked is the point
                await asyncio.sleep(0.02)
        busy[1].close()
