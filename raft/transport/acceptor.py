"""Connections that other nodes open: accepting, the handshake, and the component for their purpose.

Event loop. The number of connections that are not a member's is limited, and a new one replaces the
oldest: a flood of non-members cannot lock members out.
"""

import asyncio
import socket
from collections import OrderedDict
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from raft.aio.connecting import start_protocol
from raft.aio.tracebacks import drop_tracebacks
from raft.transport.calls import CallServer
from raft.transport.client_forwarding import ClientOfferHandler
from raft.transport.codec import decode
from raft.transport.connection import FrameConnection
from raft.transport.dialler import closed_within
from raft.transport.failures import describe
from raft.transport.frames import Frame, ProtocolError
from raft.transport.handshake import accept_handshake
from raft.transport.links import Links
from raft.transport.options import (
    NON_MEMBER,
    Hello,
    Identity,
    Purpose,
    Receiver,
    TransportHooks,
    TransportOptions,
)
from raft.transport.rate_limit import RateLimiter
from raft.transport.runs import Runs
from raft.transport.sockets import accept, listen_tcp, plain_host
from raft.transport.traffic import TrafficByMember
from raft.transport.whereabouts import Whereabouts
from raft.types import LogError, MemberId

ACCEPT_RETRY_SECONDS = 0.1


class SnapshotReceiver(Protocol):
    """The component that receives snapshots."""

    async def take(self, connection: FrameConnection, sender: MemberId) -> None:
        """Receive the snapshot on this connection; the caller closes the connection afterwards."""


@dataclass(frozen=True, slots=True)
class Listener:
    """A listening socket."""

    sock: socket.socket
    tls: bool

    @property
    def address(self) -> tuple[str, int]:
        """Host and port; the port is the real one if port 0 was asked for."""
        host, port = self.sock.getsockname()[:2]
        return host, port


def open_listeners(
    addresses: Sequence[tuple[str, int, bool]], options: TransportOptions
) -> list[Listener]:
    """Listen on all addresses, or on none. Raises `LogError`."""
    listeners: list[Listener] = []
    try:
        for number, (host, port, tls) in enumerate(addresses):
            if tls and options.server_tls is None:
                raise LogError(f"cannot listen on https://{host}:{port}: no TLS key is configured")
            others = [other[:2] for other in (*addresses[:number], *addresses[number + 1 :])]
            try:
                sock = listen_tcp(host, port, elsewhere=others)
            except OSError as error:
                shown = f"[{host}]" if ":" in host else host
                raise LogError(
                    f"cannot listen for peers on {shown}:{port}: {describe(error)}"
                ) from None
            listeners.append(Listener(sock, tls))
    except BaseException:
        for listener in listeners:
            listener.sock.close()
        raise
    return listeners


class Acceptor:
    """All listeners, and every connection that came in on them."""

    def __init__(  # noqa: PLR0917
        self,
        me: Identity,
        options: TransportOptions,
        receiver: Receiver,
        calls: CallServer,
        snapshots: SnapshotReceiver,
        clients: ClientOfferHandler,
        runs: Runs,
        hooks: TransportHooks,
        traffic: TrafficByMember,
        links: Links,
        on_bulk_ended: Callable[[MemberId], None],
        whereabouts: Whereabouts,
    ) -> None:
        self._me = me
        self._options = options
        self._receiver = receiver
        self._calls = calls
        self._snapshots = snapshots
        self._clients = clients
        self._runs = runs
        self._hooks = hooks
        self._traffic = traffic
        self._links = links
        self._on_bulk_ended = on_bulk_ended
        self._accepting: list[asyncio.Task[None]] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._unidentified: OrderedDict[object, asyncio.Task[None]] = OrderedDict()
        self._current: dict[tuple[MemberId, Purpose], FrameConnection] = {}
        self._call_connections: dict[FrameConnection, MemberId] = {}
        self._whereabouts = whereabouts
        self._open = 0
        self._handshake_limiter = RateLimiter(options.handshakes)

    def start(self, listeners: Sequence[Listener]) -> None:
        """Begin to accept."""
        for listener in listeners:
            self._accepting.append(self._spawn(self._accept(listener)))

    async def stop_accepting(self) -> None:
        """Stop using the listeners, so that they can be closed."""
        accepting, self._accepting = self._accepting, []
        for task in accepting:
            task.cancel()
        await asyncio.gather(*accepting, return_exceptions=True)

    async def stop(self) -> None:
        """Close all connections."""
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def drop(self, member: MemberId) -> None:
        """Close the connections of a member that was removed."""
        current = [(sender, connection) for (sender, _), connection in self._current.items()]
        for sender, connection in current + [(m, c) for c, m in self._call_connections.items()]:
            if sender == member:
                connection.close("the member was removed")

    def connected_since(self, member: MemberId) -> float | None:
        """When the member made the younger of its two connections for messages (loop time).

        None while one is missing: the member cannot send all its messages then.
        """
        made = [
            connection.made_at
            for purpose in (Purpose.URGENT, Purpose.BULK)
            if (connection := self._current.get((member, purpose))) is not None
        ]
        return max(made) if len(made) == 2 else None

    def is_silent(self, member: MemberId) -> bool:
        """Is a ping of the member overdue? A machine that loses power closes no connection."""
        connection = self._current.get((member, Purpose.URGENT))
        due = self._options.ping_seconds + self._options.dead_seconds
        return connection is None or asyncio.get_running_loop().time() - connection.heard_at > due

    async def _accept(self, listener: Listener) -> None:
        while True:
            if listener.tls:
                await self._handshake_limiter.acquire()
            sock, address = await accept(listener.sock, ACCEPT_RETRY_SECONDS)
            if self._open >= self._options.connections_max:
                sock.close()
                self._hooks.refused("", "too many open peer connections")
                continue
            if len(self._unidentified) >= self._options.non_members_max:
                _, oldest = self._unidentified.popitem(last=False)
                oldest.cancel()
            key = object()
            self._unidentified[key] = self._spawn(
                self._serve(sock, plain_host(address[0]), listener, key)
            )

    async def _serve(
        self, sock: socket.socket, address: str, listener: Listener, key: object
    ) -> None:
        self._open += 1
        connection: FrameConnection | None = None
        options = self._options
        try:
            async with asyncio.timeout(options.handshake_seconds):
                context = options.server_tls if listener.tls else None
                connection = await start_protocol(FrameConnection, sock, context)
                hello = await accept_handshake(connection, self._me, options, self._runs, address)
            if hello.member_id != NON_MEMBER:
                self._unidentified.pop(key, None)
                connection.traffic = self._traffic.of(hello.member_id)
                self._links.add(hello.member_id, connection)
                self._whereabouts.came_from(hello.member_id, address)
                self._hooks.announces(hello.member_id, hello.announcement)
            connection.reports_progress = True
            await self._dispatch(connection, hello, address)
        except (OSError, ProtocolError) as error:
            drop_tracebacks(error)
            reason = describe(error)
            if connection is None or not connection.reason:
                self._hooks.refused(address, reason)
            if connection is not None:
                if connection.traffic is not None:
                    connection.traffic.received_failures += 1
                connection.close(reason)
        finally:
            self._open -= 1
            self._unidentified.pop(key, None)
            if connection is not None:  # before that `start_protocol` closes the socket
                connection.close("this member is stopping")

    async def _dispatch(self, connection: FrameConnection, hello: Hello, address: str) -> None:
        if hello.purpose is Purpose.CALLS:
            self._call_connections[connection] = hello.member_id
            try:
                self._calls.serve(connection, hello, address)
                await self._ended(connection)
            finally:
                del self._call_connections[connection]
            return
        if hello.purpose is Purpose.CLIENT:
            await self._clients.take(connection, self._options.handshake_seconds)
            return
        # A newer connection replaces the older one: unread messages of the latter are outdated.
        role = (hello.member_id, hello.purpose)
        if (older := self._current.get(role)) is not None:
            older.abort("the member opened a new connection")
        self._current[role] = connection
        try:
            if hello.purpose is Purpose.SNAPSHOT:
                await self._snapshots.take(connection, hello.member_id)
            else:
                self._deliver(connection, hello)
                await self._ended(connection)
        finally:
            if self._current.get(role) is connection:
                del self._current[role]
            if hello.purpose is Purpose.BULK:
                self._on_bulk_ended(hello.member_id)

    def _deliver(self, connection: FrameConnection, hello: Hello) -> None:
        options, received = self._options, self._receiver.received
        sender, me = hello.member_id, MemberId(self._me.member_id)
        urgent = hello.purpose is Purpose.URGENT

        def messages(frames: list[Frame]) -> None:
            received([decode(sender, me, kind, body) for kind, body in frames])

        connection.limit_body(options.urgent_bytes_max if urgent else options.frame_bytes_max)
        connection.deliver_to(messages)

    async def _ended(self, connection: FrameConnection) -> None:
        """Wait until the connection ends. The other side sends pings: silence means it is gone."""
        idle = self._options.idle_seconds
        clock = asyncio.get_running_loop().time
        # All connections are checked at the same moments, so that an idle member wakes up once.
        while not await closed_within(connection, idle / 4 - clock() % (idle / 4)):
            if self._links.is_overdue(connection, clock() - connection.heard_at, idle):
                connection.abort(f"no data received for {idle:g} s")

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task
