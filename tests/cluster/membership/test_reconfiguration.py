"""Changes of members are refused if nothing could be written after them.

The answers to clients are those of etcd 3.7.3 in the same situation.
"""

import pytest

from kvshim.base.errors import MemberRefused, NotEnoughStarted, Unhealthy
from kvshim.base.types import HEALTH_SECONDS
from kvshim.cluster.membership.reconfiguration import (
    PeerConnections,
    check_add,
    check_remove,
    check_remove_node,
    keeps_majority,
)
from kvshim.pb.kvshim.member_pb2 import Member
from tests.support.messages import pattern, wording

NOW = 100.0
SINCE = {"s": 0.0, "y": NOW - HEALTH_SECONDS + 0.1}


def situation(voters: str) -> tuple[list[Member], PeerConnections]:
    """A letter for each voter, of which the first is asked: started and connected for long; young,
    so connected for less than 5 s; away; not yet started.
    """
    members = [
        Member(id=number, name="" if state == "u" else f"m{number}")
        for number, state in enumerate(voters, start=1)
    ]
    since = {n: SINCE[state] for n, state in enumerate(voters, start=1) if n > 1 and state in SINCE}
    return members, PeerConnections(1, NOW, since)


@pytest.mark.parametrize(
    ("voters", "voter", "learner"),
    [
        ("s", None, None),
        ("u", NotEnoughStarted, None),
        ("su", NotEnoughStarted, Unhealthy),
        ("sy", Unhealthy, Unhealthy),
        ("ss", None, None),
        ("ssu", NotEnoughStarted, Unhealthy),
        ("ssy", Unhealthy, Unhealthy),
        ("ssa", Unhealthy, Unhealthy),
        ("sss", None, None),
        ("sssu", None, None),
        ("sssuu", NotEnoughStarted, Unhealthy),
        ("sssaa", Unhealthy, Unhealthy),
        ("ssssa", None, None),
    ],
)
def test_a_member_is_added_where_the_others_can_do_without_it(
    voters: str, voter: type[Exception] | None, learner: type[Exception] | None
) -> None:
    members, connections = situation(voters)
    for wanted, as_learner in ((voter, False), (learner, True)):
        if wanted is None:
            check_add(members, connections, learner=as_learner)
        else:
            with pytest.raises(wanted):
                check_add(members, connections, learner=as_learner)


@pytest.mark.parametrize(
    ("voters", "refusals"),
    [
        ("s", [NotEnoughStarted]),
        ("ss", [None, None]),
        ("sy", [Unhealthy, Unhealthy]),
        ("sa", [Unhealthy, None]),
        ("sss", [None, None, None]),
        ("ssy", [Unhealthy, Unhealthy, Unhealthy]),
        ("ssa", [Unhealthy, Unhealthy, None]),
        ("ssu", [NotEnoughStarted, NotEnoughStarted, None]),
        ("sssaa", [Unhealthy, Unhealthy, Unhealthy, None, None]),
    ],
)
def test_a_member_is_removed_where_the_others_can_do_without_it(
    voters: str, refusals: list[type[Exception] | None]
) -> None:
    members, connections = situation(voters)
    for leaving, refusal in enumerate(refusals, start=1):
        if refusal is None:
            check_remove(members, leaving, connections)
        else:
            with pytest.raises(refusal):
                check_remove(members, leaving, connections)


@pytest.mark.parametrize(
    ("voters", "leaving", "said"),
    [
        ("s", 1, wording("membership.remove_only_voter", leaving="m1")),
        ("sy", 2, ""),
        ("ssa", 3, ""),
        (
            "ssa",
            2,
            wording(
                "membership.would_lose_quorum",
                leaving="m2",
                connected=1,
                voters=2,
                needed=2,
                names="m3…",
            ),
        ),
        ("ssa", 1, wording("membership.would_lose_quorum", leaving="m1", connected=1, voters=2)),
        ("ssssa", 2, ""),
        ("sssaa", 2, wording("membership.would_lose_quorum", names="m4, m5")),
        ("saa", 2, ""),  # without a majority the log refuses the change
    ],
)
def test_the_operator_hears_who_has_to_come_back_first(
    voters: str, leaving: int, said: str
) -> None:
    members, connections = situation(voters)
    if not said:
        check_remove_node(members, members[leaving - 1], connections)
        return
    with pytest.raises(MemberRefused, match=pattern(said)):
        check_remove_node(members, members[leaving - 1], connections)


def test_the_only_voter_needs_a_connected_standby() -> None:
    members, connections = situation("s")
    with pytest.raises(MemberRefused, match=pattern(wording("membership.demote_only_voter"))):
        check_remove_node(members, members[0], connections, has_standby=True)


def test_a_majority_is_more_than_half() -> None:
    assert keeps_majority({1, 2, 3}, {1, 2, 9})
    assert not keeps_majority({1, 2, 3, 4}, {1, 2, 9})
    assert not keeps_majority((), {1})
