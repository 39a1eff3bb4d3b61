"""The cluster stays correct while its network is cut, slow or lossy, and serves whenever it can."""

import random
import time

import pytest

from tests.support.messages import says, wording
from tests.support.waiting import wait_until
from tests.system.cluster.checks import check_when_whole
from tests.system.cluster.clients import Traffic
from tests.system.cluster.cluster import NetworkKind
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.links import Rule


@pytest.mark.ci
def test_isolated_leader_is_replaced_and_serves_no_stale_reads(
    form: FormCluster, cuttable_network: NetworkKind, seed: int
) -> None:
    cluster = form(3, network=cuttable_network)
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(20, 30)
        leader = cluster.wait_leader()
        cluster.isolate(leader)
        cluster.wait_leader(other_than=leader)
        traffic.wait_writes(100, 30)
        cluster.heal()
        cluster.wait_leader(everyone=True)
        check_when_whole(cluster, traffic)


def test_isolated_follower_causes_no_election(
    form: FormCluster, cuttable_network: NetworkKind, seed: int
) -> None:
    cluster = form(3, network=cuttable_network)
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(20, 30)
        leader = cluster.wait_leader()
        before = wait_until(leader.status, 10, leader.tail)
        cluster.isolate(cluster.followers()[0])
        traffic.wait_writes(100, 30)
        time.sleep(2)  # the time of several elections that the isolated member would start
        cluster.heal()
        cluster.wait_leader(everyone=True)
        check_when_whole(cluster, traffic)
        leader = cluster.wait_leader()
        after = wait_until(leader.status, 10, leader.tail)
        assert (after.leader, after.raftTerm) == (before.leader, before.raftTerm)


def test_leader_that_receives_nothing_steps_down(
    form: FormCluster, cuttable_network: NetworkKind, seed: int
) -> None:
    cluster = form(3, network=cuttable_network)
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(20, 30)
        leader = cluster.wait_leader()
        others = [member.name for member in cluster.members if member is not leader]
        cluster.cut(*[(name, leader.name) for name in others])
        cluster.wait_leader(other_than=leader)
        traffic.wait_writes(50, 30)
        cluster.heal()
        cluster.wait_leader(everyone=True)
        check_when_whole(cluster, traffic)


def test_leader_that_reaches_nobody_is_replaced(
    form: FormCluster, cuttable_network: NetworkKind, seed: int
) -> None:
    cluster = form(3, network=cuttable_network)
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(20, 30)
        leader = cluster.wait_leader()
        others = [member.name for member in cluster.members if member is not leader]
        cluster.cut(*[(leader.name, name) for name in others])
        cluster.wait_leader(other_than=leader)
        traffic.wait_writes(50, 30)
        cluster.heal()
        cluster.wait_leader(everyone=True)
        check_when_whole(cluster, traffic)


@pytest.mark.nightly(part="clusters")
def test_slow_and_lossy_network_keeps_the_cluster_correct(
    form: FormCluster, cuttable_network: NetworkKind, seed: int
) -> None:
    cluster = form(
        3, "--heartbeat-interval=300", "--election-timeout=3000", network=cuttable_network
    )
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(20, 30)
        cluster.degrade(Rule(delay_seconds=0.2, loss=0.2))
        traffic.wait_writes(40, 60)
        cluster.heal()
        check_when_whole(cluster, traffic)


@pytest.mark.parametrize(("election_ms", "seconds"), [(1_000, "1.5"), (3_000, "4.5")])
def test_silent_peer_connection_is_closed_after_election_timeouts(
    form: FormCluster, cuttable_network: NetworkKind, election_ms: int, seconds: str
) -> None:
    cluster = form(3, f"--election-timeout={election_ms}", network=cuttable_network)
    lonely = cluster.members[0]
    cluster.isolate(lonely)
    reason = wording("peer.idle", idle=seconds)
    wait_until(
        lambda: says(lonely.log.read_text(), reason), 20, lambda: f"not {reason}: {lonely.tail()}"
    )


@pytest.mark.nightly(part="clusters")
def test_isolated_minority_of_five_catches_up_later(
    form: FormCluster, cuttable_network: NetworkKind, seed: int
) -> None:
    cluster = form(5, network=cuttable_network)
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(20, 30)
        leader = cluster.wait_leader()
        other = next(member for member in cluster.members if member is not leader)
        cluster.isolate(leader, other)
        cluster.wait_leader(other_than=leader)
        traffic.wait_writes(100, 30)
        cluster.heal()
        cluster.wait_leader(everyone=True)
        check_when_whole(cluster, traffic)


@pytest.mark.nightly(part="clusters")
@pytest.mark.parametrize("count", [3, 5])
def test_random_network_partitions_lose_nothing(
    form: FormCluster, cuttable_network: NetworkKind, trouble_seconds: float, seed: int, count: int
) -> None:
    cluster, rng = form(count, network=cuttable_network), random.Random(seed)
    names = [member.name for member in cluster.members]
    ways = [(a, b) for a in names for b in names if a != b]
    with Traffic(cluster.targets(), seed) as traffic:
        end = time.monotonic() + trouble_seconds
        while time.monotonic() < end:
            cluster.cut(*rng.sample(ways, rng.randint(1, len(ways) - 2)))
            time.sleep(rng.uniform(0.2, 2))
            cluster.heal()
            if rng.random() < 0.5:
                traffic.wait_writes(10, 30)
        check_when_whole(cluster, traffic)
