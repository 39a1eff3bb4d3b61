"""Front ends keep their promises, whatever happens to PostgreSQL (docs/dev/suites.md).

`HISTORY` replaces the steps of the short history. `HISTORIES_SEEDS` is the number of random ones.
"""

import os
from pathlib import Path

import pytest

from tests.support.seeds import seeds
from tests.system.database_histories.history import given, play, seeded

SHORT = (
    "hosts: start a b, backup, standby sync, set all, promote crash running, old-returns,"
    " restart a, restore pitr 0 running"
)
SEEDS = int(os.environ.get("HISTORIES_SEEDS", "12"))
STEPS = 14


@pytest.mark.long
@pytest.mark.timeout(600)
def test_short_history_breaks_no_promise(tmp_path: Path) -> None:
    play(*given(os.environ.get("HISTORY", SHORT)), tmp_path)


@pytest.mark.nightly(part="databases")
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", seeds(SEEDS, failed=[7967010]))
def test_random_history_breaks_no_promise(seed: int, tmp_path: Path) -> None:
    play(*seeded(seed, STEPS), tmp_path)
