"""A whole run from one seed: a cluster with failures, then without, and the final checks.

Every fourth seed runs with the production log on files (`tests.system.sim.file_disk`), and every
second of these with all of the production code below the server
(`tests.system.sim.full_stack_member`).
"""

from contextlib import nullcontext
from dataclasses import dataclass
from random import Random
from typing import Any

from raft.core import CoreOptions, HardState, MemberId, Membership, Role
from raft.core.election import GIVE_WAY_TIMEOUTS
from raft.core.messages import Message
from raft.interface import Index, Term
from tests.raft.core.memory_log import MemoryLog
from tests.system.sim.clients import Clients
from tests.system.sim.commands import register_put
from tests.system.sim.disk import Disk, MemoryDisk
from tests.system.sim.failures import PROFILES_WITH_FAILURES, Failures, Profile
from tests.system.sim.file_disk import FileDisk
from tests.system.sim.full_stack import FullStackChecks
from tests.system.sim.full_stack_disk import Files
from tests.system.sim.full_stack_member import FullStackMember
from tests.system.sim.machine import Registers
from tests.system.sim.member import Member, Outcome, Speed
from tests.system.sim.network import Network, Weather
from tests.system.sim.safety import Safety
from tests.system.sim.threadless import threadless
from tests.system.sim.world import World

FAILURES_US = {
    Profile.MIXED: 8_000_000,
    Profile.CHURN: 3_000_000,
    Profile.MOVES: 8_000_000,
    Profile.CALM: 20_000_000,
}
PEACE_US = 6_000_000
ELECTION_TIMEOUT_US_MAX = 1_125_000
"""Nine ticks of the slowest clock."""
GIVE_WAY_US = (GIVE_WAY_TIMEOUTS - 1) * ELECTION_TIMEOUT_US_MAX
"""How much longer than other members a leader that gave way may wait."""
BACKLOG_ENTRIES_MAX = 50
"""The uncommitted entries behind which a client still gets its answer in time."""
BACKLOG_ENTRIES_PER_SECOND_MIN = 50
REST_US = 500_000
CLIENTS = 5
FILES_EVERY = 4
WHOLE_EVERY = 8
WHOLE_TROUBLE_US = 4_000_000
CALM = 0.25
"""The share of these runs that is long and has few failures."""


class Failure(AssertionError):
    """A run broke a property; the text names the seed, which repeats it."""


@dataclass(slots=True)
class Report:
    """The result of a successful run."""

    seed: int
    events: int
    committed: int
    leaders: int
    operations: int
    digest: int
    files: bool
    full_stops: int


class Simulation:
    """A run; see the module."""

    voter_counts: tuple[int, ...] = (1, 2, 3, 3, 3, 3, 4, 5, 5)
    spare_counts: tuple[int, ...] = (0, 1, 2)

    def __init__(
        self,
        seed: int,
        *,
        traced: bool = False,
        files: bool | None = None,
        full_stack: bool | None = None,
    ) -> None:
        self.seed = seed
        if full_stack is None:
            full_stack = files is None and seed % WHOLE_EVERY == WHOLE_EVERY - 1
        self.files = seed % FILES_EVERY == FILES_EVERY - 1 if files is None else files or full_stack
        self.world = World(seed, traced=traced)
        random = self.world.random
        self.members: dict[int, Any] = {}
        self.network = Network(self.world, self._weather(), self._deliver, self.members)
        self.safety = Safety(Index(2))
        self.full_stack = (
            FullStackChecks(self.world, self.members, self.network, seed) if full_stack else None
        )
        self.clients = Clients(self.world, self.members)
        profile = random.choice(PROFILES_WITH_FAILURES)
        # The text is part of the seed: changing it changes every run.
        if full_stack and Random(f"{seed} mood").random() < CALM:
            profile = Profile.CALM
        self.failures = Failures(self.world, self.network, self.members, profile, self.files)
        if profile is Profile.CHURN:
            self.clients.pause_us = (500, 20_000)
            self.clients.patience_us = 60_000
            self.network.weather.slow = random.choice((0.05, 0.3))
            self.network.weather.slow_us = (2_000, 40_000)
            self.failures.churn_us = random.choice((5_000, 20_000, 60_000))
        elif profile is Profile.CALM:
            self.clients.pause_us = (50_000, 500_000)
        voters = random.choice(self.voter_counts)
        spares = random.choice(self.spare_counts)
        learners = random.choice((0, spares))
        old = voters + learners
        self.membership = Membership.of(range(1, voters + 1), range(voters + 1, old + 1))
        options = self._options()
        for number in range(1, voters + spares + 1):
            self._add(number, options, newcomer=number > old)
        if self.full_stack is not None:
            self.clients.command = register_put
            self.safety.on_commit = self.full_stack.committed
            self.full_stack.transfer = self.failures._transfer
            self.failures.removals = 1

    def run(self) -> Report:
        """Run the whole simulation. Raises `Failure`."""
        try:
            with threadless(self.world) if self.full_stack is not None else nullcontext():
                return self._run()
        except Exception as error:
            trace = "\n".join(self.world.trace)
            raise Failure(
                f"seed {self.seed} fails after {self.world.steps} events,"
                f" at {self.world.now_us / 1e6:.6f} s: {type(error).__name__}: {error}\n{trace}"
            ) from error
        finally:
            self.close()

    def close(self) -> None:
        """Remove the files of all members; `run` does it too."""
        for member in self.members.values():
            member.disk.close()

    def _run(self) -> Report:
        for _, member in sorted(self.members.items()):
            member.start()
        self._prepare()
        self.clients.start(CLIENTS)
        self.failures.start()
        failures_us = FAILURES_US[self.failures.profile]
        if self.full_stack is not None:
            self.full_stack.start()
            if self.failures.profile is not Profile.CALM:
                failures_us = WHOLE_TROUBLE_US
        self.world.run_until(self.world.now_us + failures_us)
        self._end_failures()
        failures_us = self.world.now_us
        self.clients.pause_us = (5_000, 120_000)
        self.world.run_until(failures_us + PEACE_US - 4_500_000)
        if self.full_stack is not None:
            self.full_stack.keep_leader()
        backlog = self._backlog()
        # Elections and operations that were under way when the failures ended need some time.
        self.world.run_until(failures_us + PEACE_US - 3_500_000)
        failures_us += self._wait_for_backlog(second_ago=backlog)
        if self._awaits_leader_that_gave_way():
            failures_us += GIVE_WAY_US
            self.world.run_until(self.world.now_us + GIVE_WAY_US)
        self._ask_members_only()
        self.world.run_until(failures_us + PEACE_US - 1_500_000)
        self.clients.stopped = True
        if self.full_stack is not None:
            self.full_stack.calm_down(self.clients.only or [])
        self.world.run_until(failures_us + PEACE_US - REST_US)
        if self.full_stack is not None:
            self.full_stack.rest()
        self.world.run_until(failures_us + PEACE_US)
        self._check_live()
        self._check_equal()
        violation = self.clients.history.violation()
        if violation is not None:
            raise AssertionError(violation)
        return Report(
            self.seed,
            self.world.steps,
            len(self.safety.committed),
            len(self.safety.leaders),
            len(self.clients.history.operations),
            self.world.digest,
            self.files,
            sum(member.disk.full_stops for member in self.members.values()),
        )

    def _prepare(self) -> None:
        """Runs before the clients and the failures start."""

    def _end_failures(self) -> None:
        self.failures.mend()

    def _awaits_leader_that_gave_way(self) -> bool:
        """It campaigns late by design, even if no other member can win."""
        running = [member for member in self.members.values() if member.up]
        return self.failures.leader() is None and any(m.replica.gave_way for m in running)

    def _wait_for_backlog(self, second_ago: int) -> int:
        """Wait while a large backlog shrinks quickly, and return how long that took.

        Slow disks with one entry in flight can leave more entries than `PEACE_US` commits.
        """
        began_us, backlog = self.world.now_us, self._backlog()
        while BACKLOG_ENTRIES_MAX < backlog <= second_ago - BACKLOG_ENTRIES_PER_SECOND_MIN:
            self.world.run_until(self.world.now_us + 1_000_000)
            second_ago, backlog = backlog, self._backlog()
        return self.world.now_us - began_us

    def _backlog(self) -> int:
        leader = self.failures.leader()
        return 0 if leader is None else leader.replica.log.last_index - leader.replica.log.commit

    def _ask_members_only(self) -> None:
        """Let clients call only the cluster's members, so that they get answers."""
        leader = self.failures.leader()
        assert leader is not None, "nobody leads, long after all was mended"
        self.clients.only = leader.replica.membership.members
        if self.full_stack is not None:
            self.full_stack.ask_only(self.clients.only)
        self.clients.patience_us = 500_000
        self.clients.done.clear()

    def _check_live(self) -> None:
        """Liveness: without failures there is a leader, and every client gets answers."""
        leader = self.failures.leader()
        assert leader is not None, "nobody leads"
        assert leader.replica.log.applied == leader.replica.log.last_index, "entries are stuck"
        for client in range(CLIENTS):
            assert self.clients.done.get(client, 0) > 0, f"client {client} gets no answer"

    def _check_equal(self) -> None:
        """All members have the same store."""
        leader = max(
            (m for m in self.members.values() if m.up and m.replica.role is Role.LEADER),
            key=lambda member: member.replica.term,
        )
        if self.full_stack is not None:
            self.full_stack.check(self.safety.committed, leader.replica.membership.members)
            return
        for number in leader.replica.membership.members:
            member = self.members[number]
            assert member.disk.store == leader.disk.store, f"{number} differs from {leader.id}"

    def _deliver(self, message: Message, data: object) -> None:
        self.members[message.to].receive(message, data)

    def _weather(self) -> Weather:
        random = self.world.random
        return Weather(
            loss=random.choice((0.0, 0.01, 0.1)),
            repeat=random.choice((0.0, 0.02, 0.1)),
            slow=random.choice((0.0, 0.02, 0.1)),
        )

    def _options(self) -> CoreOptions:
        random = self.world.random
        return CoreOptions(
            MemberId(1),
            election_ticks=5,
            stuck_ticks=10,
            append_bytes_max=random.choice((1, 1, 60, 1 << 20)),
            inflight_messages_max=random.choice((1, 4, 256)),
            uncommitted_bytes_max=random.choice((50, 1 << 20)),
            apply_bytes_max=random.choice((1, 1 << 20)),
            cache_bytes_max=random.choice((0, 200, 1 << 20)),
            promotion_lag_entries_max=random.choice((0, 5, 1000)),
        )

    def _add(self, number: int, options: CoreOptions, *, newcomer: bool) -> None:
        random = self.world.random
        if newcomer:
            store = Registers(Index(0), Term(0), Membership())
        else:
            store = Registers(Index(1), Term(1), self.membership)
        slow = random.choice((1, 1, 1, 20))
        speed = Speed((200 * slow, 4_000 * slow), (10, 2_000 * slow), random.uniform(0.8, 1.25))
        clients = self.clients
        tell = Outcome(clients.applied, clients.read, clients.lost, clients.refused)
        own_options = options_for(options, number)
        if self.full_stack is not None:
            chance = Random(f"{self.seed} member {number}")
            self.members[number] = FullStackMember(
                self.world,
                self.network,
                self.safety,
                own_options,
                Files(number, chance, None if newcomer else self.membership),
                speed,
                tell,
                chance,
                on_start=self.full_stack.on_start,
            )
            return
        disk: Disk
        if self.files:
            disk = FileDisk(number, Random(f"{self.seed} disk {number}"), store)
        elif newcomer:
            disk = MemoryDisk(MemoryLog(), HardState(), store)
        else:
            hard = HardState(Term(1), MemberId(0), Index(1))
            disk = MemoryDisk(MemoryLog(1, 1), hard, store)
        self.members[number] = Member(
            self.world, self.network, self.safety, own_options, disk, speed, tell
        )


def options_for(options: CoreOptions, number: int) -> CoreOptions:
    """Return the same options for another member."""
    values = {name: getattr(options, name) for name in CoreOptions.__dataclass_fields__}
    return CoreOptions(**(values | {"member_id": MemberId(number)}))


def simulate(seed: int) -> Report:
    """Run a seed. A failing seed runs again, with every message and write in its trace."""
    try:
        return Simulation(seed).run()
    except Failure:
        Simulation(seed, traced=True).run()
        raise
