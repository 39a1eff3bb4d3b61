"""Finds the members whose data is wrong: the data that a majority holds is right."""

from collections import Counter
from collections.abc import Collection, Hashable, Mapping
from dataclasses import dataclass
from typing import Final

UNKNOWN_MEMBER: Final = 0
"""Represents the wrong member if no majority agrees, so that it is not known which one is wrong.
etcd's compaction check does the same."""

OUTVOTED: Final = "the store differs from a majority of the voters"
"""Begins the finding in the record of such a repair."""


@dataclass(frozen=True, slots=True)
class Disagreement:
    """The result of a vote: the ids of the `wrong` members.

    `is_final` is False if answers that are missing may still change it.
    """

    wrong: frozenset[int]
    is_final: bool = True


EQUAL: Final = Disagreement(frozenset())


@dataclass(frozen=True, slots=True)
class Outvote:
    """A member's store differs at `point` from those of the `majority`."""

    point: str
    majority: frozenset[int]

    @classmethod
    def by(cls, leader: int, point: str, values: Mapping[int, Hashable]) -> Outvote:
        """The vote of the members that agree with the leader."""
        agreeing = (member for member, held in values.items() if held == values[leader])
        return cls(point, frozenset(agreeing))


def is_outvoted(
    values: Mapping[int, Hashable], member: int, leader: int, voters: Collection[int]
) -> bool:
    """Do the leader and a majority of all `voters` hold a value that differs from the member's?"""
    if member not in values or leader not in values or values[member] == values[leader]:
        return False
    agreeing = [voter for voter in voters if values.get(voter) == values[leader]]
    return 2 * len(agreeing) > len(voters)


def find_disagreement(values: Mapping[int, Hashable], members: Collection[int]) -> Disagreement:
    """Compare the values that some of the `members` have answered.

    A value is right if it has a majority of all members, or of at least three answers. Without such
    a value the wrong member is `UNKNOWN_MEMBER`, and that is final once all members have answered.
    """
    answers = {member: value for member, value in values.items() if member in members}
    counts = Counter(answers.values())
    if len(counts) < 2:
        return EQUAL
    value, votes = counts.most_common(1)[0]
    complete = len(answers) == len(members)
    has_most_members = 2 * votes > len(members)
    has_most_answers = 2 * votes > len(answers) and len(answers) >= 3
    if has_most_members or has_most_answers:
        return Disagreement(frozenset(member for member, held in answers.items() if held != value))
    return Disagreement(frozenset({UNKNOWN_MEMBER}), is_final=complete)
