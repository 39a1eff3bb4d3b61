"""Connections to other members: addresses, dialling, and noticing that one is dead. Event loop."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Final, Self
from urllib.parse import urlsplit

from raft.aio.connecting import start_protocol
from raft.aio.tracebacks import drop_tracebacks
from raft.transport.connection import FrameConnection
from raft.transport.failures import TlsReason
from raft.transport.handshake import HandshakeRefused, Recovered, Removed, SecondRun, dial_handshake
from raft.transport.links import Links
from raft.transport.options import (
    NON_MEMBER,
    Hello,
    Identity,
    Purpose,
    TransportHooks,
    TransportOptions,
)
from raft.transport.resolver import FRESH_SECONDS, PEER_NAMES, Resolver, connect_to_any, is_name
from raft.transport.runs import Runs
from raft.transport.traffic import Timed, TrafficByMember
from raft.transport.whereabouts import Whereabouts
from raft.types import LogError, MemberId

_TLS: Final = {"http": False, "https": True}


@dataclass(frozen=True, slots=True)
class Address:
    """Where a member listens."""

    host: str
    port: int
    tls: bool

    @classmethod
    def of(cls, url: str) -> Address:
        """Parse "http://host:port" or "https://host:port". Raises `LogError`."""
        try:
            parts = urlsplit(url)
            tls, host, port = _TLS[parts.scheme], parts.hostname, parts.port
        except KeyError, ValueError:
            host = port = None
        if not host or not port:
            raise LogError(f"invalid peer URL {url}: expected http(s)://host:port")
        return cls(host, port, tls)


@dataclass(frozen=True, slots=True)
class Dialler:
    """Opens connections as one member."""

    me: Identity
    options: TransportOptions
    hooks: TransportHooks
    runs: Runs
    resolver: Resolver = PEER_NAMES
    traffic: TrafficByMember = field(default_factory=TrafficByMember)
    links: Links = field(default_factory=Links)
    whereabouts: Whereabouts = field(default_factory=Whereabouts)

    @classmethod
    def of_non_member(cls, options: TransportOptions) -> Self:
        """A dialler for a node that is not a member yet."""
        hooks = TransportHooks()
        return cls(Identity(0, 0), options, hooks, Runs(options, hooks))

    async def open(
        self, url: str, target: MemberId, purpose: Purpose, tls: ssl.SSLContext | None = None
    ) -> tuple[FrameConnection, Hello]:
        """Connect and do the handshake. Returns the connection and the other side's hello.

        `tls` is used for this connection instead of the options'. Raises `OSError` (`ssl.SSLError`,
        `TimeoutError` and `HandshakeRefused` are subclasses), and `LogError` for an invalid
        address. A member whose name does not lead to it is also dialled where it was last met.
        """
        others = self.whereabouts.of(target) if is_name(Address.of(url).host) else []
        try:
            return await self._open(url, target, purpose, tls, others)
        except socket.gaierror as error:
            recalled = self.whereabouts.recalled(target)
            if error.errno != socket.EAI_AGAIN or recalled in ("", *others):
                raise
        return await self._open(url, target, purpose, tls, [recalled])

    async def verify(self, url: str, member: MemberId) -> None:
        """Return if the URL itself leads to the member. Raises as `open` does."""
        connection, _ = await self._open(url, member, Purpose.CALLS, None, ())
        connection.close("the address was verified")

    async def _open(
        self,
        url: str,
        target: MemberId,
        purpose: Purpose,
        tls: ssl.SSLContext | None,
        others: Sequence[str],
    ) -> tuple[FrameConnection, Hello]:
        """The error is that of the URL's own addresses: `others` may belong to anyone by now."""
        address, context = Address.of(url), tls or self.options.client_tls
        if address.tls and context is None:
            raise LogError(
                TlsReason(f"{url} requires TLS, but this member has no peer certificate")
            )
        named: tuple[str, ...] = ()
        failures: list[OSError] = []
        try:
            seconds = FRESH_SECONDS if others else self._seconds_for(address)
            named = await self.resolver.find(address.host, seconds)
        except ValueError as error:  # an invalid host name, such as "a..b"
            raise LogError(f"invalid peer URL {url}: {error}") from None
        except OSError as error:
            drop_tracebacks(error)
            failures.append(error)
        routes = filter(None, [named, *((host,) for host in others if host not in named)])
        likeliest = self.whereabouts.likeliest(target, named)
        for hosts in sorted(routes, key=lambda hosts: likeliest not in hosts):
            try:
                return await self._open_at(hosts, url, target, purpose, context)
            except OSError as error:
                drop_tracebacks(error)
                if hosts is named or isinstance(error, Recovered | Removed | SecondRun):
                    failures.append(error)
        raise failures.pop()

    def _seconds_for(self, address: Address) -> float:
        """TLS adds round trips and a signature."""
        return self.options.handshake_seconds if address.tls else self.options.connect_seconds

    async def _open_at(
        self,
        hosts: Sequence[str],
        url: str,
        target: MemberId,
        purpose: Purpose,
        context: ssl.SSLContext | None,
    ) -> tuple[FrameConnection, Hello]:
        address, options = Address.of(url), self.options
        timed = partial(self.hooks.timed, target, Timed.ROUND_TRIP)
        async with _answered_within(seconds := self._seconds_for(address)):
            sock, host = await connect_to_any(hosts, address.port, seconds)
            connection = await start_protocol(
                partial(FrameConnection, None if target == NON_MEMBER else timed),
                sock,
                context if address.tls else None,
                address.host.rstrip("."),
            )
        try:
            async with _answered_within(options.handshake_seconds):
                hello = await dial_handshake(connection, self.me, target, purpose, options)
            if (refusal := self.runs.refusal(hello, url)) is not None:
                raise HandshakeRefused(refusal.reason)
        except BaseException as error:
            connection.abort("the handshake failed")
            if isinstance(error, Removed):
                self.hooks.removed(error.reported_by)
            elif isinstance(error, SecondRun):
                self.hooks.is_second(str(error))
            raise
        self.runs.connected(hello, url, connection)
        if target != NON_MEMBER:
            connection.traffic = self.traffic.of(target)
            self.links.add(target, connection)
            if is_name(address.host):
                self.whereabouts.answered_at(target, host)
        return connection, hello


@asynccontextmanager
async def _answered_within(seconds: float) -> AsyncIterator[None]:
    """Raise `TimeoutError` with a reason; asyncio's has none."""
    deadline = asyncio.timeout(seconds)
    try:
        async with deadline:
            yield
    except TimeoutError:
        if not deadline.expired():
            raise
        raise TimeoutError(f"no answer within {seconds:g} s") from None


async def ping_until_closed(connection: FrameConnection, dialler: Dialler) -> str:
    """Ping the other side until the connection ends; returns the reason.

    TCP notices after minutes that a connection was interrupted; this notices it within
    `dead_seconds`, or later on a slow link. All connections ping at the same moments, so that an
    idle member wakes up once.
    """
    pinger = _Pinger(connection, dialler)
    try:
        await connection.closed.wait()
    finally:
        pinger.timer.cancel()
    return connection.reason


class _Pinger:
    """Pings from a timer, which costs an idle member a fraction of a task with a timeout."""

    def __init__(self, connection: FrameConnection, dialler: Dialler) -> None:
        self._connection = connection
        self._options = dialler.options
        self._links = dialler.links
        self._loop = asyncio.get_running_loop()
        self._pinged_at = self._due_at = 0.0
        self._check()

    def _check(self) -> None:
        connection, options, now = self._connection, self._options, self._loop.time()
        if now - self._due_at > options.ping_seconds:
            self._pinged_at = 0.0  # this process was suspended: what came in is not read yet
        if self._pinged_at <= connection.heard_at:
            connection.ping()
            self._pinged_at = now
        elif self._links.is_overdue(connection, now - self._pinged_at, options.dead_seconds):
            connection.abort(f"no data received for {options.dead_seconds:g} s")
        self._due_at = now + options.ping_seconds - now % options.ping_seconds
        self.timer = self._loop.call_at(self._due_at, self._check)


async def closed_within(connection: FrameConnection, seconds: float) -> bool:
    """Wait for the connection's end, at most `seconds`; whether it has ended."""
    try:
        async with asyncio.timeout(seconds):
            await connection.closed.wait()
    except TimeoutError:
        return False
    return True
