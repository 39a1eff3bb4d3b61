"""The core on slow links, and on links that lose only entries."""

import pytest

from raft.core.messages import AppendRequest, HeartbeatResponse, InstallSnapshot, Message
from tests.raft.core.cluster import Cluster

pytestmark = pytest.mark.ci

ELECTION, STUCK = 10, 200


def led_by_1(members: str = "1 2 3") -> Cluster:
    return Cluster().play("options cache_bytes_max=0", f"add {members}", "campaign 1", "stabilize")


def entries_of_1(message: Message) -> bool:
    return message.sender == 1 and isinstance(message, AppendRequest | InstallSnapshot)


def following(cluster: Cluster) -> set[tuple[int, int]]:
    return {member.node.following for member in cluster.members.values() if member.node}


def test_silence_that_a_slow_link_explains_ends_no_term():
    cluster = led_by_1()
    for member in cluster.members.values():
        member.links.patience_ticks = 60
    cluster.run_for(59, lambda _: True)
    assert following(cluster) == {(1, 2)}
    cluster.run_for(2 * ELECTION, lambda _: True)
    assert following(cluster) == {(0, 2)}


def test_follower_on_a_slow_link_does_not_help_to_depose_its_leader():
    cluster = led_by_1()
    for number in (1, 2):
        cluster.members[number].links.patience_ticks = 60
    cluster.run_for(59, lambda message: message.sender == 1)
    cluster.run_for(1)
    assert following(cluster) == {(1, 2)}


def test_large_entry_is_sent_once_to_a_follower_that_is_probed():
    cluster = led_by_1("1 2").play("unreachable 1 2", "propose-size 1 1000000")
    sent = []
    for _ in range(3):
        delayed = []
        cluster.run_for(20, lambda m, delayed=delayed: entries_of_1(m) and not delayed.append(m))
        sent += [entry.index for message in delayed for entry in message.entries]
        for message in delayed:
            cluster.members[2].node.step(message)
    assert sent == [3]
    assert cluster.members[1].applied == 3


def test_leader_that_cannot_commit_gives_way():
    cluster = led_by_1()
    cluster.run_for(3 * STUCK, entries_of_1)  # nothing is pending
    cluster.play("propose 1 a").run_for(STUCK, entries_of_1)
    assert following(cluster) == {(1, 2)}
    cluster.run_for(5 * ELECTION, entries_of_1)
    (leader,) = cluster.leaders()
    assert following(cluster) == {(leader, 3)} != {(1, 3)}


def test_leader_that_gave_way_campaigns_again_if_nobody_else_can_win():
    cluster = led_by_1().play("crash 3", "propose 1 a")
    cluster.run_for(STUCK + ELECTION, entries_of_1)
    cluster.run_for(4 * ELECTION)
    assert cluster.leaders() == []
    cluster.run_for(7 * ELECTION)
    assert cluster.leaders() == [1]


def test_leader_that_gave_way_keeps_voting():
    cluster = led_by_1("1 2 3 4 5").play("crash 4", "crash 5", "propose 1 a")
    cluster.run_for(STUCK + 4 * ELECTION, lambda m: entries_of_1(m) and m.to == 3)
    assert cluster.leaders() == [2]


@pytest.mark.long
@pytest.mark.parametrize("case", ["bytes move", "disk works", "two voters", "minority"])
def test_leader_stays(case: str):
    cluster = led_by_1("1 2" if case == "two voters" else "1 2 3").play("propose 1 a")
    cluster.members[1].links.moves_bytes = case == "bytes move"

    def lost(message: Message) -> bool:
        if isinstance(message, HeartbeatResponse):
            message.stalled = case == "disk works"
        return entries_of_1(message) and (case != "minority" or message.to == 3)

    cluster.run_for(3 * STUCK, lost)
    assert following(cluster) == {(1, 2)}


def test_leader_waits_for_a_snapshot_until_one_has_failed():
    cluster = led_by_1().play("crash 3", "propose 1 a b", "stabilize", "compact 1 4")
    cluster.play("crash 2", "restart 3", "propose 1 c")
    cluster.run_for(3 * STUCK, lambda m: isinstance(m, InstallSnapshot))
    assert following(cluster) == {(1, 2)}
    cluster.play("snapshot-report 1 3 failed").run_for(STUCK + ELECTION, entries_of_1)
    assert cluster.leaders() == []


def test_leader_that_stepped_down_need_not_wait_for_its_followers_patience():
    cluster = led_by_1()
    for number in (2, 3):
        cluster.members[number].links.patience_ticks = 1_000
    cluster.run_for(2 * ELECTION, lambda message: message.to == 1)
    cluster.run_for(3 * ELECTION)
    assert following(cluster) == {(1, 3)}


def test_rare_pauses_of_a_follower_do_not_keep_a_stuck_leader():
    cluster = led_by_1().play("propose 1 a")
    for _ in range(3):
        cluster.wire.append(HeartbeatResponse(2, 1, 2, 0, stalled=True))
        cluster.run_for(STUCK // 2, entries_of_1)
    assert cluster.leaders() in ([2], [3])


def test_snapshot_that_failed_because_its_receiver_died_is_forgotten():
    cluster = led_by_1().play("crash 3", "propose 1 a b", "stabilize", "compact 1 4", "restart 3")
    cluster.run_for(ELECTION, lambda m: isinstance(m, InstallSnapshot))
    cluster.play("crash 3", "snapshot-report 1 3 failed").run_for(3 * ELECTION)
    cluster.play("crash 2", "restart 3", "propose 1 c")
    cluster.run_for(2 * STUCK, lambda m: isinstance(m, InstallSnapshot))
    assert following(cluster) == {(1, 2)}
