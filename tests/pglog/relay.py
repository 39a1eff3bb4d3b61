"""A TCP relay in front of PostgreSQL that breaks connections at a chosen request."""

import asyncio
import contextlib

from pglog.entries import APPEND
from pglog.guard import Guard
from pglog.session import plan_name

AN_APPEND = plan_name(Guard(1, 1, 1, 1).expand(APPEND, 5)[0].replace("{s}", "kvshim").encode())
"""Part of each append request, except a connection's first one, which prepares the plan."""


class Relay:
    """Relays to a server's port. While `refuses` is set it accepts no connection."""

    def __init__(self, port: int) -> None:
        self.server_port = port
        self._connections: set[tuple[asyncio.StreamWriter, asyncio.StreamWriter]] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._server: asyncio.Server
        self._runs = asyncio.Event()
        self._runs.set()
        self.refuses = False
        self.cut_before = b""
        """A request with these bytes does not reach the server: its connection is cut first."""
        self.cut_behind = b""
        """A request with these bytes reaches the server, and its connection is cut then."""
        self.cuts = 0

    async def start(self) -> Relay:
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    def url(self, url: str) -> str:
        """Return the address of the same database through this relay."""
        return url.replace(f":{self.server_port}/", f":{self.port}/")

    def lead_to(self, port: int) -> None:
        """Relay to another server, as after a change of a name or a virtual IP address."""
        self.server_port = port
        self.cut()

    def cut(self) -> None:
        """Close all connections."""
        self.cuts += 1
        for pair in list(self._connections):
            for writer in pair:
                writer.transport.abort()

    def hold(self) -> None:
        """Forward nothing more, but keep the connections open."""
        self._runs.clear()

    def go_on(self) -> None:
        self._runs.set()

    async def stop(self) -> None:
        self._server.close()
        self.go_on()
        self.cut()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self.refuses:
            writer.transport.abort()
            return
        try:
            there = await asyncio.open_connection("127.0.0.1", self.server_port)
        except OSError:
            writer.transport.abort()
            return
        pair = writer, there[1]
        self._connections.add(pair)
        for task in (
            asyncio.create_task(self._carry(reader, there[1], pair, requests=True)),
            asyncio.create_task(self._carry(there[0], writer, pair, requests=False)),
        ):
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _carry(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        pair: tuple[asyncio.StreamWriter, asyncio.StreamWriter],
        *,
        requests: bool,
    ) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 20):
                await self._runs.wait()
                if requests and self.cut_before and self.cut_before in data:
                    self.cut_before = b""
                    self.cuts += 1
                    break
                writer.write(data)
                if requests and self.cut_behind and self.cut_behind in data:
                    self.cut_behind = b""
                    self.cuts += 1
                    pair[0].transport.abort()
                    await asyncio.sleep(0.2)  # the server has the request and completes it
                    break
        self._connections.discard(pair)
        for end in pair:
            end.transport.abort()
