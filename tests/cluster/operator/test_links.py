"""Links are blamed only on proof: for failed writes, and for being down between followers."""

import pytest

from kvshim.cluster.operator.cluster_facts import ClusterFacts, MemberFacts
from kvshim.cluster.operator.diagnosis import diagnose
from kvshim.cluster.operator.link_causes import DOWN, STEADY, follower_causes
from raft.transport.link_probe import LinkFault
from tests.support.messages import says, wording


@pytest.mark.parametrize(
    ("faulty", "down", "blamed"),
    [({2, 3}, (), True), ({2}, (3,), True), ({2}, (), False), ({4}, (2, 3), False)],
)
def test_links_are_blamed_only_if_the_quorum_needs_them(faulty, down, blamed: bool):
    members = [MemberFacts(n, f"m{n}", votes=n < 4, reached=n not in down) for n in (1, 2, 3, 4)]
    facts = ClusterFacts(members, 1, reads=True, writes=False, behind_bad_links=frozenset(faulty))
    assert bool(says(diagnose(facts).causes[0].text, wording("links.hold_up"))) == blamed


LEADER = {STEADY: ["2", "3", "4"]}
TO_2, TO_3 = {DOWN: {"2": "refused"}}, {DOWN: {"3": "refused"}}


@pytest.mark.parametrize(
    ("answers", "count"),
    [
        pytest.param({1: LEADER, 2: TO_3, 3: TO_2}, 1, id="both directions"),
        pytest.param({1: LEADER, 3: TO_2}, 1, id="one direction"),
        pytest.param({1: LEADER, 2: {**TO_3, "3": LinkFault.WRONG_NAME}}, 1, id="by DNS"),
        pytest.param({1: LEADER, 2: {}, 3: {}}, 0, id="older followers"),
        pytest.param({1: {}, 2: TO_3, 3: TO_2}, 0, id="older leader"),
        pytest.param({2: TO_3}, 0, id="silent leader"),
        pytest.param({1: {STEADY: ["2"]}, 2: TO_3, 3: TO_2}, 0, id="down, or only just back"),
        pytest.param({1: LEADER, 2: {DOWN: {"4": "refused"}}, 4: TO_2}, 0, id="standby"),
        pytest.param({1: LEADER, 2: TO_3, 3: {"2": LinkFault.STALLED}}, 0, id="counted already"),
    ],
)
def test_link_between_followers_is_down_only_on_proof(answers, count):
    assert len(list(follower_causes(answers, {1: "a", 2: "b", 3: "c"}, 1))) == count
