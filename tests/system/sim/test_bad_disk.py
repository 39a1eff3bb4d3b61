"""One member's disk loses acknowledged entries at its crashes, and the cluster loses none.

The member restarts as `salvage.py` leaves it. The last test removes each half of that rule, and
the simulation must find the loss.
"""

from collections.abc import Iterable
from random import Random
from unittest.mock import patch

import pytest

from raft.core import HardState
from raft.core.replica import Replica
from raft.core.types import NOBODY
from raft.interface import Index, Term
from tests.raft.core.memory_log import MemoryLog
from tests.support.seeds import seeds
from tests.system.sim.disk import MemoryDisk
from tests.system.sim.failures import Failures
from tests.system.sim.simulation import Failure, Simulation

SEEDS = 60
BAD_MEMBER = 1


class BadDisk(MemoryDisk):
    """At every second crash, the log loses some of the entries that the store lacks."""

    term_step = 1

    def __init__(self, good: MemoryDisk, random: Random) -> None:
        super().__init__(good._log, good.hard_state, good.store)
        self.random = random
        self.damages = 0

    def crash(self, finished: int, *, power: bool) -> None:
        super().crash(finished, power=power)
        store, log, hard = self.store, self._log, self._hard_state
        if log.last_index == store.index or self.random.random() < 0.5:
            return
        self.damages += 1
        last = Index(self.random.randrange(store.index, log.last_index))
        self.make_checkpoint()
        self._log = MemoryLog(store.index, store.term)
        if last > store.index:
            self._log.write(log.entries(Index(store.index + 1), last, 1 << 30))
        self.refill_term = Term(hard.term + self.term_step)
        vote = NOBODY if self.term_step else hard.vote
        self._hard_state = HardState(self.refill_term, vote, min(hard.commit, last))


def change_above_three_voters(failures: Failures, change=Failures._change) -> None:
    """With fewer voters nobody could refill the log, and a start is refused."""
    leader = failures.leader()
    if leader is not None and len(leader.replica.membership.voters) > 3:
        change(failures)


def damages_survived(chosen: Iterable[int]) -> int:
    """Run the seeds with three voters or more. Raises `Failure`."""
    damages = 0
    for seed in chosen:
        simulation = Simulation(seed, files=False, full_stack=False)
        if len(simulation.membership.voters) < 3:
            continue
        member = simulation.members[BAD_MEMBER]
        member.disk = disk = BadDisk(member.disk, Random(seed))
        with patch.object(Failures, "_change", change_above_three_voters):
            simulation.run()
        assert not member.replica.awaits_refill or BAD_MEMBER not in simulation.clients.only
        damages += disk.damages
    return damages


@pytest.mark.long
@pytest.mark.seeded
def test_one_bad_disk_loses_no_committed_entry() -> None:
    assert damages_survived(seeds(2 * SEEDS, failed=[16537706])) > 50


@pytest.mark.nightly(part="simulation")
@pytest.mark.parametrize(
    "bug",
    [
        pytest.param(patch.object(Replica, "awaits_refill", False), id="vote at once"),
        pytest.param(patch.object(BadDisk, "term_step", 0), id="stay in the term"),
    ],
)
def test_simulation_finds_a_damaged_member_that_breaks_the_rule(bug) -> None:
    with bug, pytest.raises(Failure, match=r"Unsafe|InvariantBroken"):
        damages_survived(range(SEEDS))
