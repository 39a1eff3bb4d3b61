"""Failed writes are blamed on links only if a quorum needs those links."""

import pytest

from kvshim.cluster.operator.cluster_facts import ClusterFacts, MemberFacts
from kvshim.cluster.operator.diagnosis import diagnose
from tests.support.messages import says, wording


@pytest.mark.parametrize(
    ("faulty", "down", "blamed"),
    [({2, 3}, (), True), ({2}, (3,), True), ({2}, (), False), ({4}, (2, 3), False)],
)
def test_links_are_blamed_only_if_the_quorum_needs_them(faulty, down, blamed: bool):
    members = [MemberFacts(n, f"m{n}", votes=n < 4, reached=n not in down) for n in (1, 2, 3, 4)]
    facts = ClusterFacts(members, 1, reads=True, writes=False, behind_bad_links=frozenset(faulty))
    assert bool(says(diagnose(facts).causes[0].text, wording("links.hold_up"))) == blamed
