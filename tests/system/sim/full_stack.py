"""The additional clients and checks of runs on the whole production code.

These runs have more commands, watchers and leases, and occasional changes of leader, also after the
failures. At the end every store must match the log, every watcher must have seen its events, and
leases that no client renewed must be gone. A lease that ends early fails the run at once.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import count
from random import Random

from kvshim.base.errors import RequestError
from kvshim.cluster.membership.member_calls import LEASES_KEEPALIVE
from kvshim.store.apply.outcome import BatchOutcome
from kvshim.store.apply.outcome import Outcome as ApplyOutcome
from raft.core import Entry
from tests.system.sim.commands import Others
from tests.system.sim.full_stack_member import FullStackMember
from tests.system.sim.leases import FIRST_LEASE, HOLDERS, TTL_SECONDS, Holder, Promises
from tests.system.sim.network import Network
from tests.system.sim.server import Server
from tests.system.sim.store_model import StoreModel
from tests.system.sim.watchers import RANGES, WATCHERS, Watcher
from tests.system.sim.world import World

TRANSFER_US = (1_000_000, 4_000_000)


@dataclass(slots=True)
class FullStackChecks:
    """The clients and checks; see the module."""

    world: World
    members: dict[int, FullStackMember]
    network: Network
    seed: int
    transfer: Callable[[], None] = lambda: None
    leaders_change: bool = True
    settled_us: int = 0
    model: StoreModel = field(default_factory=StoreModel)
    servers: dict[int, Server] = field(default_factory=dict)
    others: Others = field(init=False)
    watchers: list[Watcher] = field(init=False)
    holders: list[Holder] = field(init=False)
    promises: Promises = field(init=False)

    def __post_init__(self) -> None:
        self.others = Others(self.world, self.servers)
        self.watchers = [
            Watcher(number, self.world, self._chance("watcher", number), self.servers, keys)
            for number in range(WATCHERS)
            for keys in (RANGES[number % len(RANGES)],)
        ]
        self.promises = Promises(self.world, 1.0)
        numbers = count(FIRST_LEASE)
        self.holders = [
            Holder(self.world, self._chance("holder", one), self.servers, self.promises, numbers)
            for one in range(HOLDERS)
        ]

    def _chance(self, *words: object) -> Random:
        return Random(f"{self.seed} {words}")

    def start(self) -> None:
        """Start the clients."""
        self.promises.fastest = min(member.speed.clock for member in self.members.values())
        self.others.start()
        for client in (*self.watchers, *self.holders):
            client.start()
        self._transfer_later()

    def keep_leader(self) -> None:
        """Cause no more changes of leader."""
        self.leaders_change = False

    def _transfer_later(self) -> None:
        self.world.after(self.world.between(*TRANSFER_US), self._transfer)

    def _transfer(self) -> None:
        if self.leaders_change:
            self.transfer()
            self._transfer_later()

    def ask_only(self, members: Sequence[int]) -> None:
        """Set the cluster's final members, of which one leads."""
        self.settled_us = self.world.now_us
        for holder in self.holders:
            holder.only = members

    def calm_down(self, members: Sequence[int]) -> None:
        """Send no new commands."""
        self.others.stopped = True
        for watcher in self.watchers:
            watcher.settle(members)
        for holder in self.holders:
            holder.stopped = True

    def rest(self) -> None:
        """Let no lease end any more."""
        for server in self.servers.values():
            server.rest()

    def on_start(self, member: FullStackMember) -> None:
        """Create the server of a process that starts."""
        server = self.servers[member.id] = Server(member, self._ask)

        def outcome(result: ApplyOutcome) -> None:
            if isinstance(result, BatchOutcome):
                for number, _ in result.answers:
                    member.tell.applied(member.id, number)
            server.delivery.post(result)

        def stop() -> None:
            if self.servers.get(member.id) is server:
                del self.servers[member.id]
            for watcher in self.watchers:
                watcher.server_ended(server)
            server.loop.end()

        member.on_outcome = outcome
        member.on_looked = server.status_changed
        member.on_reads = server.log.found
        member.on_reads_lost = server.log.lost
        member.on_lost = server.commands_lost
        member.on_stop = stop

    def committed(self, entry: Entry) -> None:
        """Note a committed entry, before any member applies it."""
        before = set(self.model.leases)
        self.model.tell(entry)
        for lease in before - set(self.model.leases):
            if lease >= FIRST_LEASE:
                self.promises.ended(lease)

    def check(self, committed: Sequence[Entry], members: Sequence[int]) -> None:
        """Check that these members' stores and the clients' histories match the log."""
        model = StoreModel.of(committed)
        for number in members:
            difference = model.differs(self.members[number].store)
            assert difference is None, f"{number} differs from the log: {difference}"
        for watcher in self.watchers:
            difference = watcher.differs(model)
            assert difference is None, f"watcher {watcher.number}: {difference}"
        for holder in self.holders:
            for lease, (ttl, since_us) in holder.abandoned.items():
                over = ttl == TTL_SECONDS[0] and since_us < self.settled_us
                assert not over or lease in self.promises.ended_us, f"lease {lease} never ends"

    def _ask(self, server: Server, to: int, payload: bytes) -> asyncio.Future[bytes]:
        """Call another member; the call or its answer may be lost."""
        answer: asyncio.Future[bytes] = server.loop.create_future()

        def settle(reply: bytes | RequestError) -> None:
            if not server.loop.runs or answer.done():
                return
            if isinstance(reply, RequestError):
                answer.set_exception(reply)
            else:
                answer.set_result(reply)

        def arrive() -> None:
            there = self.servers.get(to)
            if there is None:
                return

            async def work() -> None:
                reply: bytes | RequestError
                try:
                    request = LEASES_KEEPALIVE.request.decode(payload)
                    answer = await there.lease_calls.handle_keepalives(request)
                    reply = LEASES_KEEPALIVE.reply.encode(answer)
                except RequestError as error:
                    reply = error
                self.network.carry(to, server.id, lambda: settle(reply))

            there.spawn(work())

        self.network.carry(server.id, to, arrive)
        return answer
