"""Rolling upgrades and reboots, one member at a time, hardly disturb clients."""

from collections import Counter
from collections.abc import Sequence

import pytest

from tests.support.messages import says, wording
from tests.support.previous_versions import (
    LAST_COMMIT,
    PREVIOUS_RELEASE,
    RELEASES,
    Previous,
)
from tests.support.waiting import wait_until
from tests.system.cluster.checks import check_when_whole
from tests.system.cluster.clients import Traffic, client, put
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member
from tests.system.cluster.versions import previous, set_version

pytestmark = pytest.mark.ci

__all__ = ["previous"]

NOBODY_THERE = "UNAVAILABLE: failed to connect to all addresses"


def restart_each(
    cluster: Cluster,
    traffic: Traffic,
    version: Previous | None,
    members: Sequence[Member] | None = None,
) -> int:
    """Stop each member gracefully and start it as `version`, with writes before and after.

    Returns the number of restarts. Without a limit, all members are restarted.
    """
    chosen = cluster.members if members is None else members
    for member in chosen:
        traffic.wait_writes(50, 40)
        member.stop()
        traffic.wait_writes(50, 40)
        set_version(member, version)
        cluster.restart(member)
        cluster.wait_leader(40, everyone=True)
    return len(chosen)


def check_failures(traffic: Traffic, stops: int) -> None:
    """Check that no call failed that a member accepted, before, during and after each hand-over.

    A client may only fail to reach the stopped member, once for each stop, and then uses another
    one. On an overloaded machine a client may also give up a connection to a running member, after
    50 ms at first, and so try the stopped one once more.
    """
    failed = [op for op in traffic.record.ops if op.error]
    print(f"{len(failed)} of {len(traffic.record.ops)} failed: {traffic.record.errors()}")
    taken = [op for op in failed if NOBODY_THERE not in op.error]
    assert not taken, taken
    away = Counter(op.client for op in failed if "Connection refused" in op.error)
    impatient = Counter(op.client for op in failed if "Connection refused" not in op.error)
    assert all(away[client] <= stops + impatient[client] for client in away), failed


@pytest.mark.timeout(400)  # ten restarts under load, each with limits of its own
@pytest.mark.parametrize(
    "previous",
    [
        pytest.param(LAST_COMMIT, id="last-commit", marks=pytest.mark.nightly(part="clusters")),
        pytest.param(RELEASES[PREVIOUS_RELEASE], id=PREVIOUS_RELEASE),
    ],
    indirect=True,
)
def test_rolling_upgrade_and_downgrade_lose_nothing(
    form: FormCluster, seed: int, previous: Previous
) -> None:
    """Members can go back during the upgrade, and after it."""
    print(f"previous version: {previous.commit}, cluster version {previous.format_version}")
    cluster = form(3, prepare=lambda member: set_version(member, previous))
    with Traffic(cluster.targets(), seed) as traffic:
        stops = restart_each(cluster, traffic, None, cluster.members[:2])
        stops += restart_each(cluster, traffic, previous, cluster.members[:2])
        stops += restart_each(cluster, traffic, None)
        stops += restart_each(cluster, traffic, previous)
        check_when_whole(cluster, traffic)
        check_failures(traffic, stops)


@pytest.mark.nightly(part="clusters")
def test_cluster_of_mixed_versions_works_with_any_leader(
    form: FormCluster, seed: int, previous: Previous
) -> None:
    cluster = form(3, prepare=lambda member: set_version(member, previous))
    with Traffic(cluster.targets(), seed) as traffic:
        upgraded = cluster.members[0]
        upgraded.stop()
        set_version(upgraded, None)
        cluster.restart(upgraded)
        for _ in range(3):
            leader = cluster.wait_leader(40, everyone=True)
            traffic.wait_writes(100, 40)
            leader.stop()
            cluster.restart(leader)
        check_when_whole(cluster, traffic)


@pytest.mark.nightly(part="clusters")
@pytest.mark.parametrize("previous", [RELEASES["0.3.0"]], ids=["0.3.0"], indirect=True)
def test_upgrade_that_skips_releases_waits_until_all_members_have_stopped(
    form: FormCluster, previous: Previous
) -> None:
    cluster = form(3, prepare=lambda member: set_version(member, previous))
    first, *others = cluster.members
    put(first.target, b"before")
    first.stop()
    set_version(first, None)
    first.start(cluster.initial_cluster())
    wait_until(lambda: says(first.log.read_text(), wording("peer.skip_releases")), 30, first.tail)

    for member in (*others, first):
        member.stop()
        set_version(member, None)
    cluster.start_all()
    cluster.wait_leader(40, everyone=True)
    with client(first.target) as etcd:
        assert etcd.range(b"before").count == 1


@pytest.mark.nightly(part="clusters")
def test_rolling_reboot_loses_nothing(form: FormCluster, seed: int) -> None:
    cluster = form(3)
    with Traffic(cluster.targets(), seed) as traffic:
        stops = restart_each(cluster, traffic, None)
        check_when_whole(cluster, traffic)
        check_failures(traffic, stops)
