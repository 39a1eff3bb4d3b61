"""A TCP relay on loopback that injects faults: it cuts, hangs, slows down, or answers itself.

The relay runs on the test's event loop. Bytes are counted from the moment when the fault was set,
over all connections of a direction.
"""

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from enum import Enum

_CHUNK_BYTES = 16 << 10
_LENGTH = re.compile(rb"content-length: *(\d+)", re.IGNORECASE)


class Direction(Enum):
    """The direction of a connection."""

    TO_SERVER = "to the server"
    TO_CLIENT = "to the client"


@dataclass(frozen=True, slots=True)
class ConnectionFault:
    """The faults of connections. There are none by default."""

    cut_after: int | None = None
    """Number of bytes after which each connection is closed."""
    hang_after: int | None = None
    """Number of bytes after which each connection is silent."""
    way: Direction = Direction.TO_SERVER
    """The direction in which the bytes are counted."""
    cut_answer_to: bytes | None = None
    """The first request with these bytes reaches the server, but its answer is lost."""
    connections: int = 1 << 30
    """Number of connections with the fault. Later ones work."""
    bytes_per_second: int | None = None
    answer: bytes = b""
    """An HTTP answer to every request, instead of the server's."""
    is_proxy: bool = False
    """Clients begin with CONNECT, as with an HTTP proxy."""


@dataclass(slots=True)
class Relay:
    """A relay between clients of `port` and the server."""

    server_port: int
    port: int = 0
    requests: list[str] = field(default_factory=list)
    """First lines of the requests that the relay answered or proxied."""
    passed: dict[Direction, int] = field(default_factory=lambda: dict.fromkeys(Direction, 0))
    is_answer_cut: bool = False
    """Has a request lost its answer by `cut_answer_to`?"""
    _trouble: ConnectionFault = field(default_factory=ConnectionFault)
    _hurt: int = 0
    _open: set[asyncio.StreamWriter] = field(default_factory=set)

    def set_fault(self, trouble: ConnectionFault) -> None:
        """Set the fault for new connections, and close the open ones."""
        self._trouble = trouble
        self._hurt = 0
        self.is_answer_cut = False
        self.passed = dict.fromkeys(Direction, 0)
        for writer in self._open:
            writer.transport.abort()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection."""
        trouble = self._trouble if self._hurt < self._trouble.connections else ConnectionFault()
        self._hurt += 1
        self._open.add(writer)
        try:
            if trouble.answer:
                await self._answer(reader, writer, trouble.answer)
                return
            if trouble.is_proxy:
                await self._request(reader)
                writer.write(b"HTTP/1.1 200 Connected\r\n\r\n")
            to, out = await asyncio.open_connection("127.0.0.1", self.server_port)
            self._open.add(out)
            asked = asyncio.Event()
            try:
                async with asyncio.TaskGroup() as group:
                    group.create_task(
                        self._forward_bytes(reader, out, Direction.TO_SERVER, trouble, asked)
                    )
                    group.create_task(
                        self._forward_bytes(to, writer, Direction.TO_CLIENT, trouble, asked)
                    )
            finally:
                self._open.discard(out)
                out.transport.abort()
        except* OSError, EOFError, _ConnectionCut:
            pass
        finally:
            self._open.discard(writer)
            writer.transport.abort()

    async def _answer(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, answer: bytes
    ) -> None:
        while True:
            head = await self._request(reader)
            if length := _LENGTH.search(head):
                await reader.readexactly(int(length[1]))
            writer.write(answer)
            await writer.drain()

    async def _request(self, reader: asyncio.StreamReader) -> bytes:
        head = await reader.readuntil(b"\r\n\r\n")
        self.requests.append(head.partition(b"\r\n")[0].decode())
        return head

    async def _forward_bytes(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        way: Direction,
        how: ConnectionFault,
        asked: asyncio.Event,
    ) -> None:
        here = 0
        while data := await reader.read(_CHUNK_BYTES):
            if way is Direction.TO_CLIENT and asked.is_set():
                raise _ConnectionCut
            if how.cut_answer_to and not self.is_answer_cut and how.cut_answer_to in data:
                self.is_answer_cut = True
                asked.set()
            for limit in (how.cut_after, how.hang_after):
                if limit is not None and way is how.way and here + len(data) > limit:
                    writer.write(data[: limit - here])
                    await writer.drain()
                    if limit is how.hang_after:
                        await asyncio.Event().wait()
                    raise _ConnectionCut
            here += len(data)
            self.passed[way] += len(data)
            if how.bytes_per_second is not None:
                await asyncio.sleep(len(data) / how.bytes_per_second)
            writer.write(data)
            await writer.drain()
        raise _ConnectionCut


class _ConnectionCut(Exception):
    """The fault closes the connection."""


def http_answer(status: str, code: str = "", *headers: str) -> bytes:
    """An error response in the format of S3."""
    body = f"<?xml version='1.0'?><Error><Code>{code}</Code></Error>".encode() if code else b""
    lines = [f"HTTP/1.1 {status}", f"Content-Length: {len(body)}", *headers]
    return "\r\n".join([*lines, "", ""]).encode() + body


@asynccontextmanager
async def relay_to(server_port: int) -> AsyncIterator[Relay]:
    """Run a relay inside the block."""
    relay = Relay(server_port)
    server = await asyncio.start_server(relay.serve, "127.0.0.1", 0)
    relay.port = server.sockets[0].getsockname()[1]
    try:
        yield relay
    finally:
        server.close()
        relay.set_fault(ConnectionFault())
        with suppress(TimeoutError):
            async with asyncio.timeout(5):
                await server.wait_closed()
