"""After each fault, status is true, a message arrives, and no surviving write is lost."""

import pytest

from tests.support.planted import planted_program
from tests.system.operators.bad_days import BAD_DAYS
from tests.system.operators.fleet import Fault, formed_fleet
from tests.system.operators.planted import ON_BAD_DAYS
from tests.system.operators.prediction import live_through

IN_CI = ("bad-page-of-1", "reimaged-of-1", "lost-store-of-3")


@pytest.mark.parametrize(
    "day",
    [
        pytest.param(day, id=name, marks=[pytest.mark.long] if name in IN_CI else [])
        for name, day in BAD_DAYS.items()
    ],
)
def test_cluster_heals_or_its_advice_keeps_every_write(day, tmp_path):
    with formed_fleet(tmp_path, day.size) as fleet:
        outcome = live_through(day, fleet)
    print(f"\n{day}: OK after {outcome.seconds:.0f} s and {len(outcome.typed)} commands")
    print(outcome.message.title, outcome.message.body, sep="\n")
    assert day.heals or outcome.typed
    assert all(outcome.typed.count(name) <= day.lines_max for name in outcome.typed)


@pytest.mark.parametrize("name", ON_BAD_DAYS)
def test_bad_day_reveals_the_planted_fault(name, tmp_path):
    day, (edits, kind) = BAD_DAYS[name], ON_BAD_DAYS[name]
    program = planted_program(tmp_path / "source", edits)
    with formed_fleet(tmp_path, day.size, program) as fleet, pytest.raises(Fault) as found:
        live_through(day, fleet)
    assert found.value.kind == kind, found.value
