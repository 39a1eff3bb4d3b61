"""What the model demands of front ends."""

import pytest

from tests.system.weeks.front_ends import FrontEndModel
from tests.system.weeks.model import EVERYONE, Condition, Effect, Harm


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
