"""The choice among members' directories never leaves out a committed entry without saying so."""

from dataclasses import replace
from itertools import combinations, product
from pathlib import Path

import pytest

from kvshim.base.errors import KvshimError
from kvshim.store.exchange.replicas import (
    MemberReplica,
    ReplicaChoice,
    ReplicaPosition,
    choose_replica,
)
from tests.support.messages import pattern, says, wording


def replica(member, saved, end=0, *, term=1, voters=(1, 2, 3)) -> MemberReplica:
    """The log ends with the data, unless `end` is given. None stands for damage."""
    position = ReplicaPosition(term, saved)
    log_end = None if end is None else ReplicaPosition(term, end or saved)
    loss = "" if log_end == position else f"loss of {member}"
    return MemberReplica(
        Path(f"m{member}"), "c", member, frozenset(voters), position, log_end, loss
    )


def test_silent_choice_has_every_entry_that_a_majority_logged():
    states = [
        (saved, end, hidden)
        for saved, end, hidden in product((1, 2, 3), (1, 2, 3), (0, 1))
        if saved <= end
    ]
    for cluster in product(states, repeat=3):
        committed = sorted(end for _, end, _ in cluster)[1]
        replicas = [
            replica(member, saved, None if hidden else end)
            for member, (saved, end, hidden) in enumerate(cluster, 1)
        ]
        for given in (some for size in (1, 2, 3) for some in combinations(replicas, size)):
            choice = choose_replica(given)
            assert choice.newest.saved.entry >= committed or choice.loss or choice.doubt, given
            assert bool(choice.doubt) is (len(given) == 1)


def test_later_term_is_newer_than_a_longer_log():
    newest = replica(2, 11, term=2)
    assert choose_replica([replica(1, 50), newest]) == ReplicaChoice(newest)


@pytest.mark.parametrize("end", [None, 21])
def test_intact_majority_makes_the_third_log_needless(end):
    newest = replica(2, 20)
    assert choose_replica([replica(3, 20, end), replica(1, 10), newest]) == ReplicaChoice(newest)
    assert choose_replica([replica(3, 20, end), newest]) == ReplicaChoice(newest, "loss of 3")


def test_store_of_one_member_covers_the_unapplied_entries_of_another():
    newest = replica(2, 20)
    assert choose_replica([replica(1, 5, 20), newest]) == ReplicaChoice(newest)


@pytest.mark.parametrize(("other", "voters", "given"), [(4, (1, 2, 3), 1), (2, (1, 2, 3, 4), 2)])
def test_learner_or_half_of_the_voters_is_no_majority(other, voters, given):
    choice = choose_replica([replica(member, 9, voters=voters) for member in (1, other)])
    assert says(choice.doubt, wording("import.minority", given=given, voters=len(voters)))


@pytest.mark.parametrize("unknown", [replica(1, 9, voters=()), replica(None, 9, voters=(1,))])
def test_unknown_membership_is_no_majority(unknown):
    assert choose_replica([unknown]).doubt


@pytest.mark.parametrize(
    ("third", "cause"),
    [
        (replace(replica(3, 9), cluster="other"), wording("import.other_cluster")),
        (replica(1, 9), wording("import.same_member")),
        (replica(3, 90, term=4, voters=(3,)), wording("import.forked")),
        (replica(3, 10, term=6, voters=(3,)), wording("import.forked")),
    ],
)
def test_directories_of_different_histories_are_refused(third, cause):
    with pytest.raises(KvshimError, match=pattern(cause)):
        choose_replica([replica(1, 20, term=5), replica(2, 20, term=5), third])
