"""A transfer of leadership that waits for a change of members, and is given up."""

from raft.core import Role
from tests.raft.core.cluster import Cluster


def test_transfer_that_was_given_up_starts_no_election() -> None:
    cluster = Cluster()
    for line in (
        "add 1 2 3",
        "campaign 1",
        "stabilize",
        "apply 2 hold",
        "change 1 add-learner 4",
        "stabilize",
        "transfer 1 2",
        "stabilize",
        *("tick 1 5", "tick 2 5", "stabilize") * 3,
        "apply 2 release",
    ):
        cluster.run(line)
    assert cluster.members[2].node.status().role is Role.FOLLOWER
