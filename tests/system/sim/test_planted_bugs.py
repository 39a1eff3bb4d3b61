"""The simulation finds each bug of `bugs.BUGS` within some seeds."""

import re
from unittest.mock import patch

import pytest

from raft.core.types import InvariantBroken
from raft.interface import LogDamaged
from tests.system.sim import network
from tests.system.sim.bugs import BUGS, Bug, planted
from tests.system.sim.simulation import Failure, Simulation

SEEDS_MAX = 600


def is_found(bug: Bug) -> bool:
    """Whether a seed shows the bug's violation. An error that is no violation is raised."""
    # `test_durability` has that check. Here it would end the run before a crash does the harm.
    with planted(bug), patch.object(network, "check_message", lambda *_: None):
        for seed in range(bug.first_seed, bug.first_seed + SEEDS_MAX):
            simulation = Simulation(seed, files=bug.files, full_stack=bug.full_stack)
            if simulation.failures.profile is not bug.profile:
                simulation.close()
                continue
            try:
                simulation.run()
            except Failure as failure:
                if not isinstance(failure.__cause__, AssertionError | InvariantBroken | LogDamaged):
                    raise
                violation = str(failure).splitlines()[0]
                print(violation)
                if re.search(bug.found_as, violation):
                    return True
    return False


@pytest.mark.nightly(part="simulation")
@pytest.mark.timeout(600)
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name.replace(" ", "-"))
def test_simulation_finds_the_planted_bug(bug: Bug):
    assert is_found(bug), f"no seed of {SEEDS_MAX} finds: {bug.name} ({bug.rule})"


def test_planted_bugs_are_removed_again():
    for bug in BUGS:
        targets = bug.patches()
        before = [target.__dict__[name] for target, name, _ in targets]
        with planted(bug):
            assert [target.__dict__[name] for target, name, _ in targets] != before
        assert [target.__dict__[name] for target, name, _ in targets] == before
