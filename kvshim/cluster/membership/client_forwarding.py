"""Forwards the clients of a member without data to other members: both sides. Event loop."""

import asyncio
from collections.abc import Callable
from typing import Final, Protocol

from kvshim.base.periodic import run_periodically
from kvshim.cluster.membership.dataless_member import FORWARD_SECONDS, DatalessMember
from kvshim.cluster.membership.member_calls import CLUSTER_INFO, MemberCalls
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.pb.kvshim.member_pb2 import ClusterInfoRequest
from raft.aio.tracebacks import drop_tracebacks
from raft.transport import CallRefused, ForwardedClient, PeerTransport
from raft.types import LogError, MemberId

RETRY_SECONDS: Final = 0.2
AVOID_SECONDS: Final = 10.0
"""How long a member that failed to serve a client is tried last."""

CONNECTING_MAX: Final = 8
"""Clients that are being connected at once. A peer port drops the oldest of more than 32
connections that have not identified themselves, and those of Raft count towards that limit."""

CHECK_SECONDS: Final = 1.0
"""How often to check that the members serving this one's clients are alive."""

ALIVE_SECONDS: Final = 3.0
"""A member that is silent for this long hangs, though its kernel may still accept data."""


class Forwarding:
    """Finds a member for each client of this one; `transport.tcp_proxy.ClientForwarder`."""

    def __init__(
        self, dataless: DatalessMember, transport: PeerTransport, calls: MemberCalls
    ) -> None:
        self._dataless = dataless
        self._transport = transport
        self._calls = calls
        self._failed_at: dict[int, float] = {}
        self._connecting = asyncio.Semaphore(CONNECTING_MAX)
        self._connected_at = 0.0
        self._served: dict[int, set[asyncio.Transport]] = {}
        self._serves = asyncio.Event()
        """Set while a member serves clients of this one."""

    def wanted(self) -> bool:
        """Does this member hold no data?"""
        return self._dataless.forwards

    async def forward_client(self, client: ForwardedClient) -> asyncio.Transport:
        """The connection on which a member serves this client. Raises `OSError`.

        A client stays queued as long as the clients ahead of it keep getting connected.
        """
        loop = asyncio.get_running_loop()
        began = loop.time()
        async with self._connecting:
            deadline = max(began, self._connected_at) + FORWARD_SECONDS
            if loop.time() >= deadline:
                raise TimeoutError
            transport = await self._connect(client, deadline)
        self._connected_at = loop.time()
        return transport

    async def _connect(self, client: ForwardedClient, deadline: float) -> asyncio.Transport:
        async with asyncio.timeout_at(deadline):
            while True:
                for member in self._servers():
                    try:
                        transport = await self._transport.forward_client(MemberId(member), client)
                    except (OSError, LogError) as error:
                        drop_tracebacks(error)
                        self._failed_at[member] = asyncio.get_running_loop().time()
                    else:
                        self._served.setdefault(member, set()).add(transport)
                        self._serves.set()
                        return transport
                await asyncio.sleep(RETRY_SECONDS)

    async def run(self) -> None:
        """Close connections to lost members, until cancelled.

        Their clients connect again, and another member serves them.
        """
        await run_periodically(self._check_all, CHECK_SECONDS)

    async def _check_all(self) -> None:
        await self._serves.wait()
        await asyncio.gather(*[self._check(member) for member in list(self._served)])
        if not self._served:
            self._serves.clear()

    async def _check(self, member: int) -> None:
        served = {one for one in self._served.pop(member) if not one.is_closing()}
        if not served:
            return
        self._served[member] = served  # more may be added while this one waits
        if await self._is_alive(member):
            return
        self._failed_at[member] = asyncio.get_running_loop().time()
        for transport in self._served.pop(member):
            transport.abort()

    async def _is_alive(self, member: int) -> bool:
        try:
            await self._calls.ask(member, CLUSTER_INFO, ClusterInfoRequest(), ALIVE_SECONDS)
        except CallRefused:
            return True  # a refusal is an answer as well
        except OSError, LogError:
            return False
        return True

    def _servers(self) -> list[int]:
        since = asyncio.get_running_loop().time() - AVOID_SECONDS
        self._failed_at = {m: at for m, at in self._failed_at.items() if at > since}
        found = [member.id for member in self._dataless.servers()]
        return sorted(found, key=lambda member: self._failed_at.get(member, 0.0))


class ClientServer(Protocol):
    """The part of `kvshim.serving.transport.http2.server.Http2Server` that is needed here."""

    def serve(self, client: ForwardedClient, transport: asyncio.Transport) -> None:
        """Serve a client that another member forwards here."""


class ForwardedClients:
    """Serves clients of members without data; `raft.transport.ForwardedClientServer`."""

    def __init__(
        self,
        dataless: DatalessMember,
        leadership: Leadership,
        server: ClientServer,
        is_withdrawn: Callable[[], bool],
    ) -> None:
        self._is_withdrawn = is_withdrawn
        self._dataless = dataless
        self._leadership = leadership
        self._server = server

    def refusal(self) -> str | None:
        """Why this member cannot serve a client of another; None if it can."""
        if self._dataless.forwards or self._dataless.lacks_data:
            return "this member has no data either"
        if self._is_withdrawn():
            return "this member's store is damaged"
        return None if self._leadership.has_leader else "this member has no leader"

    def take(self, client: ForwardedClient, transport: asyncio.Transport) -> None:
        """Serve the client as if it had connected here."""
        self._server.serve(client, transport)
