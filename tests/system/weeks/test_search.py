"""How weeks are chosen, shortened and counted."""

import pytest

from tests.support.datastore import REPOSITORY
from tests.system.weeks import results
from tests.system.weeks.__main__ import main
from tests.system.weeks.plan import Week, choose
from tests.system.weeks.setups import SIZES
from tests.system.weeks.shrink import shrink
from tests.system.weeks.steps import STEPS
from tests.system.weeks.verdicts import Result, Verdict


def test_seeds_choose_every_shape_and_step_and_their_lines_replay():
    weeks = [choose(seed) for seed in range(500)]
    assert {week.shape for week in weeks} == set(SIZES)
    assert {turn.step for week in weeks for turn in week.turns} == set(STEPS)
    assert [Week.parse(str(week)) for week in weeks] == weeks == list(map(choose, range(500)))
    assert {turn.step for turn in choose(0, ["partition"]).turns} == {"partition"}


def test_shrinking_keeps_the_steps_that_must_overlap():
    def fails(week):
        return {"share-hung", "switch-off"} <= {turn.step for turn in week.turns}

    week = Week.parse("three 1 kill:a+1 share-hung+3 scrub switch-off join pause:b compaction")
    assert str(shrink(week, fails, 8)) == "three 1 share-hung+1 switch-off"


def test_only_fresh_decided_weeks_count_as_clean_in_a_row(tmp_path):
    others = {1: Verdict.FAILED, 3: Verdict.UNDECIDED, 4: Verdict.EXCUSED}
    for at, week in enumerate("abcdebf"):
        results.append(tmp_path / "file", Result(week, others.get(at, Verdict.CLEAN)))
    assert results.clean_in_a_row(results.load(tmp_path / "file")) == 2


@pytest.mark.parametrize(
    "mistake",
    [
        "--jobs=0",
        "--minutes=-1",
        "--minutes=0",
        "--flags=--nonsense",
        '--flags=--name="a',
        "--steps=nonsense",
        f"--into={REPOSITORY / 'Makefile'}",
    ],
    ids=lambda mistake: mistake.partition("/")[0],
)
def test_search_refuses_a_mistake_before_its_first_week(mistake, tmp_path):
    with pytest.raises(SystemExit, match="2"):
        main(["--minutes=0.001", f"--into={tmp_path}", mistake])
    assert not list(tmp_path.iterdir())
