"""Which follower a leader asks to confirm its reads, if follower 3 is far away."""

from tests.raft.core.cluster import Cluster


def run(cluster: Cluster, *commands: str) -> None:
    for command in commands:
        cluster.run(command)


def read(cluster: Cluster) -> list[int]:
    """Confirm a read, and return the followers that were asked. Follower 2 answers first."""
    run(cluster, "read 1 1", "ready 1")
    asked = [message.to for message in cluster.wire]
    run(cluster, "stabilize 1 2", "stabilize")
    return asked


def elected() -> Cluster:
    cluster = Cluster()
    run(cluster, "options election_ticks=5 heartbeat_ticks=2", "add 1 2 3")
    run(cluster, "campaign 1", "stabilize")
    return cluster


def test_late_answer_to_an_earlier_round_does_not_make_a_follower_the_quickest():
    """Later reads would go to the distant follower alone, and each would wait for it."""
    cluster = elected()
    run(cluster, "tick 1 4", "stabilize", "read 1 1", "stabilize 1 2")
    run(cluster, "tick 1", "stabilize")  # the quorum is checked before 3 has answered
    assert [read(cluster), read(cluster)] == [[2, 3], [2]]


def test_answer_to_a_heartbeat_that_only_one_had_to_answer_does_not_make_it_the_quickest():
    cluster = elected()
    run(cluster, "tick 1 5", "stabilize", "propose 1 a", "stabilize 1 2")
    run(cluster, "tick 1 2", "stabilize")  # 3 has not yet acknowledged the entry
    assert [read(cluster), read(cluster)] == [[2, 3], [2]]
