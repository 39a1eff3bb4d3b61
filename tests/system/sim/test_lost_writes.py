"""No command is applied twice while leaders change under many writes.

The runs use the production code from the proposer down. Messages are lost, late and repeated,
former leaders are elected again, and members miss entries until they need a snapshot.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest

from kvshim.cluster.proposals.proposer import Proposer
from raft.core import CoreOptions, Entry, Ready
from raft.lost_commands import LostCommands
from raft.member import Member
from tests.support.planted import Patch, patched, wrap
from tests.support.seeds import seeds
from tests.system.sim.failures import Profile
from tests.system.sim.member import Speed
from tests.system.sim.network import Weather
from tests.system.sim.simulation import Failure, Simulation

ROUND_US = 600_000


class ChangingLeaders(Simulation):
    """In each round one member hears nothing for a while, and then leadership is transferred."""

    voter_counts = (3,)
    spare_counts = (0,)

    def __init__(self, seed: int) -> None:
        super().__init__(seed, full_stack=True)
        self.failures.profile = Profile.MIXED  # for its length: calm runs outlast the rounds

    def _options(self) -> CoreOptions:
        """With one entry at a time, the log would never catch up with this many writes."""
        return replace(super()._options(), append_bytes_max=1 << 20)

    def _prepare(self) -> None:
        self.failures.stopped = True
        self.network.weather = Weather(loss=0.02, repeat=0.1, slow=0.2, slow_us=(10_000, 80_000))
        self.full_stack.others.pause_us = (2_000, 20_000)
        for member in self.members.values():
            member.speed = Speed(clock=member.speed.clock)
        self.failures._campaign()
        for start_us in range(ROUND_US // 2, 6 * ROUND_US, ROUND_US):
            self.world.after(start_us, self._round)

    def _round(self) -> None:
        deaf = self.world.random.choice(sorted(self.members))
        self.network.cut = {(sender, deaf) for sender in self.members}
        for member in self.members.values():
            self.world.after(0.2 * ROUND_US, member.checkpoint)
        self.world.after(0.3 * ROUND_US, self.network.cut.clear)
        self.world.after(0.8 * ROUND_US, self.failures._transfer)

    def _end_failures(self) -> None:
        super()._end_failures()
        self.full_stack.others.pause_us = (50_000, 100_000)


def propose_again_at_the_election() -> list[Patch]:
    def do(right: Callable[..., None], member: Member, ready: Ready) -> None:
        right(member, ready)
        leader, term = member.core.following
        if leader:
            member.lost.committed([Entry(member.handed, term, b"")])

    return wrap(Member, "do", do)


def propose_again_after_a_snapshot() -> list[Patch]:
    return [(LostCommands, "skipped", lambda _: None)]


def obey_a_refusal_of_a_lost_command() -> list[Patch]:
    return wrap(LostCommands, "withdraw", lambda right, *arguments: right(*arguments) or True)


@pytest.mark.seeded
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "count",
    [
        pytest.param(3, marks=pytest.mark.long),
        pytest.param(30, marks=pytest.mark.nightly(part="simulation")),
    ],
)
def test_lost_commands_are_proposed_again_and_never_applied_twice(count: int) -> None:
    reported: list[bytes] = []

    def note(right: Callable[..., None], proposer: Proposer, lost: Sequence[bytes]) -> None:
        reported.extend(lost)
        right(proposer, lost)

    with patched(wrap(Proposer, "propose_again", note)):
        for seed in seeds(count):
            ChangingLeaders(seed).run()
    assert reported


@pytest.mark.nightly(part="simulation")
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "bug",
    [
        propose_again_at_the_election,
        propose_again_after_a_snapshot,
        obey_a_refusal_of_a_lost_command,
    ],
)
def test_simulation_finds_a_command_that_is_applied_twice(bug: Callable[[], list[Patch]]) -> None:
    def run_seeds() -> None:
        for seed in range(40):
            ChangingLeaders(seed).run()

    with patched(bug()), pytest.raises(Failure, match="TwiceApplied"):
        run_seeds()
