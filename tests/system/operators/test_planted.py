"""Random operators find faults that real operators have met, when these are planted again."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.system.operators.planted import PLANTED, program
from tests.system.operators.step_sequence import RandomSteps, play

SEEDS_MAX = 5
STEPS = 12


@pytest.mark.parametrize("name", PLANTED)
def test_random_operators_find_the_planted_fault(name: str, tmp_path: Path) -> None:
    planted = PLANTED[name]
    for seed in range(SEEDS_MAX):
        chance = RandomSteps(seed, STEPS, planted.steps)
        story = play(planted.founding, tmp_path / str(seed), chance, program(name))
        if story.failure is not None:
            assert story.kind in planted.found_as, story.failure
            return
    raise AssertionError(f"no seed below {SEEDS_MAX} finds it")
