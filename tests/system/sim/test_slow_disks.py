"""Elections on slow disks, in simulated time. `SLOW_SEEDS=500` runs more seeds."""

from dataclasses import replace
from math import inf

import pytest

from raft.stalls import WINDOW_SECONDS
from tests.system.sim.slow_disks import ADAPTIVE, FAST, FIXED, HANGS, SEEDS, SlowCluster

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.seeded]


@pytest.mark.parametrize(
    ("disks", "seconds_max"),
    [
        ([0.3] * 3, 5),
        ([0.7] * 3, 10),
        ([2.0] * 3, 30),
        ([2.0] * 5, 40),
        ([FAST, 0.7, 0.7], 10),
        ([FAST, 2.0, 2.0], 30),
        ([FAST, FAST, 2.0], 30),
    ],
    ids=str,
)
def test_slow_disks_elect_a_leader_keep_it_and_replace_it(disks: list[float], seconds_max: float):
    for seed in SEEDS:
        cluster = SlowCluster(seed, disks)
        leader = cluster.wait_leader(seconds_max)
        cluster.check_steady(leader, 30)
        leader.stop(power=False)
        cluster.check_steady(cluster.wait_leader(seconds_max), 15)


@pytest.mark.parametrize("whose", ["all", "followers", "leader and follower"])
def test_disks_that_turn_slow_cost_no_election(whose: str):
    for seed in SEEDS:
        cluster = SlowCluster(seed, [FAST] * 3)
        leader = cluster.wait_leader(3)
        first, second = cluster.others(leader)
        slow = {
            "all": [leader, first, second],
            "followers": [first, second],
            "leader and follower": [leader, first],
        }
        for seconds in (0.7, 2.0):
            for member in slow[whose]:
                cluster.set_disk(member, seconds)
            cluster.check_steady(leader, 15)


@pytest.mark.parametrize(("disk", "seconds_max"), [(FAST, 3.5), (0.7, 15), (2.0, 40)])
def test_leader_whose_disk_hangs_loses_office(disk: float, seconds_max: float):
    for seed in SEEDS:
        cluster = SlowCluster(seed, [disk] * 3)
        leader = cluster.wait_leader(30)
        cluster.run(5)
        cluster.set_disk(leader, HANGS)
        cluster.wait_leader(seconds_max, other_than=leader)


def test_leader_steps_down_when_the_disks_of_its_followers_hang():
    cluster = SlowCluster(0, [FAST] * 3)
    leader = cluster.wait_leader(3)
    for member in cluster.others(leader):
        cluster.set_disk(member, HANGS)
    cluster.run(3)
    assert leader.replica.leader == 0


def test_timeouts_shrink_when_the_disks_are_fast_again():
    for seed in SEEDS:
        cluster = SlowCluster(seed, [2.0] * 3)
        leader = cluster.wait_leader(30)
        for member in cluster.members.values():
            cluster.set_disk(member, FAST)
        cluster.check_steady(leader, 2 * WINDOW_SECONDS + 5)
        cluster.set_disk(leader, HANGS)
        cluster.wait_leader(3.5, other_than=leader)


def test_long_time_without_a_quorum_slows_no_election():
    for seed in SEEDS:
        cluster = SlowCluster(seed, [FAST] * 3)
        leader = cluster.wait_leader(3)
        for number in cluster.members:
            cluster.network.isolate(number, list(cluster.members))
        cluster.run(60)
        cluster.network.cut.clear()
        leader = cluster.wait_leader(2)  # one split vote at most
        cluster.run(0.5)
        term = cluster.term
        leader.stop(power=False)
        began = cluster.world.now_us
        cluster.wait_leader(3)
        assert cluster.world.now_us - began < (cluster.term - term) * 1_050_000


def test_explicit_election_timeout_is_obeyed():
    cluster = SlowCluster(0, [2.0] * 3, [FIXED] * 3)
    cluster.run(60)
    assert not cluster.safety.committed

    cluster = SlowCluster(0, [FAST] * 3, [FIXED] * 3)
    leader = cluster.wait_leader(3)
    cluster.set_disk(leader, 1.2)
    cluster.wait_leader(3, other_than=leader)


@pytest.mark.parametrize("old", [1, 2])
def test_members_with_fixed_timeouts_follow_a_slow_leader(old: int):
    never_hands_over = replace(ADAPTIVE, slow_leader_seconds=inf)
    for seed in SEEDS:
        cluster = SlowCluster(seed, [FAST] * 3, [never_hands_over] * (3 - old) + [FIXED] * old)
        new = cluster.members[1]
        new.run(lambda node: node.campaign())
        assert cluster.wait_leader(0.4) is new
        cluster.set_disk(new, 0.7)
        cluster.check_steady(new, 20)


@pytest.mark.parametrize("disks", [[0.7] * 3, [2.0] * 3, [FAST, 0.7, 0.7]], ids=str)
def test_leadership_transfer_waits_for_slow_disks(disks: list[float]):
    for seed in SEEDS:
        cluster = SlowCluster(seed, disks)
        leader = cluster.wait_leader(30)
        cluster.run(5)
        term, heir = cluster.term, cluster.others(leader)[-1]
        leader.run(lambda node, heir=heir: node.transfer_leadership(heir.replica.id))
        assert cluster.wait_leader(20, other_than=leader) is heir
        assert cluster.term == term + 1
