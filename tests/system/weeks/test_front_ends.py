"""What the model demands of front ends, and one real week of them."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.support.logs import log_tail
from tests.support.waiting import wait_until
from tests.system.weeks.front_ends import FrontEndModel
from tests.system.weeks.launch import STORY, launch, why_unavailable
from tests.system.weeks.model import EVERYONE, Condition, Effect, Harm
from tests.system.weeks.plan import Week
from tests.system.weeks.verdicts import Verdict

WEEK = (
    "three/postgres 1 frozen-disk:leader+2 partition:leader+1 database-crash all-images "
    "database-vanishes+1 lost-disk:a database-restart dead-page:leader"
)
TIE = "standby/users/postgres 3895968 damaged-page:a+1 damaged-page:a+1 one-way:leader+1"


def three(*conditions, **harms):
    model = FrontEndModel(members=set("abc"), conditions=list(conditions), harms=harms)
    model.voters = model.members - model.absent
    return model


def test_last_healthy_front_end_must_write():
    model = three(
        Condition("partition", "a", Effect.ISOLATES), Condition("frozen-disk", "b", Effect.IMPAIRS)
    )
    assert (model.writers, model.outvoted) == ({"c"}, {"a"})


def test_no_front_end_may_serve_without_the_database():
    model = three(Condition("database-down", EVERYONE, Effect.ISOLATES))
    assert (model.writers, model.outvoted) == (set(), set("abc"))


@pytest.mark.parametrize("harm", Harm)
def test_no_harm_to_caches_excuses_a_loss(harm):
    assert three(a={harm}, b={harm}).limit_of("c", harm) is None


def test_only_a_damaged_cache_excuses_an_exit():
    model = three(a={Harm.FORGOT}, b={Harm.ROLLBACK}, c={Harm.STORE})
    assert model.writers == {"a", "b"}
    assert set(filter(model.may_exit, model.members)) == {"c"}


@pytest.mark.nightly(part="weeks")
@pytest.mark.timeout(900)
def test_week_of_front_ends_is_clean_and_leaves_no_database(tmp_path):
    week = Week.parse(WEEK)
    if reason := why_unavailable(week.variants):
        pytest.skip(reason)
    result = launch(week, tmp_path)
    assert result.verdict == Verdict.CLEAN, log_tail(tmp_path / STORY)
    assert result.taken == [turn.step for turn in week.turns]
    assert not result.limits
    data = re.search(r"postgres -D (\S+)", (tmp_path / "processes.txt").read_text())[1]
    assert not Path(data).exists()
    wait_until(lambda: subprocess.run(["pgrep", "--full", data], check=False).returncode == 1, 60)


@pytest.mark.nightly(part="weeks")
@pytest.mark.timeout(900)
def test_repair_of_the_writer_ends_a_tie_of_two_front_ends(tmp_path):
    """The seed flips a bit in the writer's table of users, which has no checksum."""
    week = Week.parse(TIE)
    if reason := why_unavailable(week.variants):
        pytest.skip(reason)
    result = launch(week, tmp_path)
    assert result.verdict == Verdict.CLEAN, log_tail(tmp_path / STORY)
    assert "the operator repairs the writer" in (tmp_path / STORY).read_text()
