"""How weeks are chosen, shortened and counted."""

from itertools import combinations, product
from pathlib import Path

import pytest

from tests.support.datastore import REPOSITORY
from tests.system.weeks import results
from tests.system.weeks.__main__ import main
from tests.system.weeks.plan import Week, choose
from tests.system.weeks.setups import SIZES, Variant, weighted
from tests.system.weeks.shrink import shrink
from tests.system.weeks.steps import STEPS
from tests.system.weeks.verdicts import Result, Verdict


@pytest.fixture(scope="module")
def weeks():
    return [choose(seed) for seed in range(2000)]


def test_seeds_reach_each_pair_of_shape_variant_and_step_that_makes_sense():
    def pairs(shape, variants, steps):
        setup = shape, *variants
        return {*combinations(setup, 2), *product(setup, steps)}

    possible = set()
    for shape, size in SIZES.items():
        for variants in weighted(shape):
            steps = [name for name, step in STEPS.items() if step.fits(size, variants)]
            possible |= pairs(shape, variants, steps)
    assert {word for pair in possible for word in pair} == {*SIZES, *Variant, *STEPS}
    reached = set()
    for week in map(choose, range(100_000)):
        reached |= pairs(week.shape, week.variants, [turn.step for turn in week.turns])
        if reached >= possible:
            break
    assert reached == possible


def test_a_fifth_of_the_weeks_have_one_node_without_backups(weeks):
    alone = [week for week in weeks if week.shape == "one" and Variant.NO_BACKUPS in week.variants]
    assert len(alone) / len(weeks) == pytest.approx(0.2, abs=0.03)


def test_seeds_and_lines_replay(weeks):
    parsed = [Week.parse(str(week)) for week in weeks[:500]]
    assert parsed == weeks[:500] == list(map(choose, range(500)))


def test_search_can_be_restricted():
    for seed in range(30):
        week = choose(seed, ["remove"], ["one", "three"], ["users", "-flags"])
        assert (week.shape, {turn.step for turn in week.turns}) == ("three", {"remove"})
        assert {"users", "flags"}.intersection(week.variants) == {"users"}


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("one/tls 1", "'tls' is not one of the variants"),
        ("one/bucket/no-backups 1", "choose one of bucket and no-backups"),
        ("pair/no-backups 1", "pair cannot go with no-backups"),
        ("one/bucket 1 share-unmounted", "share-unmounted makes no sense with /bucket"),
        (" one/postgres  1 share-down", "share-down makes no sense with /postgres"),
        ("one/postgres/no-backups 1", "omit no-backups"),
        ("one/dns/dns 1", "only once"),
    ],
)
def test_impossible_line_is_refused(line, reason):
    with pytest.raises(ValueError, match=reason):
        Week.parse(line)


def test_search_says_which_variants_conflict():
    with pytest.raises(ValueError, match="postgres cannot go with 5m"):
        choose(0, wanted=["postgres", "5m"])


def test_shrinking_drops_needless_variants_within_its_tries():
    def fails(week):
        return Variant.USERS in week.variants

    week = Week.parse("three/flags/users/5m 1 kill scrub")
    assert str(shrink(week, fails, 8)) == "three/users 1 kill"
    assert str(shrink(week, fails, 2)) == "three/flags/users/5m 1 kill"


def test_summary_counts_by_setup():
    table = results.by_setup(
        [
            Result("one/users/no-backups 1"),
            Result("one/no-backups 2", limits=["rollback"]),
            Result("three/users 3", Verdict.FAILED),
            Result("one 4", Verdict.UNDECIDED),
        ]
    )
    assert {" ".join(row.split()) for row in table} >= {
        "set-up weeks clean failed undecided excused no limit",
        "all 4 2 1 1 0 50%",
        "users 2 1 1 0 0 100%",
        "one/no-backups 2 2 0 0 0 50%",
        "five 0 0 0 0 0 -",
    }


def test_manual_lists_every_variant():
    page = Path(__file__).with_name("README.md").read_text()
    assert [variant for variant in Variant if f"`{variant}`" not in page] == []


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
        "--variants=nonsense",
        "--variants=bucket no-backups",
        "--steps=nonsense",
        f"--into={REPOSITORY / 'Makefile'}",
    ],
    ids=lambda mistake: mistake.partition("/")[0],
)
def test_search_refuses_a_mistake_before_its_first_week(mistake, tmp_path):
    with pytest.raises(SystemExit, match="2"):
        main(["--minutes=0.001", f"--into={tmp_path}", mistake])
    assert not list(tmp_path.iterdir())
