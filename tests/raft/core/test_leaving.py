"""Whatever is lost while a voter leaves, those that stay can lead without it."""

import pytest

from raft.core.messages import TimeoutNow
from tests.raft.core.cluster import Cluster

KINDS = pytest.mark.parametrize("kind", ["remove", "demote"])


def voters(cluster: Cluster, number: int) -> set[int]:
    return set(cluster.members[number].membership.voters)


def leave(cluster: Cluster) -> None:
    """Run until member 1 has applied its change. Then it is gone, and member 2 restarts."""
    for _ in range(100):
        cluster.play("tick 1", "tick 2", "ready 2", "deliver", "ready 1")
        if voters(cluster, 1) == {2}:
            cluster.play("drop", "crash 1", "crash 2", "restart 2").run_for(30)
            return
    raise AssertionError("the change is not applied")


@KINDS
def test_leader_of_two_hands_over_before_it_leaves(kind: str):
    cluster = Cluster().play("add 1 2", "campaign 1", "stabilize")
    cluster.play(f"change 1 {kind} 1", "stabilize")
    assert (cluster.leaders(), voters(cluster, 1)) == ([2], {1, 2})
    leave(cluster.play(f"change 1 {kind} 1"))
    assert cluster.leaders() == [2]


def elected_with_own_change(members: str, kind: str) -> Cluster:
    cluster = Cluster().play(f"add {members}", "campaign 2", "stabilize")
    cluster.play(f"change 2 {kind} 1", "ready 2", "deliver 2->1", "ready 1", "drop")
    return cluster.play("crash 2", "restart 2", "campaign 1")


@KINDS
def test_leader_of_two_does_not_commit_a_leaving_that_it_inherited(kind: str):
    cluster = elected_with_own_change("1 2", kind)
    leave(cluster)
    assert cluster.leaders() == [2]


def test_leader_of_three_commits_an_inherited_removal_and_names_a_successor():
    cluster = elected_with_own_change("1 2 3", "remove").play("stabilize")
    assert (cluster.leaders(), voters(cluster, 2)) == ([2], {2, 3})


@KINDS
def test_voter_of_two_hears_of_its_leaving_only_once_the_other_has_saved_that(kind: str):
    cluster = Cluster().play("add 1 2", "campaign 2", "stabilize", f"change 2 {kind} 1")
    cluster.play("ready 2", "deliver", "ready 1", "deliver", "disk 2 hold", "apply 2 hold")
    assert cluster.members[2].node.early_messages() == []
    cluster.play("tick 2", "stabilize")
    assert voters(cluster, 1) == {1, 2}
    cluster.play("disk 2 release", "stabilize")
    assert voters(cluster, 1) == {2}


def test_leaving_leader_does_not_hand_over_to_a_silent_voter():
    cluster = Cluster().play("add 1 2 3 4 5", "campaign 1", "stabilize", "crash 2")
    cluster.run_for(19)
    cluster.play("tick 1", "change 1 remove 1", "stabilize")  # nobody counts as active yet
    cluster.play("change 1 remove 1", "ready 1")
    assert [m.to for m in cluster.wire if isinstance(m, TimeoutNow)] == [3]


def test_change_is_found_after_more_entries_than_one_read_takes() -> None:
    cluster = Cluster().play("options apply_bytes_max=1", "add 1 2", "campaign 1", "stabilize")
    cluster.play("propose 1 a b c", "change 1 remove 2")
    replica = cluster.members[1].node._replica
    assert replica.next_change(replica.log.last_index).leaving == 2


def test_member_that_has_begun_a_pre_vote_applies_its_removal() -> None:
    cluster = Cluster().play("add 1 2 3", "campaign 1", "stabilize", "change 1 remove 3")
    cluster.play("ready 1", "deliver", "ready 3", "campaign 3", "ready 3", "ready 2", "deliver")
    assert cluster.play("stabilize").members[3].membership.voters == {1, 2}


def test_member_whose_slow_disk_brings_a_second_probe_applies_its_removal() -> None:
    cluster = Cluster().play("add 1 2 3", "campaign 1", "stabilize", "unreachable 1 2")
    cluster.play("disk 2 hold", "propose 1 a", "stabilize")
    cluster.play("change 1 remove 2", "disk 3 hold", "stabilize")
    for _ in range(2 * cluster.members[1].node._replica.options.heartbeat_ticks):
        cluster.play("tick 1", "stabilize")
    cluster.play("disk 2 release", "ready 2", "deliver", "stabilize")
    assert cluster.members[2].membership.voters == {1, 3}
