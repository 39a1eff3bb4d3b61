"""A member notices that its log has lost entries."""

import pytest

from raft.core.messages import AppendResponse
from raft.core.types import InvariantBroken, MemberId
from raft.interface import Index
from tests.raft.core.cluster import Cluster
from tests.support.messages import wording


def test_append_response_beyond_the_leaders_log_is_reported_once():
    """Older versions answer with the end of their own log, also beyond the leader's."""
    cluster = Cluster()
    for command in ("add 1 2 3", "campaign 1", "stabilize"):
        cluster.run(command)
    leader = cluster.members[1].node
    assert leader is not None
    term = leader.status().term
    for _ in range(2):
        leader.step(AppendResponse(MemberId(3), MemberId(1), term, Index(90)))
        leader.step(AppendResponse(MemberId(2), MemberId(1), term, Index(90)))
    conflicts = leader.ready().conflicts
    assert list(conflicts) == [
        wording("raft_log.leader_lost_entries", member=member, index=90, last_index=2)
        for member in (3, 2)
    ]
    assert [leader.status().followers[MemberId(member)].match for member in (2, 3)] == [2, 2]
    assert leader.status().commit == 2


def test_member_whose_log_ends_before_its_commit_index_does_not_start():
    cluster = Cluster().play("add 1 2 3", "campaign 1", "stabilize")
    cluster.play("apply 3 hold", "propose 1 a", "stabilize", "crash 3")
    cluster.members[3].log.kept.pop()
    with pytest.raises(InvariantBroken):
        cluster.members[3].start()
