"""The slowest disk does not lead, in simulated time. `SLOW_SEEDS=500` runs more seeds."""

import pytest

from kvshim.cluster.membership.timing import node_options
from raft.slow_leader import HOLD_SECONDS_MIN
from tests.system.sim.slow_disks import FAST, HANGS, SEEDS, SlowCluster

pytestmark = [
    pytest.mark.long,
    pytest.mark.ci,
    pytest.mark.seeded,
    pytest.mark.parametrize("seed", SEEDS),
]


def formed(seed, voters=3, timings=()):
    cluster = SlowCluster(seed, [FAST] * voters, timings)
    leader = cluster.wait_leader(30)
    cluster.run(2)
    return cluster, leader


@pytest.mark.parametrize(("seconds", "seconds_max"), [(0.15, 15), (0.3, 8), (0.8, 8), (1.3, 8)])
def test_slow_leader_hands_over_once(seed, seconds, seconds_max):
    cluster, slow = formed(seed)
    term = cluster.term
    cluster.set_disk(slow, seconds)
    successor = cluster.wait_leader(seconds_max, other_than=slow)
    cluster.check_steady(successor, 15)
    assert cluster.term == term + 1
    (ended,) = slow.ended
    assert ended.successor == successor.id
    assert ended.others_seconds < 0.1 < seconds <= ended.write_seconds


def test_disk_that_worsens_gradually_hands_over_before_it_hurts(seed):
    cluster, slow = formed(seed)
    seconds = 0.02
    while seconds < 0.5:
        cluster.set_disk(slow, seconds)
        cluster.run(1)
        seconds *= 1.1
    assert cluster.wait_leader(1) is not slow


def test_slow_leader_hands_over_despite_a_long_election_timeout(seed):
    cluster, slow = formed(seed, timings=[node_options(500, 5000, given=True)] * 3)
    cluster.set_disk(slow, 2.0)
    cluster.wait_leader(8, other_than=slow)


@pytest.mark.parametrize("position", range(4))
def test_successor_is_a_fast_voter(seed, position):
    cluster, slow = formed(seed, voters=5)
    mediocre = cluster.others(slow)[position]
    cluster.set_disk(mediocre, 0.2)
    cluster.set_disk(slow, 0.8)
    assert cluster.wait_leader(8, other_than=slow) is not mediocre


def test_slow_leader_stays_until_a_faster_majority_is_back(seed):
    cluster, slow = formed(seed)
    absent = cluster.others(slow)[0]
    absent.stop(power=False)
    for seconds in (0.8, 3.0):
        cluster.set_disk(slow, seconds)
        cluster.check_steady(slow, 20)
    absent.start()
    cluster.wait_leader(25, other_than=slow)


def test_slow_leader_of_two_voters_stays(seed):
    cluster, slow = formed(seed, voters=2)
    for seconds in (0.8, 3.0):
        cluster.set_disk(slow, seconds)
        cluster.check_steady(slow, 20)


@pytest.mark.parametrize(("own", "others"), [(0.08, FAST), (0.6, 0.2)])
def test_leader_that_is_only_somewhat_slower_stays(seed, own, others):
    cluster, leader = formed(seed)
    for member in cluster.members.values():
        cluster.set_disk(member, own if member is leader else others)
    cluster.check_steady(leader, 30)


def test_single_slow_syncs_move_nothing(seed):
    cluster, leader = formed(seed)
    for seconds in (1.2, 2.1, 2.1):
        cluster.delay_one_write(leader, seconds)
        cluster.check_steady(leader, 15)
    assert not leader.ended


def test_disks_that_are_all_slow_and_erratic_keep_their_leader(seed):
    cluster, leader = formed(seed)
    for member in cluster.members.values():
        member.speed.write_us = (50_000, 900_000)
    cluster.check_steady(leader, 120)


def test_earlier_slow_syncs_earn_a_hung_leader_no_patience(seed):
    cluster, leader = formed(seed)
    for seconds in (0.8, 2.0):
        cluster.delay_one_write(leader, seconds)
        cluster.check_steady(leader, 10)
    cluster.delay_one_write(leader, HANGS)
    cluster.wait_leader(5, other_than=leader)


def test_leader_that_was_replaced_during_a_write_reports_it(seed):
    cluster, leader = formed(seed)
    cluster.delay_one_write(leader, 6.0)
    cluster.run(8)
    (ended,) = leader.ended
    assert ended.successor == 0
    assert ended.write_seconds >= 6.0


def test_load_that_follows_the_leader_does_not_make_it_bounce(seed):
    cluster, _ = formed(seed)
    for _ in range(int(3 * HOLD_SECONDS_MIN)):
        leader = cluster.wait_leader(5)
        for member in cluster.members.values():
            cluster.set_disk(member, 0.5 if member is leader else FAST)
        cluster.run(0.98)
    # Each member may try once at the start and once after a minute, and then waits two.
    assert max(len(member.ended) for member in cluster.members.values()) == 2
