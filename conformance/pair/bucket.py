"""A bucket behind a relay that records requests, and can hang. The relay has its own thread."""

import asyncio
import re
import socket
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from conformance.backup.relay import ConnectionFault, Relay
from conformance.backup.stores import Kind, ObjectServer, running
from tests.support.ports import free_ports
from tests.system.pair.destinations import FOLDER
from tests.system.pair.pair import SECONDS_MAX, Pair

_REQUEST = re.compile(rb"(GET|HEAD|PUT|POST|DELETE) (/\S*) HTTP/1\.1\r\n")
_TICKET = re.compile(r"([^/]+)/ticket-")


class RelayedBucket:
    """A `FailingDestination`."""

    def __init__(self, server: ObjectServer) -> None:
        self.url = server.url
        self.requests: list[tuple[str, str]] = []
        """Verb and target of each request so far."""
        self._relay = Relay(server.port)
        [self._port] = free_ports(1)
        self._variables = {**server.variables(self._port), "KVSHIM_BACKUP_UNENCRYPTED": "true"}
        self._listeners: dict[tuple[str, ...], asyncio.Server] = {}
        self._connections: set[asyncio.Task[None]] = set()
        """Nothing else refers to one that hangs."""
        self._closed = asyncio.Event()
        loop: Future[asyncio.AbstractEventLoop] = Future()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run(loop)), daemon=True)
        self._thread.start()
        self._loop = loop.result(SECONDS_MAX)

    def admit(self, pair: Pair) -> None:
        """Give each member credentials, and listen on the loopback of its network namespace."""
        for member in pair.members:
            member.environment = self._variables
            if (launcher := tuple(member.launcher)) not in self._listeners:
                start = asyncio.start_server(self._serve, sock=_listen(launcher, self._port))
                started = asyncio.run_coroutine_threadsafe(start, self._loop)
                self._listeners[launcher] = started.result(SECONDS_MAX)

    def ballots(self) -> set[str]:
        return {found[1] for _, target in self.requests if (found := _TICKET.search(target))}

    def count(self, since: int = 0) -> Counter[str]:
        """The tie-breaker's requests by verb, from this index of `requests` on.

        All bulk deletes count, since their targets name no file.
        """
        made = self.requests[since:]
        return Counter(verb for verb, target in made if FOLDER in target or "?delete" in target)

    @contextmanager
    def down(self) -> Iterator[None]:
        """No request gets an answer."""
        self._loop.call_soon_threadsafe(self._relay.set_fault, ConnectionFault(hang_after=0))
        yield
        self._loop.call_soon_threadsafe(self._relay.set_fault, ConnectionFault())

    def turn_on(self, pair: Pair) -> None:
        """Start a pair, with this bucket as its tie-breaker."""
        self.admit(pair)
        pair.start()
        pair.turn_on()

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._closed.set)
        self._thread.join(SECONDS_MAX)

    async def _run(self, loop: Future[asyncio.AbstractEventLoop]) -> None:
        loop.set_result(asyncio.get_running_loop())
        await self._closed.wait()
        for listener in self._listeners.values():
            listener.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections.add(asyncio.current_task())
        await self._relay.serve(_Recorder(reader, self.requests), writer)


def _listen(launcher: tuple[str, ...], port: int) -> socket.socket:
    """A socket stays in the namespace of the process that created it."""
    program = (
        f"from socket import *; server = create_server(('127.0.0.1', {port})); "
        "send_fds(socket(fileno=0), [b'.'], [server.fileno()])"
    )
    ours, theirs = socket.socketpair()
    with ours, theirs:
        command = [*launcher, sys.executable, "-c", program]
        subprocess.run(command, stdin=theirs, check=True, timeout=SECONDS_MAX)
        return socket.socket(fileno=socket.recv_fds(ours, 1, 1)[1][0])


@dataclass(frozen=True, slots=True)
class _Recorder:
    reader: asyncio.StreamReader
    requests: list[tuple[str, str]]

    async def read(self, size: int) -> bytes:
        data = await self.reader.read(size)
        if found := _REQUEST.match(data):
            verb, target = found[1].decode(), found[2].decode()
            self.requests.append(("LIST" if "list-type=" in target else verb, target))
        return data


@contextmanager
def relayed_bucket(kind: Kind, directory: Path) -> Iterator[RelayedBucket]:
    with running(kind, directory / kind.name) as server, closing(RelayedBucket(server)) as bucket:
        yield bucket
