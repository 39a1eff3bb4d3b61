"""Killing, freezing and restarting members under load loses or repeats no acknowledged write."""

import random
import time

import pytest

from tests.support.waiting import wait_until
from tests.system.cluster.checks import check_when_whole
from tests.system.cluster.clients import Traffic
from tests.system.cluster.conftest import FormCluster

ROLLING_GAP_SECONDS_MAX = 2.0
"""A limit that a busy shared machine does not exceed. `make bench-ha` measures the real gap."""


@pytest.mark.nightly(part="clusters")
def test_killing_the_leader_repeatedly_loses_nothing(
    form: FormCluster, trouble_seconds: float, seed: int
) -> None:
    cluster = form(3)
    with Traffic(cluster.targets(), seed) as traffic:
        end = time.monotonic() + trouble_seconds
        while time.monotonic() < end:
            traffic.wait_writes(20, 30)
            leader = cluster.wait_leader()
            leader.kill()
            cluster.wait_leader(other_than=leader)
            traffic.wait_writes(20, 30)
            cluster.restart(leader)
            cluster.wait_leader(everyone=True)
        check_when_whole(cluster, traffic)


@pytest.mark.nightly(part="clusters")
def test_killing_a_follower_leaves_clients_undisturbed(form: FormCluster, seed: int) -> None:
    cluster = form(3)
    with Traffic(cluster.targets()[:1], seed) as traffic:
        traffic.wait_writes(20, 30)
        leader = cluster.wait_leader()
        victim = next(m for m in cluster.members[1:] if m is not leader)
        before = wait_until(leader.status, 10, leader.tail)
        victim.kill()
        traffic.wait_writes(200, 30)
        cluster.restart(victim)
        check_when_whole(cluster, traffic)
        leader = cluster.wait_leader()
        after = wait_until(leader.status, 10, leader.tail)
        assert after.raftTerm == before.raftTerm, "a follower that came back made an election"


@pytest.mark.ci
def test_frozen_leader_is_replaced_and_follows_later(
    form: FormCluster, trouble_seconds: float, seed: int
) -> None:
    cluster = form(3)
    with Traffic(cluster.targets(), seed) as traffic:
        end = time.monotonic() + trouble_seconds / 2
        while time.monotonic() < end:
            traffic.wait_writes(20, 30)
            leader = cluster.wait_leader()
            leader.pause()
            cluster.wait_leader(other_than=leader)
            traffic.wait_writes(20, 30)
            leader.resume()
            cluster.wait_leader(everyone=True)
        check_when_whole(cluster, traffic)


def test_killing_all_members_under_load_loses_nothing(form: FormCluster, seed: int) -> None:
    cluster = form(3)
    with Traffic(cluster.targets(), seed) as traffic:
        for _ in range(2):
            traffic.wait_writes(100, 30)
            for member in cluster.members:
                member.kill()
            cluster.start_all()
            cluster.wait_leader(everyone=True)
        check_when_whole(cluster, traffic)


@pytest.mark.ci
def test_killing_and_freezing_random_members_loses_nothing(
    form: FormCluster, trouble_seconds: float, seed: int
) -> None:
    cluster, rng = form(5), random.Random(seed)
    with Traffic(cluster.targets(), seed) as traffic:
        end = time.monotonic() + trouble_seconds
        while time.monotonic() < end:
            victims = rng.sample(cluster.members, rng.randint(1, 2))
            frozen = rng.random() < 0.4
            for member in victims:
                member.pause() if frozen else member.kill()
            traffic.wait_writes(20, 30)
            for member in victims:
                member.resume() if frozen else cluster.restart(member)
            cluster.wait_leader(everyone=rng.random() < 0.5)
        check_when_whole(cluster, traffic)


@pytest.mark.nightly(part="clusters")
@pytest.mark.alone
def test_rolling_restart_hardly_interrupts_writes(form: FormCluster, seed: int) -> None:
    cluster = form(3)
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(50, 30)
        began = time.monotonic()
        for member in cluster.members:
            member.stop()
            traffic.wait_writes(20, 30)
            cluster.restart(member)
            cluster.wait_leader(everyone=True)
            traffic.wait_writes(20, 30)
        gap = traffic.record.longest_gap(began, time.monotonic())
        print(f"longest write gap in a rolling restart: {1000 * gap:.0f} ms")
        check_when_whole(cluster, traffic)
    assert gap < ROLLING_GAP_SECONDS_MAX
