"""Requests that went to a leader which is gone succeed under the next one, and only once."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support import slow_disk
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, NoHistory, previous_version
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member
from tests.system.cluster.versions import set_version

KEYS = [b"/once/%02d" % number for number in range(20)]
TTL = 100


def put_all(member: Member) -> None:
    with client(member.target) as etcd:
        for put in [etcd.put_later(key) for key in KEYS]:
            put.result()


def assert_applied_once(cluster: Cluster, old_leader: Member) -> None:
    """Check the keys after the old leader has taken its waiting messages, and leads again."""
    cluster.wait_same_revision()
    cluster.move_leader(old_leader)
    with client(old_leader.target) as etcd:
        etcd.put(b"/last")
        versions = {kv.key: kv.version for kv in etcd.list_prefix(b"/once/").kvs}
    assert versions == dict.fromkeys(KEYS, 1)


def check_requests_to_a_paused_leader(cluster: Cluster, follower: Member) -> None:
    leader = cluster.wait_leader(everyone=True)
    with client(follower.target) as etcd, ThreadPoolExecutor() as pool:
        lease = etcd.grant(TTL).ID
        etcd.put(b"/first")
        leader.pause()
        read, renewal = pool.submit(etcd.range, b"/first"), pool.submit(etcd.keep_alive, lease)
        put_all(follower)
        assert read.result().count == 1
        assert [answer.TTL for answer in renewal.result()] == [TTL]
    leader.resume()
    assert_applied_once(cluster, leader)


def test_writes_reads_and_renewals_outlast_a_paused_leader(form: FormCluster) -> None:
    cluster = form(3)
    check_requests_to_a_paused_leader(cluster, cluster.followers()[0])


@pytest.mark.nightly(part="clusters")
def test_writes_are_applied_once_among_members_of_the_previous_release(
    form: FormCluster, tmp_path: Path
) -> None:
    try:
        previous = previous_version(tmp_path, RELEASES[PREVIOUS_RELEASE])
    except NoHistory as reason:
        pytest.skip(str(reason))
    cluster = form(3, prepare=lambda member: set_version(member, previous))
    upgraded = cluster.followers()[0]
    upgraded.stop()
    set_version(upgraded, None)
    cluster.restart(upgraded)
    check_requests_to_a_paused_leader(cluster, upgraded)


@pytest.mark.nightly(part="clusters")
def test_writes_outlast_a_leader_whose_disk_hangs(form: FormCluster, tmp_path: Path) -> None:
    def prepare(member: Member) -> None:
        member.program = slow_disk.PROGRAM
        delay = {slow_disk.FILE: str(tmp_path / member.name)}
        member.environment = slow_disk.Pace(0, 0).environment() | delay

    cluster = form(3, prepare=prepare)
    leader, follower = cluster.wait_leader(), cluster.followers()[0]
    (tmp_path / leader.name).write_text("10000")
    with client(follower.target) as etcd:
        first = etcd.put_later(b"/first")
        put_all(follower)
        first.result()
    (tmp_path / leader.name).unlink()
    assert_applied_once(cluster, leader)
