"""Random histories find the gravest faults of 0.2.0 when these are put back."""

from pathlib import Path

import pytest

from tests.system.database_histories.history import play, seeded
from tests.system.database_histories.model import Violation
from tests.system.database_histories.planted import PLANTED, program

SEEDS_MAX = 5
STEPS = 8


@pytest.mark.nightly(part="databases")
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", PLANTED)
def test_random_histories_find_the_planted_fault(name: str, tmp_path: Path) -> None:
    planted = PLANTED[name]

    def play_seeds() -> None:
        for seed in range(SEEDS_MAX):
            _, script = seeded(seed, STEPS, planted.steps)
            play(planted.route, script, tmp_path / str(seed), program(name))

    with pytest.raises(Violation) as caught:
        play_seeds()
    if caught.value.check != planted.check:
        raise caught.value
