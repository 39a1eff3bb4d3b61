"""A simulated cluster with the production timing, whose members do nothing else while they write.

`BlockingMember` takes the place of `raft.engine`: inputs queue up during a write, `TickScheduler`
counts the time, and `Stalls` speaks for the member meanwhile.
"""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from kvshim.cluster.membership.timing import node_options
from raft.core import CoreOptions, HardState, MemberId, Membership, Node, Role
from raft.core.messages import Message
from raft.interface import Index, Term
from raft.options import NodeOptions, SlowLeadership
from raft.slow_leader import SlowLeader
from raft.stalls import Stalls
from raft.tick_scheduler import TickScheduler
from tests.raft.core.memory_log import MemoryLog
from tests.support.seeds import seeds
from tests.system.sim.clients import Clients
from tests.system.sim.disk import MemoryDisk
from tests.system.sim.machine import Registers
from tests.system.sim.member import Member, Outcome, Speed
from tests.system.sim.network import Network, Weather
from tests.system.sim.safety import Safety
from tests.system.sim.world import World

ADAPTIVE = node_options(100, 1000, given=False)
FIXED = node_options(100, 500, given=True)
"""`--election-timeout=500`, which is also how version 0.2 behaves by default."""

STEP_US = 10_000
FAST = 0.001
HANGS = 3600.0
SEEDS = seeds(int(os.environ.get("SLOW_SEEDS", "2")))


@dataclass(slots=True)
class BlockingMember(Member):
    """See the module."""

    timing: NodeOptions = ADAPTIVE
    _inbox: list[Callable[[Node], None]] = field(default_factory=list)
    _ticks: TickScheduler = field(init=False)
    _stalls: Stalls = field(init=False)
    _slow_leader: SlowLeader = field(init=False)
    ended: list[SlowLeadership] = field(default_factory=list)
    _write_began: float = 0.0

    @property
    def _now(self) -> float:
        return self.world.now_us / 1e6

    def start(self) -> None:
        Member.start(self)
        assert self.node is not None
        self._inbox.clear()
        self._ticks = TickScheduler(self.node, self.timing.tick_seconds, self._now)
        self._stalls = Stalls(self.node, self.timing)
        self._slow_leader = SlowLeader(self.node, self._stalls.followers, self.timing)
        self._later(0, self._stand_in)

    def run(self, action: Callable[[Node], None]) -> None:
        if self.up:
            self._inbox.append(action)
            self._work()

    def receive(self, message: Message, data: object) -> None:
        def step(node: Node) -> None:
            self._ticks.count_elapsed(self._now)
            node.step(message)

        if self.up:
            self._stalls.followers.received([message], self._now)
            for answer in self._stalls.answers([message], self._now):
                self.network.send(answer)
            self.run(step)

    def _tick(self) -> None:
        self._later(STEP_US, self._tick)
        if self._now >= self._ticks.due_at:
            self._work()

    def _stand_in(self) -> None:
        self._later(self.timing.heartbeat_ticks * self.timing.tick_seconds * 1e6, self._stand_in)
        for heartbeat in self._stalls.heartbeats(self._now):
            self.network.send(heartbeat)

    def _work(self) -> None:
        """Take all inputs, then process the Readies."""
        if self.node is None or self.disk.writing or self._pumping:
            return
        self._stalls.begin(self._now)
        self._slow_leader.judge(self._now)
        inbox, self._inbox = self._inbox, []
        for action in inbox:
            action(self.node)
            self.safety.stepped(self.id, self.life, self.replica)
        if ended := self._slow_leader.outcome(self._now):
            self.ended.append(ended)
        self._ticks.advance(self._now)
        self._stalls.inputs_taken(self._now)
        self._finish()

    def _finish(self) -> None:
        self._pump()
        if not self.disk.writing:
            self._stalls.end(self._now)
            self._ticks.reschedule()
            if self._inbox:
                self._later(0, self._work)

    def _pump(self) -> None:
        self._pumping = True
        while self.node is not None and self.node.has_ready() and not self.disk.writing:
            ready = self.node.ready()
            self._stalls.followers.sent(ready.messages, self._now)
            self._handle(ready)
        self._pumping = False

    def _write(self) -> None:
        if self.disk.writing[0][0].must_sync:
            self._write_began = self._now
            Member._write(self)
        else:  # a new commit index alone is not written
            self._written(*self.disk.finish(1))

    def _end_write(self, count: int) -> None:
        self._stalls.wrote(self._now, self._now - self._write_began)
        self._slow_leader.wrote(self._now - self._write_began)
        self._written(*self.disk.finish(count))
        self._finish()

    def _written(self, *readies) -> None:
        assert self.node is not None
        for message in readies[0].after_persist:
            self.network.send(message)
        self.node.persisted(readies[0].number)
        self.safety.stepped(self.id, self.life, self.replica)


class SlowCluster:
    """Voters whose writes take `seconds` each, under the reads and writes of three clients."""

    def __init__(
        self, seed: int, seconds: Sequence[float], timings: Sequence[NodeOptions] = ()
    ) -> None:
        print(f"seed {seed}")
        self.world = World(seed, traced=False)
        self.members: dict[int, BlockingMember] = {}
        self.network = Network(self.world, Weather(), self._deliver, self.members)
        self.safety = Safety(Index(2))
        clients = self.clients = Clients(self.world, self.members)
        clients.pause_us, clients.patience_us = (50_000, 300_000), 7_000_000
        tell = Outcome(clients.applied, clients.read, clients.lost, clients.refused)
        membership = Membership.of(range(1, len(seconds) + 1))
        for number, timing in enumerate(timings or [ADAPTIVE] * len(seconds), start=1):
            options = CoreOptions(
                MemberId(number),
                election_ticks=timing.election_ticks,
                heartbeat_ticks=timing.heartbeat_ticks,
                election_stretch_max=timing.election_stretch_max,
            )
            store = Registers(Index(1), Term(1), membership)
            disk = MemoryDisk(MemoryLog(1, 1), HardState(Term(1), MemberId(0), Index(1)), store)
            member = self.members[number] = BlockingMember(
                self.world, self.network, self.safety, options, disk, Speed(), tell, timing=timing
            )
            self.set_disk(member, seconds[number - 1])
            member.start()
        clients.start(3)

    @property
    def term(self) -> int:
        return max(member.replica.term for member in self.members.values() if member.up)

    def set_disk(self, member: BlockingMember, seconds: float) -> None:
        member.speed.write_us = (seconds * 1e6, seconds * 1.05e6)

    def delay_one_write(self, member: BlockingMember, seconds: float) -> None:
        """Run until the member has begun a write that takes this long."""
        usual = member.speed.write_us
        while member.disk.writing:
            self.run(FAST)
        self.set_disk(member, seconds)
        while not member.disk.writing:
            self.run(STEP_US / 1e6)
        member.speed.write_us = usual

    def others(self, member: BlockingMember) -> list[BlockingMember]:
        return [other for other in self.members.values() if other is not member]

    def run(self, seconds: float) -> None:
        self.world.run_until(self.world.now_us + int(seconds * 1e6))

    def wait_leader(
        self, seconds: float, other_than: BlockingMember | None = None
    ) -> BlockingMember:
        """Run until a member leads the newest term and has committed in it."""
        for _ in range(int(seconds * 1e6 / STEP_US)):
            self.run(STEP_US / 1e6)
            for member in self.members.values():
                is_new = member is not other_than and member.node and member.node.confirmed
                if is_new and member.replica.term == self.term:
                    return member
        raise AssertionError(f"no leader within {seconds} s, in term {self.term}")

    def check_steady(self, leader: BlockingMember, seconds: float) -> None:
        """The leader keeps its term and commits, and clients see a linearizable history."""
        term, committed = self.term, len(self.safety.committed)
        self.run(seconds)
        assert (self.term, leader.replica.role) == (term, Role.LEADER)
        assert len(self.safety.committed) > committed
        assert self.clients.history.violation() is None

    def _deliver(self, message: Message, data: object) -> None:
        self.members[message.to].receive(message, data)
