"""What `kvshim remove-node` says about the voters that remain."""

from collections import Counter

from tests.support.messages import says, wording
from tests.system.cluster.joined_nodes import join_all, run, wait_on_nodes
from tests.system.cluster.roles import NodeMaker, first, node  # noqa: F401 - a fixture


def test_removal_says_when_it_leaves_one_voter_of_two_members(node: NodeMaker):  # noqa: F811
    voter = first(node, "a")
    join_all(voter, [node(name) for name in "bcd"])

    def warns_at_removal_of(name: str) -> bool:
        done = run("remove-node", name, f"--data-dir={voter.data}")
        return says(done.stderr, wording("remove_node.one_voter_left"))

    assert not warns_at_removal_of("d")
    wait_on_nodes(lambda: voter.roles() == Counter(voter=3), voter.tail)
    assert warns_at_removal_of("c")
    wait_on_nodes(lambda: voter.roles() == Counter(voter=1, standby=1), voter.tail)
