"""Simulated pairs with a tie-breaker stay safe, and either voter can continue alone.

The destination loses, delays and misapplies requests.
"""

import pytest

from tests.support.planted import patched
from tests.support.seeds import seeds
from tests.system.sim import ballot_bugs as bugs
from tests.system.sim.pair import DamagedPairSimulation, PairSimulation
from tests.system.sim.simulation import Failure

pytestmark = pytest.mark.timeout(600)
nightly = pytest.mark.nightly(part="simulation")

IN_CI = 8
"""One of eight seeds has the log on files, and another has the store too."""
CHUNKS = [
    pytest.param(
        seeds(done + IN_CI)[done:], marks=nightly if done else pytest.mark.long, id=str(done)
    )
    for done in range(0, 96, IN_CI)
]


@pytest.mark.seeded
@pytest.mark.parametrize("chunk", CHUNKS)
def test_pairs_stay_safe_and_fail_over(chunk: list[int]):
    for seed in chunk:
        PairSimulation(seed).run()


@pytest.mark.seeded
@pytest.mark.parametrize("chunk", CHUNKS)
def test_damaged_voter_heals_if_the_other_can_win(chunk: list[int]):
    for seed in chunk:
        DamagedPairSimulation(seed).survive()


@nightly
def test_runs_of_pairs_cover_all_faults_and_changes():
    missing = {
        *("slow request", "lost request", "late request", "lost reply", "lost file"),
        *("ignored condition", "snapshot with ballots", "commit beside a damaged voter"),
        *("1 to 2 voters", "2 to 3 voters", "3 to 2 voters", "winner drops the other"),
        *("rollback that a heartbeat reveals", "damaged log", "failover", "healed"),
    }
    for seed in range(300):
        if missing:
            missing -= DamagedPairSimulation(seed).survive().keys()
    assert not missing


@nightly
def test_run_of_a_pair_replays_exactly():
    assert PairSimulation(1).run() == PairSimulation(1, traced=True).run()


@nightly
@pytest.mark.parametrize(
    ("bug", "found_as"),
    [
        (bugs.two_winners, "two winners"),
        (bugs.elect_alone, "Unsafe"),
        (bugs.commit_alone, "Unsafe"),
        (bugs.read_alone, "not linearizable"),
        (bugs.commits_ignore_wins, "does not continue"),
        (bugs.reads_ignore_wins, "does not continue"),
    ],
)
def test_runs_of_pairs_find_a_planted_bug(bug, found_as: str):
    with patched(bug()), pytest.raises(Failure, match=found_as):
        all(PairSimulation(seed, files=False).run() for seed in range(300))


@nightly
def test_runs_on_the_real_store_find_a_snapshot_without_ballots():
    with (
        patched(bugs.store_snapshot_drops_ballots()),
        pytest.raises(Failure, match="other members"),
    ):
        all(PairSimulation(seed, full_stack=True).run() for seed in range(30))
