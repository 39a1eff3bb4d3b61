"""Months in the life of a destination, from a seed (docs/dev/suites.md, "Months of backups").

`MONTHS_SEEDS=200` runs more seeds.
"""

import os

import pytest

from tests.support.seeds import seeds
from tests.system.backup_months.faults import FAULTS
from tests.system.backup_months.generator import run
from tests.system.backup_months.model import Violation

CI_SEEDS = 3
SEEDS = int(os.environ.get("MONTHS_SEEDS", "60"))

NIGHTLY = pytest.mark.nightly(part="simulation")
IN_CI = [pytest.mark.long, pytest.mark.ci]


@pytest.mark.tiny_limits
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(seed, marks=NIGHTLY if CI_SEEDS <= number < SEEDS else IN_CI)
        for number, seed in enumerate(seeds(SEEDS, failed=[11467663, 85439, 752630, 440224]))
    ],
)
def test_backups_keep_their_promises_for_months(seed):
    counts = run(seed)
    print(dict(counts))
    assert counts["restores"] > 0


@NIGHTLY
@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.plant.__name__)
def test_generator_finds_a_planted_fault(fault, monkeypatch):
    fault.plant(monkeypatch)
    with pytest.raises(Violation) as found:
        run(fault.seed)
    assert found.value.check == fault.check
