"""No operator's step loses an acknowledged write, and `kvshim status` is always right."""

from __future__ import annotations

import time
from itertools import count
from pathlib import Path

import pytest

from tests.system.operators.model import Founding
from tests.system.operators.shorten import shorten
from tests.system.operators.step_sequence import RandomSteps, Replay, Story, play

STEPS = 8
STEPS_LONG = 20


@pytest.mark.parametrize("founding", Founding, ids=lambda founding: founding.value)
def test_random_operator_mistakes_lose_no_acknowledged_write(
    founding: Founding,
    tmp_path: Path,
    operators_seconds: float,
    pytestconfig: pytest.Config,
    seed: int,
) -> None:
    line = pytestconfig.getoption("--operators-steps", None)
    if line:
        _require_success(play(founding, tmp_path, Replay.of(line)), "as given")
    elif not operators_seconds:
        _require_success(_try(founding, tmp_path, seed, STEPS), f"seed {seed}")
    else:
        _try_seeds(founding, tmp_path, operators_seconds, seed)


def _try_seeds(founding: Founding, directory: Path, seconds: float, first: int) -> None:
    until = time.monotonic() + seconds
    taken = 0
    for seed in count(first):
        story = _try(founding, directory / str(seed), seed, STEPS_LONG)
        if story.failure is not None:
            story = shorten(story, directory)
        _require_success(story, f"seed {seed}")
        taken += len(story.steps)
        if time.monotonic() > until:
            print(f"{taken} steps")
            return


def _try(founding: Founding, directory: Path, seed: int, steps: int) -> Story:
    print(f"seed {seed}, {founding.value}:")
    return play(founding, directory, RandomSteps(seed, steps))


def _require_success(story: Story, origin: str) -> None:
    if story.failure is not None:
        replay = f"pytest tests/system/operators -k {story.founding.value}"
        replay += f' --operators-steps "{story.line}"'
        raise AssertionError(f"{story.failure}\n({origin}; again: {replay})") from story.failure
