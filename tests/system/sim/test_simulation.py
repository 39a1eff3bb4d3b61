"""Simulated clusters of the production core with failures: every seed must be safe and recover.

`SIM_SEEDS=5000 pytest tests/system/sim` runs more seeds. A failure names the seed and prints its
trace; `make soak SEED=<seed> SEEDS=1` repeats it exactly.
"""

import os
import re
from collections.abc import Callable
from typing import Any

import pytest

from tests.support import tiny_limits
from tests.support.messages import pattern, wording
from tests.support.seeds import seeds
from tests.system.sim.simulation import Simulation, simulate

pytestmark = pytest.mark.ci

SEEDS = int(os.environ.get("SIM_SEEDS", "500"))
FAILED = (347, 12328103, 85895, 752999)
"""Seeds that once failed. Every run has them."""
CHUNK = 20
IN_CI = 120
"""The number of seeds in CI. `make test-all` runs the rest."""
TINY_SEEDS = 8
FULL = 2
"""A seed with three voters."""

type RecordProperty = Callable[[str, Any], None]


def marks(done: int) -> list[pytest.MarkDecorator]:
    if done >= IN_CI:
        return [pytest.mark.nightly(part="simulation")]
    return [pytest.mark.long]


CHUNKS = [
    pytest.param(seeds(SEEDS)[done : done + CHUNK], marks=marks(done), id=str(done))
    for done in range(0, SEEDS, CHUNK)
] + [pytest.param([seed], id=f"failed-{seed}") for seed in FAILED]


@pytest.mark.timeout(600)
@pytest.mark.seeded
@pytest.mark.parametrize("chunk", CHUNKS)
def test_simulated_clusters_stay_safe_and_recover(
    chunk: list[int], record_property: RecordProperty
):
    reports = [simulate(seed) for seed in chunk]
    events = sum(report.events for report in reports)
    on_files = sum(report.files for report in reports)
    record_property("simulation", (len(reports), on_files, events))
    print(f"seeds {chunk[0]} to {chunk[-1]}: {events} events")


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", seeds(TINY_SEEDS))
def test_full_stack_stays_safe_and_recovers_with_tiny_limits(seed, monkeypatch):
    tiny_limits.lower(monkeypatch)
    Simulation(seed, full_stack=True).run()


@pytest.mark.long
@pytest.mark.timeout(600)
def test_simulation_replays_a_seed_exactly():
    for kind in ({"files": False}, {"files": True}, {"full_stack": True}):
        reports = [Simulation(5, traced=traced, **kind).run() for traced in (False, True, False)]
        assert reports[0] == reports[1] == reports[2]
        assert Simulation(4, **kind).run().digest != reports[0].digest


@pytest.mark.long
def test_simulation_covers_enough_events():
    """A simulation with too few events would find nothing."""
    reports = [Simulation(seed).run() for seed in range(6)]
    assert sum(report.leaders for report in reports) > 30
    assert sum(report.committed for report in reports) > 600
    assert sum(report.operations for report in reports) > 2_000


@pytest.mark.long
def test_full_disk_stops_only_one_member():
    simulation = Simulation(FULL, files=True)
    world, failures = simulation.world, simulation.failures
    failures.stopped = True
    for member in simulation.members.values():
        member.start()
    simulation.clients.start(5)
    world.run_until(3_000_000)
    leader = failures.leader()
    assert leader is not None
    leader.disk.fill()
    world.run_until(8_000_000)
    committed = len(simulation.safety.committed)

    assert not leader.up
    assert re.search(
        pattern(
            wording("raft_log.disk_full", path="…raft.db"),
            wording(
                "raft_log.file_error", path="…raft.db-entries", reason=wording("raft_log.no_space")
            ),
        )
        + "$",
        leader.last_words,
    )
    world.run_until(10_000_000)
    assert len(simulation.safety.committed) > committed + 20

    failures.mend()
    world.run_until(14_000_000)
    simulation.clients.stopped = True
    world.run_until(16_000_000)
    simulation._check_equal()
    simulation.close()
