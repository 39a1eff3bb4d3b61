"""Damage that no read has met is found by the member that has it, and is never copied."""

from contextlib import closing

import apsw
import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.backend.repairs import recorded_repairs
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client, put
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member
from tests.system.cluster.member_changes import add_learner, with_learner
from tests.system.cluster.repairs import (
    CHANGE,
    SECONDS_MAX,
    change,
    lines,
    store_of,
    wait_repaired,
    writable,
)

nightly = pytest.mark.nightly(part="repairs")

HIDE = "DELETE FROM kv WHERE key = CAST('victim' AS BLOB)"
"""As a lost page write does. No hash changes."""


def with_victim(cluster: Cluster) -> list[Member]:
    """Write the key, and return the members, the leader first."""
    leader = cluster.wait_leader()
    put(leader.target, b"victim", b"right")
    cluster.wait_same_revision()
    return [leader, *(each for each in cluster.members if each is not leader)]


def compact(cluster: Cluster) -> None:
    request = pb.CompactionRequest(revision=cluster.wait_same_revision(), physical=True)
    with client(cluster.wait_leader().target) as etcd:
        etcd.call("etcdserverpb.KV/Compact", request, pb.CompactionResponse)


def assert_heals_without_an_alarm(cluster: Cluster, *damaged: Member) -> None:
    for member in damaged:
        wait_repaired(member)
    wait_until(lambda: writable(cluster), SECONDS_MAX, cluster.log_tails)
    cluster.wait_same_revision(SECONDS_MAX)
    for member in cluster.members:
        with client(member.target) as etcd:
            assert [kv.value for kv in etcd.range(b"victim", serializable=True).kvs] == [b"right"]
        assert bool(recorded_repairs(member.data_dir)) == (member in damaged)
        assert not lines(member, LogEvent.ALARM_RAISED)


@pytest.mark.parametrize("who", ["standby", pytest.param("voter", marks=nightly)])
def test_flipped_bit_on_one_of_two_nodes_stops_no_write(form: FormCluster, who: str) -> None:
    cluster = form(1)
    with_learner(cluster)
    voter, standby = with_victim(cluster)
    damaged = standby if who == "standby" else voter
    change(damaged, CHANGE)
    compact(cluster)
    assert_heals_without_an_alarm(cluster, damaged)


def test_damaged_majority_takes_the_only_intact_store(form: FormCluster) -> None:
    cluster = form(3)
    leader, follower, _ = with_victim(cluster)
    for member in (leader, follower):
        change(member, CHANGE)
    compact(cluster)
    assert_heals_without_an_alarm(cluster, leader, follower)


@nightly
@pytest.mark.parametrize(("table", "scrub"), [("kv", "1s"), ("state", "1h")])
def test_lost_page_write_is_repaired(form: FormCluster, table: str, scrub: str) -> None:
    cluster = form(3, f"--scrub-interval={scrub}")
    stale = cluster.followers()[0]
    stale.stop()
    old = store_of(stale).read_bytes()
    with closing(apsw.Connection(str(store_of(stale)))) as db:
        size = db.pragma("page_size")
        at = size * db.execute("SELECT rootpage - 1 FROM sqlite_schema WHERE name = ?", [table]).get
    cluster.restart(stale)
    with_victim(cluster)
    stale.stop()
    with store_of(stale).open("r+b") as file:
        file.seek(at)
        file.write(old[at : at + size])
    cluster.restart(stale)
    assert_heals_without_an_alarm(cluster, stale)


@pytest.mark.parametrize("when", ["running", "starting"])
def test_repair_passes_over_a_damaged_leader_which_then_repairs_itself(
    form: FormCluster, when: str
) -> None:
    cluster = form(3)
    leader, follower, _ = with_victim(cluster)
    change(leader, HIDE)
    follower.stop()
    if when == "starting":
        store_of(follower).write_bytes(bytes(512))
    else:
        change(follower, CHANGE)
        follower.flags = (*follower.flags, "--scrub-interval=1s")
    cluster.restart(follower)
    assert_heals_without_an_alarm(cluster, leader, follower)


@nightly
def test_new_member_does_not_copy_the_leaders_damage(form: FormCluster) -> None:
    cluster = form(3)
    leader, *_ = with_victim(cluster)
    change(leader, HIDE)
    new = cluster.add_member()
    with client(leader.target) as etcd:
        add_learner(etcd, new)
    new.start(cluster.initial_cluster(), "existing")
    assert_heals_without_an_alarm(cluster, leader)


@nightly
def test_member_that_has_lost_a_lease_is_outvoted(form: FormCluster) -> None:
    cluster = form(3, "--corrupt-check-time=1s")
    with client(cluster.wait_leader().target) as etcd:
        grant = pb.LeaseGrantRequest(ID=7, TTL=3600)
        etcd.call("etcdserverpb.Lease/LeaseGrant", grant, pb.LeaseGrantResponse)
    _, follower, _ = with_victim(cluster)
    change(follower, "DELETE FROM leases")
    wait_repaired(follower)
    wait_until(lambda: writable(cluster), SECONDS_MAX, cluster.log_tails)
    with closing(apsw.Connection(str(store_of(follower)))) as db:
        assert db.execute("SELECT id FROM leases").get == 7


def fall_behind_by_a_lost_lease(cluster: Cluster, damaged: Member) -> None:
    """Its revision stays below the others' for as long as nobody writes."""
    with client(cluster.wait_leader().target) as etcd:
        lease = etcd.grant(3600).ID
        wait_until(lambda: has_lease(damaged), SECONDS_MAX)
        change(damaged, "DELETE FROM leases")
        etcd.put(b"leased", b"value", lease=lease)


def has_lease(member: Member) -> bool:
    with closing(apsw.Connection(str(store_of(member)))) as db:
        return bool(db.execute("SELECT count(*) FROM leases").get)


@nightly
def test_member_whose_revision_has_fallen_behind_is_outvoted(form: FormCluster) -> None:
    cluster = form(3, "--corrupt-check-time=10s")
    _, follower, _ = with_victim(cluster)
    fall_behind_by_a_lost_lease(cluster, follower)
    wait_repaired(follower)
    wait_until(lambda: writable(cluster), SECONDS_MAX, cluster.log_tails)
    with client(follower.target) as etcd:
        assert etcd.range(b"leased").count == 1


@nightly
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_member_that_lacks_only_the_last_revision_is_outvoted(form: FormCluster, role: str) -> None:
    """Its small tables are equal to the others', and so is its history as far as it goes."""
    cluster = form(3, "--corrupt-check-time=10s")
    leader, follower, other = with_victim(cluster)
    damaged = leader if role == "leader" else follower
    with client(other.target) as etcd:
        lease = etcd.grant(3600).ID
        etcd.put(b"leased", b"value", lease=lease)
        cluster.wait_same_revision()
        change(damaged, "DELETE FROM leases")
        etcd.revoke(lease)
    wait_repaired(damaged)
    wait_until(lambda: writable(cluster), SECONDS_MAX, cluster.log_tails)
    with client(damaged.target) as etcd:
        assert etcd.range(b"leased").count == 0
