"""Two histories never mix. In all other simulations, `Safety` rejects any recorded fork.

Any members may return to old disk images. No store may then lose a write to a snapshot.
"""

from collections import Counter
from unittest.mock import patch

import pytest

from raft.core import forks
from raft.core.messages import AppendResponse
from tests.support.seeds import seeds
from tests.system.sim.images import ImageDisk, ImageSimulation
from tests.system.sim.simulation import Failure, Simulation


@pytest.mark.seeded
@pytest.mark.parametrize(
    "runs",
    [
        pytest.param(40, marks=pytest.mark.long),
        pytest.param(500, marks=[pytest.mark.nightly(part="simulation"), pytest.mark.timeout(600)]),
    ],
)
def test_images_on_any_members_never_mix_two_histories(runs: int) -> None:
    counts = sum((ImageSimulation(seed, 1 + seed % 5).run() for seed in seeds(runs)), Counter())
    assert set(counts) == {"stopped image", "live image", "fork", "no fork"}


def acknowledge(r, member) -> None:
    r.send_after_persist(AppendResponse(r.id, member, r.term, r.log.commit))


BUGS = {
    "forget the fork": patch.object(ImageDisk, "start", lambda disk: setattr(disk, "fork", None)),
    "acknowledge without asking": patch.object(forks, "ask", acknowledge),
}


@pytest.mark.nightly(part="simulation")
@pytest.mark.timeout(600)
@pytest.mark.parametrize("bug", BUGS)
def test_simulation_finds_a_bug_in_the_handling_of_forks(bug: str) -> None:
    with BUGS[bug], pytest.raises(Failure, match="Unsafe"):
        sum((ImageSimulation(seed, 1).run() for seed in range(500)), Counter())


@pytest.mark.nightly(part="simulation")
def test_simulation_finds_a_late_probe_that_is_taken_for_proof() -> None:
    def trust_the_end(r, m) -> None:
        if 0 < m.last_index < r.log.commit:
            forks.record(r, m.sender, r.log.commit, "its log is shorter")

    with (
        patch.object(forks, "check_request", trust_the_end),
        pytest.raises(Failure, match="false alarm"),
    ):
        sum(Simulation(seed, files=False).run().events for seed in range(100))
