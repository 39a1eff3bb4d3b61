"""Replication in scenarios that are too long for a golden script."""

from raft.core import Role
from raft.core.messages import AppendRequest
from raft.core.replication import PROBE_BYTES_MAX
from tests.raft.core.cluster import Cluster


def test_probe_without_entries_commits_no_stale_entry() -> None:
    """Figure 8 of the paper: 1 and its successor each have an entry 3, and that of 1 wins."""
    cluster = Cluster().play("add 1 2 3", "campaign 1", "stabilize")
    cluster.play(f"propose-size 1 {PROBE_BYTES_MAX + 1}", "ready 1", "drop", "crash 1")
    while not cluster.leaders():
        cluster.run_for(1, lost=lambda message: isinstance(message, AppendRequest))
    (successor,) = cluster.leaders()
    cluster.play(f"crash {successor}", "restart 1").run_for(100)
    leader, follower = cluster.members[1], cluster.members[successor]
    assert cluster.leaders() == [1]
    assert follower.log.term_at(3) != leader.log.term_at(3)

    cluster.play(f"restart {successor}").run_for(50)

    assert follower.log.kept == leader.log.kept
    assert follower.applied == leader.applied


def test_member_does_not_campaign_while_it_installs_a_snapshot() -> None:
    cluster = Cluster().play("options cache_bytes_max=0", "add 1 2 3", "campaign 1", "stabilize")
    cluster.play("crash 3", "propose 1 a b c", "stabilize", "compact 1 4", "restart 3")
    cluster.play("tick 1", "stabilize 1", "stabilize 3", "stabilize 1", "stabilize 3")
    cluster.play("disk 3 hold", "stabilize")
    member = cluster.members[3]
    assert any(write.snapshot for write in member.writes)

    cluster.play("campaign 3", "tick 3 30")
    assert member.node.status().role is Role.FOLLOWER

    cluster.play("disk 3 release", "campaign 3")
    assert member.node.status().role is Role.PRE_CANDIDATE
