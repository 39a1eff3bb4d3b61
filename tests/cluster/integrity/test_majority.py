"""The members that are wrong when answers differ."""

import pytest

from kvshim.cluster.integrity.majority import (
    EQUAL,
    UNKNOWN_MEMBER,
    Disagreement,
    find_disagreement,
    is_outvoted,
)

NOBODY = frozenset({UNKNOWN_MEMBER})


@pytest.mark.parametrize(
    ("values", "members", "expected"),
    [
        ("AAA", 3, EQUAL),
        ("AA-", 3, EQUAL),
        ("A--", 3, EQUAL),
        ("---", 3, EQUAL),
        ("AAB", 3, Disagreement(frozenset({3}))),
        ("BAA", 3, Disagreement(frozenset({1}))),
        ("AB-", 3, Disagreement(NOBODY, is_final=False)),
        ("ABC", 3, Disagreement(NOBODY)),
        ("AB", 2, Disagreement(NOBODY)),
        ("AABB", 4, Disagreement(NOBODY)),
        ("AAB--", 5, Disagreement(frozenset({3}))),
        ("AB---", 5, Disagreement(NOBODY, is_final=False)),
        ("AAABB", 5, Disagreement(frozenset({4, 5}))),
        ("ABCDA", 5, Disagreement(NOBODY)),
    ],
)
def test_find_disagreement_follows_the_majority(
    values: str, members: int, expected: Disagreement
) -> None:
    """Each letter is the answer of a member, from 1 on; `-` stands for no answer."""
    answers = {number: value for number, value in enumerate(values, 1) if value != "-"}
    assert find_disagreement(answers, range(1, members + 1)) == expected


def test_find_disagreement_ignores_answers_of_former_members() -> None:
    assert find_disagreement({1: "A", 2: "A", 9: "B"}, [1, 2, 3]) == EQUAL


@pytest.mark.parametrize(
    ("values", "voters", "expected"),
    [
        ("BAA", 3, True),
        ("BAAA-", 5, True),
        ("AAA", 3, False),
        ("-AA", 3, False),
        ("BA-", 3, False),
        ("BAA--", 5, False),
        ("BAAB", 4, False),
        ("BABAA", 3, False),
        ("BCAAA", 5, False),
    ],
)
def test_only_a_majority_of_all_voters_with_the_leader_outvotes(
    values: str, voters: int, expected: bool
) -> None:
    """The first value is the member's, the second the leader's; standbys come last."""
    answers = {member: value for member, value in enumerate(values) if value != "-"}
    assert is_outvoted(answers, 0, 1, range(voters)) is expected
