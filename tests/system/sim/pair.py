"""Runs in which the cluster is mostly a pair with a tie-breaker.

The core, `issue` and `claim` are the production ones. When to claim and renew is modelled, and is
reckless while the failures last, since safety must not depend on it. After the failures each voter
loses its power in turn, and the other must serve the clients.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from kvshim.cluster.membership.tie_breaker_messages import BallotState
from kvshim.cluster.tie_breaker import ballots
from raft.core import ChangeKind, ConfChange, Entry, EntryKind, MemberId, Role
from raft.core.membership import has_caught_up
from raft.core.messages import InstallSnapshot, Message
from tests.system.sim.damage import DamageSimulation, NeedsOperator
from tests.system.sim.destination import (
    FAILED,
    FILES,
    LATE_US,
    SimulatedDestination,
    Steps,
    complete,
)
from tests.system.sim.failures import Profile
from tests.system.sim.history import NEVER_US
from tests.system.sim.member import TICK_US, Member
from tests.system.sim.safety import Unsafe
from tests.system.sim.simulation import Simulation

FIRST_BALLOT = 1 << 63
READY_US = 15_000_000
FAILOVER_US = 5_000_000


@dataclass(slots=True)
class Memory:
    """What one life of a member knows."""

    won: set[int] = field(default_factory=set)
    is_busy: bool = False


class PairSimulation(Simulation):
    """`counts` says what has happened in the run."""

    voter_counts = (2, 2, 2, 3)
    spare_counts = (1,)

    def __init__(self, seed: int, **kind: Any) -> None:
        super().__init__(seed, **kind)
        self.counts: Counter[str] = Counter()
        self.destination = SimulatedDestination(self.world, self.counts)
        self._newest = self.membership
        self._memberships = {1: self.membership}
        """By the index of each committed entry."""
        self._winners: dict[int, int] = {}
        self._memories: dict[tuple[int, int], Memory] = {}
        self._growth_attempts = 0
        """A third voter needs several in a row, since the first ones close the ballots."""
        self._recklessness = self.world.random.choice((0.02, 0.1, 0.3))
        self.safety.on_commit = partial(self._on_commit, self.safety.on_commit)
        for number in self.members:
            self._step(self.members[number])

    def _on_commit(self, forward: Callable[[Entry], None], entry: Entry) -> None:
        forward(entry)
        if entry.kind is EntryKind.CONF_CHANGE:
            old, new = self._newest, self._newest.after(ConfChange.decode(entry.data))
            self._newest = new
            self.counts[f"{len(old.voters)} to {len(new.voters)} voters"] += (
                old.voters != new.voters
            )
            self.counts["winner drops the other"] += bool(old.ballots) and old.voters != new.voters
        self._memberships[entry.index] = self._newest

    def _deliver(self, message: Message, data: object) -> None:
        if isinstance(message, InstallSnapshot):
            meta = message.snapshot
            assert meta.membership == self._memberships[meta.index], "a snapshot has other members"
            self.counts["snapshot with ballots"] += bool(meta.membership.ballots)
        super()._deliver(message, data)

    # -- each member's tie-breaker

    def _step(self, member: Member) -> None:
        world, failures = self.world, self.failures
        is_hasty = failures.profile is Profile.CHURN and not failures.stopped
        world.after(world.between(0, 10_000 if is_hasty else 100_000), lambda: self._step(member))
        if not member.up or member.paused_until_us > world.now_us or self._memory(member).is_busy:
            return
        if not member.replica.leader or self._is_reckless():
            self._claim(member)
        elif member.replica.role is Role.LEADER:
            if len(member.replica.membership.voters) == 2:
                self._renew(member)
            elif failures.stopped or world.chance(0.3):
                self._form_pair(member)

    def _claim(self, member: Member) -> None:
        r, won = member.replica, self._memory(member).won
        wanted = [ballot for ballot in r.membership.ballots if ballot not in won]
        if not wanted or r.awaits_refill or member.id not in r.membership.voters:
            return
        ballot = wanted[-1 if self._is_reckless() else 0]

        def done(state: object) -> None:
            self.counts[f"claim: {state}"] += 1
            if state is BallotState.CLAIMED:
                if self._winners.setdefault(ballot, member.id) != member.id:
                    raise Unsafe(f"ballot {ballot} has two winners")
                won.add(ballot)
                member.run(lambda node: node.report_won(frozenset(won)))

        self._run_steps(member, ballot, ballots.claim(FILES, member.id, _partner(member)), done)

    def _renew(self, leader: Member) -> None:
        now = leader.replica.membership
        if self._growth_attempts and not self.failures.stopped:
            self._growth_attempts -= 1
            kind = ChangeKind.PROMOTE if now.learners else ChangeKind.ADD_VOTER
            for third in set(self.members) - now.voters - leader.removed():
                self._propose(leader, kind, third)
        elif self._is_reckless():
            self._change_recklessly(leader)
        elif has_caught_up(leader.replica, _partner(leader)):
            if len(now.ballots) > 1:
                self._propose(leader, ChangeKind.CLOSE_BALLOT, now.ballots[0])
            elif not all(self._can_win(voter, now.ballots) for voter in now.voters):
                self._open(leader)

    def _change_recklessly(self, leader: Member) -> None:
        now, choice = leader.replica.membership, self.world.random.choice
        kind = choice((ChangeKind.CLOSE_BALLOT, ChangeKind.PROMOTE, ChangeKind.DEMOTE))
        if not now.ballots or self.world.chance(0.3):
            self._open(leader)
        elif kind is ChangeKind.PROMOTE:
            self._growth_attempts = 6
        else:
            ids = now.ballots if kind is ChangeKind.CLOSE_BALLOT else now.members
            self._propose(leader, kind, choice(ids))

    def _open(self, leader: Member) -> None:
        ballot = FIRST_BALLOT + len(self.destination.folders)
        self.destination.folders[ballot] = {}

        def done(result: object) -> None:
            if result is not FAILED:
                self._propose(leader, ChangeKind.OPEN_BALLOT, ballot)

        voters = sorted(leader.replica.membership.voters)
        self._run_steps(leader, ballot, ballots.issue(FILES, voters), done)

    def _form_pair(self, leader: Member) -> None:
        now, self._growth_attempts = leader.replica.membership, 0
        other = self.world.random.choice(sorted(set(self.members) - leader.removed() - {leader.id}))
        if len(now.voters) > 2:
            self._propose(leader, ChangeKind.DEMOTE, other)
        else:
            self._propose(
                leader, ChangeKind.PROMOTE if now.learners else ChangeKind.ADD_LEARNER, other
            )

    def _propose(self, member: Member, kind: ChangeKind, number: int) -> None:
        change = ConfChange(kind, MemberId(number))
        self.failures._ask(member, lambda node: node.propose_change(change))

    def _run_steps(
        self, member: Member, ballot: int, steps: Steps, done: Callable[[object], None]
    ) -> None:
        memory = self._memory(member)

        def end(result: object) -> None:
            memory.is_busy = False
            done(result)

        memory.is_busy = True
        self.destination.run(member, ballot, steps, end)

    def _memory(self, member: Member) -> Memory:
        return self._memories.setdefault((member.id, member.life), Memory())

    def _is_reckless(self) -> bool:
        return not self.failures.stopped and self.world.chance(self._recklessness)

    def _can_win(self, voter: int, open_ballots: tuple[int, ...]) -> bool:
        folders = [dict(self.destination.folders[ballot]) for ballot in open_ballots]
        states = {complete(ballots.inspect(FILES, voter), folder) for folder in folders}
        return bool(states) and states <= {BallotState.OPEN, BallotState.CLAIMED}

    # -- before and after the failures

    def _prepare(self) -> None:
        self.failures.stopped = True
        self._within(FAILOVER_US, self._is_ready)
        self.failures.stopped = False

    def _end_failures(self) -> None:
        super()._end_failures()
        self.destination.faults.clear()
        self.clients.pause_us, self.clients.patience_us = (100_000, 500_000), 300_000
        if self.full_stack is not None:
            self.full_stack.keep_leader()
        self.world.run_until(self.world.now_us + LATE_US)
        self._wait_until_ready()
        for number in self.world.random.sample(sorted(self._newest.voters), 2):
            victim = self.members[number]
            self.clients.only = [_partner(victim)]
            victim.stop(power=True)
            serves = partial(self._serves, len(self.clients.history.operations))
            assert self._within(FAILOVER_US, serves), f"the pair does not continue without {number}"
            self.counts["failover"] += 1
            victim.start()
            self._wait_until_ready()

    def _serves(self, first: int) -> bool:
        """Have a write and a read succeeded, from this operation on?"""
        later = self.clients.history.operations[first:]
        return len({each.is_put for each in later if each.end_us != NEVER_US}) == 2

    def _wait_until_ready(self) -> None:
        assert self._within(READY_US, self._is_ready), "the pair gets no unspent ballot"

    def _is_ready(self) -> bool:
        now, last = self._newest, self.safety.first + len(self.safety.committed) - 1
        return len(now.ballots) == 1 and all(
            member.replica.membership == now
            and member.replica.leader
            and member.replica.log.applied == member.replica.log.last_index == last
            and not member.replica.awaits_refill
            and not self._memory(member).is_busy
            and self._can_win(member.id, now.ballots)
            for member in map(self.members.get, now.voters)
        )

    def _within(self, span_us: int, holds: Callable[[], bool]) -> bool:
        for _ in range(span_us // TICK_US):
            self.world.run_until(self.world.now_us + TICK_US)
            if holds():
                return True
        return False


class DamagedPairSimulation(PairSimulation, DamageSimulation):
    """A damaged voter of two must heal if the other can win the ballots."""

    def _prepare(self) -> None:
        super()._prepare()
        self._later()  # the damage has ended too while the failures were stopped

    def _can_refill(self, damaged: set[int]) -> bool:
        now = self._newest
        return super()._can_refill(damaged) or any(
            self.members[voter].disk.store.membership == now and self._can_win(voter, now.ballots)
            for voter in now.voters - damaged
        )

    def _wait_until_ready(self) -> None:
        if not self._within(READY_US, self._is_ready) and not self._can_refill(self._damaged()):
            raise NeedsOperator
        super()._wait_until_ready()

    def _on_commit(self, forward: Callable[[Entry], None], entry: Entry) -> None:
        super()._on_commit(forward, entry)
        if self._newest.ballots and self._newest.voters & self._damaged():
            self.counts["commit beside a damaged voter"] += 1


def _partner(member: Member) -> MemberId:
    (other,) = member.replica.membership.voters - {member.id}
    return other
