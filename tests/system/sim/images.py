"""A run in which any members get older images of their disks, without a sign of it.

Raft's guarantees end there. What remains is checked: no store mixes two histories or loses a write,
and a member that has recorded a fork changes and serves nothing. Logs are compacted only after the
members have met again, since a member that is first reached later cannot notice a fork.
"""

from collections import Counter
from dataclasses import replace

from raft.core import Entry, Ready
from raft.core.replica import Replica
from tests.raft.core.legal_states import check_state
from tests.system.sim.damage import FragileDisk
from tests.system.sim.failures import Profile
from tests.system.sim.member import Member
from tests.system.sim.safety import Unsafe
from tests.system.sim.simulation import CLIENTS, Simulation

AWAY_US = 450_000
"""Longer than any delay: the transport keeps no messages of or for a process that has ended."""


class ImageDisk(FragileDisk):
    """Keeps its whole log until `compact`."""

    def cut_log(self, keep: int) -> None: ...

    def compact(self) -> None:
        self.make_checkpoint()
        super().cut_log(0)


class ImageMember(Member):
    away_until_us = 0

    def start(self) -> None:
        if not self.up and self.world.now_us >= self.away_until_us:
            super().start()


class Lineage:
    """Takes the place of `Safety`."""

    def __init__(self, members: dict[int, Member]) -> None:
        self._members = members
        self._before: dict[tuple[int, int, bytes], frozenset[int]] = {}

    def stepped(self, member: int, life: int, r: Replica) -> None:
        if r.fork is not None and (r.leader or r.log.last_index != r.fork.last_index):
            raise Unsafe(f"{member} follows a leader in spite of {r.fork}")
        check_state(r)

    def writes(self, member: int, r: Replica, ready: Ready) -> None:
        if ready.snapshot is not None:
            own = self._members[member]
            if lost := own.disk.store.seen - own.snapshots[ready.snapshot].seen:
                raise Unsafe(f"a snapshot overwrites the commands {lost} of {member}")

    def applies(self, member: int, entry: Entry) -> None:
        if entry.data and not entry.kind:
            seen = frozenset(self._members[member].disk.store.seen)
            if self._before.setdefault((entry.index, entry.term, entry.data), seen) != seen:
                raise Unsafe(f"{member} applies {entry} to another history")


class ImageSimulation(Simulation):
    """`run` returns what has happened."""

    def __init__(self, seed: int, voters: int, *, traced: bool = False) -> None:
        self.voter_counts, self.spare_counts = (voters,), (1,)
        super().__init__(seed, traced=traced, files=False, full_stack=False)
        self.counts: Counter[str] = Counter()
        self.failures.profile, self.failures.removals = Profile.MIXED, 0
        self.clients.pause_us = (2_000, self.world.random.choice((80_000, 1_500_000)))
        lineage = Lineage(self.members)
        for number, good in self.members.items():
            disk = ImageDisk(good.disk.log, good.disk.hard_state, good.disk.store)
            options = replace(good.options, repairs_rollback=True)
            self.members[number] = ImageMember(
                self.world, self.network, lineage, options, disk, good.speed, good.tell
            )

    def _add(self, number, options, *, newcomer: bool) -> None:
        """The last member is a standby from the start."""
        self.membership = replace(self.membership, learners=frozenset({self.voter_counts[0] + 1}))
        super()._add(number, options, newcomer=False)

    def _run(self) -> Counter[str]:
        members = list(self.members.values())
        for member in members:
            member.start()
        self.clients.start(CLIENTS)
        self.failures.start()
        for _ in range(2):
            self._roll_back_some(members)
        self._pass(self.world.between(AWAY_US, 2_000_000))
        self.failures.mend()
        self._pass(4_000_000)
        forked = [member for member in members if member.disk.fork is not None]
        self.counts["fork" if forked else "no fork"] += 1
        for member in members:
            member.disk.compact()
        for member in forked:
            member.stop(power=True)
            member.start()
        self._pass(1_000_000)
        self.clients.stopped = True
        self._pass(1_000_000)
        self._check_equal()
        return self.counts

    def _roll_back_some(self, members: list[ImageMember]) -> None:
        random = self.world.random
        self._pass(self.world.between(AWAY_US, 2_000_000))
        kind, images = random.choice(("stopped image", "live image")), []
        for member in random.sample(members, random.randint(1, len(members))):
            if kind == "stopped image" and member.up:
                member.stop(power=False)
                member.disk.make_checkpoint()
            images.append((member, member.disk.image()))
            member.start()
        self._pass(self.world.between(200_000, 2_000_000))
        for member, image in images:
            self.world.say(member.id, "gets its", kind)
            self.counts[kind] += 1
            member.stop(power=True)
            member.disk, member.away_until_us = image, self.world.now_us + AWAY_US
            self.world.after(AWAY_US, member.start)

    def _pass(self, span_us: float) -> None:
        self.world.run_until(self.world.now_us + int(span_us))

    def _check_equal(self) -> None:
        """A member that follows a leader has its data."""
        for member in self.members.values():
            leader = self.members.get(member.replica.leader, member)
            if leader.node.confirmed and not member.disk.store.seen <= leader.disk.store.seen:
                raise Unsafe(f"{member.id} follows {leader.id}, which lacks its writes")
