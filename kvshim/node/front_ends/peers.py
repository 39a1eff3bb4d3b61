"""Calls between the front ends that the database lists. They send no Raft messages. Event loop."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.admin.status import Cause
from kvshim.base.periodic import run_periodically
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.operator.front_end_causes import PeerFacts, delay_causes
from kvshim.cluster.operator.outage import Outage
from kvshim.logs import Logger
from kvshim.node.front_ends.fitness import CacheFitness
from kvshim.node.front_ends.members import FrontEndInfo, FrontEndRegistry
from kvshim.node.front_ends.reachability import Reachability
from kvshim.pb.kvshim.member_pb2 import Member
from pglog.database import Database
from pglog.options import PostgresHooks, PostgresOptions
from pglog.postgres_log import PostgresLog
from raft.core.messages import InstallSnapshot, Message
from raft.interface import LogError, MemberId, StateMachine
from raft.options import NodeHooks
from raft.transport import CallPeer, CallRefused, Handler, NeverSent, PeerTransport
from raft.transport.sockets import WILDCARDS

ADDRESS_SECONDS: Final = 2.0

INTRODUCED_SECONDS: Final = 0.7
"""After this long all others have read the database, and know the key of a new front end."""


class FrontEndPeers(Peers):
    """Front ends keep no Raft connections: all that the database lists count as reachable."""

    def set_members(self, members: Sequence[Member]) -> None:
        """Make these front ends callable."""
        others = (member for member in members if member.id != self._registry.own_id)
        self.transport.set_known({MemberId(m.id): tuple(m.peer_urls) for m in others})

    def connected_since(self, moment: float) -> bool:
        """True: a command reaches the writer by a call, which makes its own connection."""
        return True

    def reached(self) -> set[int]:
        """All live front ends."""
        return {member.id for member in self._registry.members}

    def announced(self) -> dict[int, int]:
        """By front end, the cluster version in its row."""
        assert isinstance(self._registry, FrontEndRegistry)
        return self._registry.announced()


class FrontEndLog(PostgresLog):
    """Writes this front end's row before it starts, and makes no call until the others know it."""

    def __init__(
        self,
        database: Database,
        *,
        member_id: MemberId,
        info: bytes,
        directory: Path,
        last_term: Callable[[], int],
        options: PostgresOptions,
        hooks: NodeHooks,
        postgres_hooks: PostgresHooks,
        fitness: CacheFitness,
        infos: Callable[[], Mapping[int, FrontEndInfo]],
        outage: Outage,
        logger: Logger,
    ) -> None:
        """The last three arguments are those of `Reachability`, the others of `PostgresLog`."""
        super().__init__(
            database,
            member_id=member_id,
            info=info,
            directory=directory,
            last_term=last_term,
            options=options,
            hooks=hooks,
            postgres_hooks=postgres_hooks,
            fitness=fitness,
        )
        self.delays = fitness.delays
        self._row = info
        self._infos = infos
        self.introduction = Introduction()
        self.reachability = Reachability(self, infos, outage, logger)

    def delay_causes(self) -> Iterator[Cause]:
        """From the rows, since a front end that waits for its disk may answer no call."""
        for member, info in self._infos().items():
            peer = PeerFacts(member, info.name)
            if member == self.status().member_id:
                yield from delay_causes(peer, self.delays.seconds, self.delays.stalled_seconds)
            else:
                yield from delay_causes(peer, info.delay_seconds, info.stalled_seconds)

    def set_row(self, row: bytes) -> None:
        """Set the row that `start` writes, once the listening addresses are known."""
        self._row = row

    async def start(self, machine: StateMachine) -> None:
        self.connect(self.introduction)
        await self.announce(self._row)
        await super().start(machine)
        self.introduction.begin()
        self.reachability.start(self.introduction)

    async def stop(self) -> None:
        self.reachability.stop()
        await super().stop()


class Introduction:
    """Delays a new front end's calls until the others have had time to read its key."""

    def __init__(self) -> None:
        self._transport: PeerTransport | None = None
        self._done = asyncio.Event()

    def connect(self, transport: PeerTransport) -> None:
        """Set the transport for calls."""
        self._transport = transport

    def begin(self) -> None:
        """Start the delay. Call it once the database has the row."""
        asyncio.get_running_loop().call_later(INTRODUCED_SECONDS, self._done.set)

    async def call(
        self,
        to: MemberId,
        method: str,
        payload: bytes,
        timeout: float,  # noqa: ASYNC109
    ) -> bytes:
        """As `PeerTransport.call`, but a call that was never sent counts as refused.

        The caller can then safely send its payload to the next writer.
        """
        assert self._transport is not None
        if not self._done.is_set():
            async with asyncio.timeout(timeout):
                await self._done.wait()
        try:
            return await self._transport.call(to, method, payload, timeout)
        except NeverSent as error:
            raise CallRefused("never-sent", str(error)) from None

    def answering(self, handler: Callable[[bytes], Awaitable[bytes]]) -> Handler:
        """Wrap a handler: the first caller shows that the others know this front end."""

        async def answer(payload: bytes, _peer: CallPeer) -> bytes:
            self._done.set()
            return await handler(payload)

        return answer


class FrontEndLink:
    """`LogLink` for a log in PostgreSQL, which needs only calls."""

    def __init__(
        self,
        log: FrontEndLog,
        describe: Callable[[Sequence[tuple[str, int]]], bytes],
        new_host: Callable[[], str],
    ) -> None:
        """`describe` builds this front end's row from the addresses where it listens.

        `new_host` returns the address to advertise instead of one that the machine has lost, or "".
        """
        self._new_host = new_host
        self._addresses: Sequence[tuple[str, int]] = ()
        self._transport: PeerTransport | None = None
        self._following: asyncio.Task[None] | None = None
        self._log = log
        self._describe = describe

    def connect(self, machine: StateMachine, transport: PeerTransport) -> None:
        """See `LogLink.connect`."""
        self._transport = transport
        introduction = self._log.introduction
        introduction.connect(transport)
        for method, handler in self._log.handlers.items():
            transport.handle(method, introduction.answering(handler))

    def listens(self, addresses: Sequence[tuple[str, int]]) -> None:
        """See `LogLink.listens`."""
        self._addresses = addresses
        self._log.set_row(self._describe(addresses))

    async def start(self) -> None:
        """Begin to follow the machine's address."""
        self._following = asyncio.create_task(run_periodically(self._follow, ADDRESS_SECONDS))

    async def stop(self) -> None:
        """See `LogLink.stop`."""
        if self._following is not None:
            self._following.cancel()

    async def _follow(self) -> None:
        assert self._transport is not None
        if host := self._new_host():
            with suppress(LogError):  # the next check tries again
                if self._addresses[0][0] not in WILDCARDS:
                    self._addresses = self._transport.bind([(host, 0, True)])
                await self._log.announce(self._describe([(host, p) for _, p in self._addresses]))

    def received(self, messages: Sequence[Message]) -> None:
        """Front ends send no messages."""

    def unreachable(self, member: MemberId) -> None:
        """Calls notice lost connections themselves."""

    async def snapshot_received(self, message: InstallSnapshot, path: Path) -> None:
        """Refuse: snapshots come from the database."""
        raise LogError("front ends only load snapshots from the database")
