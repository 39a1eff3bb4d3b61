"""A run in which disks are rolled back, logs are damaged and stores are lost.

Up to two members are damaged at once, and lose their power during the repair. The core is the
production one; what a start does to the files is modelled.
"""

from bisect import bisect_right
from collections import Counter
from contextlib import suppress
from dataclasses import replace

from raft.core import NOBODY, ConfChange, ConfChangeRefused, EntryKind, HardState, Ready
from raft.core.messages import (
    AppendRequest,
    AppendResponse,
    Heartbeat,
    Message,
    PreVoteResponse,
    VoteResponse,
)
from raft.core.types import UNKNOWN_TERM
from raft.interface import Index, Term
from tests.raft.core.memory_log import MemoryLog
from tests.system.sim.disk import MemoryDisk
from tests.system.sim.failures import Profile
from tests.system.sim.machine import Registers
from tests.system.sim.member import Member
from tests.system.sim.safety import Unsafe
from tests.system.sim.simulation import Failure, Simulation


class NeedsOperator(Exception):
    """Too few voters are intact to refill the others."""


class FragileDisk(MemoryDisk):
    """A disk that can be damaged while its member is down."""

    proof: Heartbeat | None = None
    """The heartbeat that reveals a rollback. It arrives first until the member has written that
    down, because an undetected rollback cannot be handled."""

    @property
    def is_damaged(self) -> bool:
        last_term = self._log.term_at(self._log.last_index)
        return self.proof is not None or last_term < self.refill_term

    def image(self) -> FragileDisk:
        image = type(self)(self._log.copy(), self._hard_state, self._checkpoint.copy())
        image.refill_term, image.fork = self.refill_term, self.fork
        return image

    def lose_entries_after(self, last: Index) -> None:
        """As `raft.storage.salvage` leaves the log."""
        store, log, hard = self.store, self._log, self._hard_state
        self.make_checkpoint()
        self._log = MemoryLog(store.index, store.term)
        if last > store.index:
            self._log.write(log.entries(Index(store.index + 1), last, 1 << 30))
        self._hard_state = HardState(Term(hard.term + 1), NOBODY, min(hard.commit, last))
        self.refill_term = max(self.refill_term, self._hard_state.term)

    def replace_store(self, store: Registers) -> None:
        """The member keeps its term and vote, and its log unless the store supersedes that."""
        log, hard = self._log, self._hard_state
        if store.index > log.last_index or log.term_at(store.index) != store.term:
            log.reset(store.index, store.term)
        if store.term > hard.term:
            self._hard_state = HardState(store.term, NOBODY, hard.commit)
        self.store = store.copy()
        self.make_checkpoint()

    def save_refill_term(self, term: Term) -> None:
        self.refill_term = term

    def _finish_one(self) -> Ready:
        ready = super()._finish_one()
        if ready.refill_term is not None:
            self.proof = None
            self.save_refill_term(ready.refill_term)
        return ready


class FragileMember(Member):
    """A member on a `FragileDisk`. Checks that it keeps the promises that it has forgotten."""

    acknowledged = (Term(0), Index(0))
    """The newest acknowledgement that it has sent in any of its lives."""

    def _written(self, *readies: Ready) -> None:
        for ready in readies:
            if ready.refill_term is not None and ready.refill_term <= self.acknowledged[0]:
                raise Unsafe(f"{self.id} has been in its refill term {ready.refill_term} before")
            for message in ready.after_persist:
                self._check(message)
        super()._written(*readies)

    def _check(self, m: Message) -> None:
        if isinstance(m, AppendResponse):
            if m.term < self.acknowledged[0]:
                raise Unsafe(f"{self.id} sends {m} after {self.acknowledged}")
            self.acknowledged = max(self.acknowledged, (m.term, m.index))
        elif isinstance(m, VoteResponse) and m.granted:
            term, index = self.acknowledged
            committed = self.safety.first - 1 + bisect_right(self.safety.terms, term)
            if self.disk.log.last_index < min(index, committed):
                raise Unsafe(f"{self.id} votes without entries up to {index} that it acknowledged")

    def start(self) -> None:
        super().start()
        if self.disk.proof is not None:
            self.receive(self.disk.proof, None)


class DamageSimulation(Simulation):
    """`counts` says what has happened in the run."""

    def __init__(self, seed: int, *, traced: bool = False) -> None:
        super().__init__(seed, traced=traced, files=False, full_stack=False)
        self.counts: Counter[str] = Counter()
        self._received: dict[int, list[Message]] = {number: [] for number in self.members}
        self._may_damage_majority = self.world.chance(0.2)
        for number, good in self.members.items():
            disk = FragileDisk(good.disk.log, good.disk.hard_state, good.disk.store)
            options = replace(good.options, repairs_rollback=True)
            self.members[number] = FragileMember(
                self.world, self.network, self.safety, options, disk, good.speed, good.tell
            )
        self._images = {number: [each.disk.image()] for number, each in self.members.items()}
        self._later()

    def survive(self) -> Counter[str]:
        """Run. Raises `Failure`, unless all members heal or too few are intact for that."""
        try:
            self.run()
        except Failure as failure:
            if not isinstance(failure.__cause__, NeedsOperator):
                raise
            assert self.clients.history.violation() is None, f"seed {self.seed}"
            return self.counts + Counter(["needs an operator"])
        assert self._damaged().isdisjoint(self.clients.only), f"seed {self.seed} does not heal"
        return self.counts + Counter(["healed"])

    def _ask_members_only(self) -> None:
        if not self._can_refill(self._damaged()):
            raise NeedsOperator
        super()._ask_members_only()

    def _deliver(self, message: Message, data: object) -> None:
        if isinstance(message, AppendRequest | PreVoteResponse):
            self._received[message.to].append(message)
        super()._deliver(message, data)

    def _damaged(self) -> set[int]:
        return {number for number, member in self.members.items() if member.disk.is_damaged}

    def _can_refill(self, damaged: set[int]) -> bool:
        """Are the others a majority, also if they have not learned of the last change?"""
        before = now = self.membership
        for entry in self.safety.committed:
            if entry.kind is EntryKind.CONF_CHANGE:
                with suppress(ConfChangeRefused):
                    before, now = now, now.after(ConfChange.decode(entry.data))
        return all(len(each.voters - damaged) >= each.majority for each in (before, now))

    def _later(self) -> None:
        pause_us = 100_000 if self.failures.profile is Profile.CHURN else 600_000
        self.world.after(self.world.between(0, pause_us), self._strike)

    def _strike(self) -> None:
        if self.failures.stopped:
            return
        self._later()
        random = self.world.random
        up = [member for member in self.members.values() if member.up]
        for member in up:
            self._images[member.id].append(member.disk.image())
        for member in random.sample(up, min(len(up), random.choice((1, 2)))):
            damaged = self._damaged() | {member.id}
            is_allowed = self._may_damage_majority or self._can_refill(damaged)
            if len(damaged) > 2 or not is_allowed or member.disk.proof or not self.safety.committed:
                continue
            member.stop(power=True)
            harms = (self._roll_back, self._roll_back, self._damage_log, self._lose_store)
            harm = random.choice(harms)(member)
            self.world.say(member.id, "suffers:", harm)
            self.counts[harm] += 1
            self.counts["two at once"] += len(self._damaged()) == 2
            member.start()
            old = self._received[member.id]  # a network may repeat these at any time
            for message in random.sample(old, min(len(old), 10)):
                self.network.transmit(message)
            delay_us = self.world.between(0, random.choice((3_000, 100_000, 1_000_000)))
            self.world.after(delay_us, lambda member=member: self._cut_power(member))

    def _cut_power(self, member: Member) -> None:
        if member.up and member.disk.is_damaged and not self.failures.stopped:
            self.counts["power cut in a repair"] += 1
            member.stop(power=True)
            member.start()

    def _roll_back(self, member: Member) -> str:
        disk = member.disk = self.world.random.choice(self._images[member.id]).image()
        leader = self.failures.leader()
        if leader is not None and member.id in leader.replica.progress:
            r = leader.replica
            commit = min(r.progress[member.id].match, r.log.commit)
            if commit > disk.log.last_index and r.term >= disk.hard_state.term:
                disk.proof = Heartbeat(r.id, member.id, r.term, commit, 0)
                return "rollback that a heartbeat reveals"
        disk.refill_term = UNKNOWN_TERM
        return "rollback that the files reveal"

    def _damage_log(self, member: Member) -> str:
        disk = member.disk
        disk.lose_entries_after(self.world.random.randint(disk.store.index, disk.log.last_index))
        return "damaged log"

    def _lose_store(self, member: Member) -> str:
        stores = [each.disk.store for each in self.members.values() if each.up]
        usable = [store for store in stores if store.index >= member.disk.log.first_index - 1]
        if not usable:
            return "nothing"
        member.disk.replace_store(self.world.random.choice(usable))
        return "lost store"
