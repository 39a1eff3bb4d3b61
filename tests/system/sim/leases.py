"""Clients that hold leases in the simulated cluster, and the check that no lease ends too early.

Each client has one lease at a time, renews it at any member for a while and then lets it expire. An
answer promises the time to live from the client's call on. Members' clocks drift, so the promise is
measured by the fastest clock; no member may revoke the lease earlier. A lease that is not renewed
must end. Seconds are those of members' clocks (`process_loop.PACE`).
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from random import Random

from kvshim.base.errors import LeaseNotFound, RequestError
from kvshim.base.types import LeaseID
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.apply.commands import Command
from tests.system.sim.process_loop import PACE
from tests.system.sim.server import Server
from tests.system.sim.world import World

HOLDERS = 6
FIRST_LEASE = 1 << 20
"""The ids of these clients' leases begin here, above those of `tests.system.sim.commands`."""

TTL_SECONDS = (6, 24)
LATE = 0.75
"""The share of a lease's time after which a client renews at the latest. The fastest clock has
counted the whole time at a share of 0.8."""

ABANDONED = 0.1
SECOND_US = 1e6 / PACE
PATIENCE_US = 1_500_000


class EndedEarly(AssertionError):
    """A lease ended before its promised time, or a client was told that an ended lease lives."""


@dataclass(slots=True)
class Promises:
    """The promises to clients, and the leases' ends; `fastest` is a second of the fastest clock."""

    world: World
    fastest: float
    until_us: dict[int, float] = field(default_factory=dict)
    ended_us: dict[int, int] = field(default_factory=dict)
    kept: int = 0

    def promised(self, lease: int, ttl: int, asked_us: int) -> None:
        """A client has got an answer that promises its lease's time to live."""
        if lease in self.ended_us:
            at = self.ended_us[lease]
            raise EndedEarly(f"lease {lease} ended at {at}, but what was asked at {asked_us} lives")
        until = asked_us + ttl * SECOND_US * self.fastest
        self.until_us[lease] = max(self.until_us.get(lease, 0.0), until)
        self.kept += 1

    def ended(self, lease: int) -> None:
        """An expired lease was revoked."""
        now = self.ended_us[lease] = self.world.now_us
        if now < self.until_us.get(lease, 0.0):
            raise EndedEarly(f"lease {lease} ends, promised until {self.until_us[lease]:.0f}")

    def must_be_gone(self, lease: int) -> None:
        """A client was told that its lease does not exist."""
        if lease not in self.ended_us:
            raise EndedEarly(f"lease {lease} is said to be gone, and nobody ended it")


@dataclass(slots=True)
class Holder:
    """One client."""

    world: World
    random: Random
    servers: Mapping[int, Server]
    promises: Promises
    numbers: count[int]
    only: Sequence[int] | None = None
    abandoned: dict[int, tuple[int, int]] = field(default_factory=dict)
    """Leases that are no longer renewed: their time to live, and since when."""
    stopped: bool = False
    _lease: int = 0
    _ttl: int = 0
    _turn: int = 0

    def start(self) -> None:
        """Start the clients."""
        self._soon(self._grant)

    def _soon(self, action: Callable[[], None], most_us: float = 100_000) -> None:
        self.world.after(self.random.uniform(1_000, most_us), action)

    def _grant(self) -> None:
        if self.stopped:
            return
        self._lease, self._ttl = next(self.numbers), self.random.randint(*TTL_SECONDS)
        lease, ttl = self._lease, self._ttl

        async def grant(server: Server) -> int:
            request = rpc_pb2.LeaseGrantRequest(ID=lease, TTL=ttl)
            command = Command("lease_grant", request)
            await server.proposer.propose(command, rpc_pb2.LeaseGrantResponse)
            return ttl

        # The grant failed or has an unknown outcome: the client does not renew the lease.
        self._ask(grant, otherwise=self._grant)

    def _renew(self) -> None:
        if self.stopped:
            return
        if self.random.random() < ABANDONED:
            self.abandoned[self._lease] = self._ttl, self.world.now_us
            self._soon(self._grant)
            return
        lease = self._lease

        async def renew(server: Server) -> int:
            (ttl,) = await server.lease_calls.keep_alive([LeaseID(lease)])
            if not ttl:
                raise LeaseNotFound
            return ttl

        self._ask(renew, otherwise=self._renew)

    def _ask(
        self, call: Callable[[Server], Awaitable[int]], *, otherwise: Callable[[], None]
    ) -> None:
        """Call a random member; `otherwise` runs after an error or a timeout."""
        chosen = sorted(self.servers) if self.only is None else self.only
        there = [self.servers[member] for member in chosen if member in self.servers]
        if not there:
            self._soon(otherwise)
            return
        self._turn += 1
        turn, lease, asked_us = self._turn, self._lease, self.world.now_us

        async def work(server: Server) -> None:
            try:
                ttl = await call(server)
            except LeaseNotFound:
                if self._answered(turn):
                    self.promises.must_be_gone(lease)
                    self._soon(self._grant)
            except RequestError:
                if self._answered(turn):
                    self._soon(otherwise)
            else:
                if self._answered(turn):
                    self.promises.promised(lease, ttl, asked_us)
                    share = LATE if self.random.random() < 0.5 else self.random.uniform(0.05, LATE)
                    due_us = asked_us + share * ttl * SECOND_US
                    self.world.after(max(due_us - self.world.now_us, 0), self._renew)

        def give_up() -> None:
            if self._answered(turn):
                self._soon(otherwise)

        server = self.random.choice(there)
        server.spawn(work(server))
        self.world.after(PATIENCE_US, give_up)

    def _answered(self, turn: int) -> bool:
        """Is this the answer to the current call? It ends the call then."""
        if turn != self._turn:
            return False
        self._turn += 1
        return True
