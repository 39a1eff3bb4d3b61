"""Answers of a member without a quorum, and leases when a leader is lost."""

import time

import grpc
import pytest

from tests.support.grpc_client import EtcdClient
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.conftest import FormCluster


def put_error(etcd: EtcdClient) -> grpc.RpcError:
    with pytest.raises(grpc.RpcError) as refused:
        etcd.put(b"key", b"refused")
    return refused.value


def test_lost_quorum_allows_serializable_reads_and_refuses_writes(form: FormCluster) -> None:
    cluster = form(3)
    leader = cluster.wait_leader()
    with client(leader.target) as etcd:
        etcd.put(b"key", b"value")
    others = cluster.followers()
    cluster.wait_same_revision()
    for member in others:
        member.kill()
    with client(leader.target) as etcd:
        error = put_error(etcd)
        assert error.code() is grpc.StatusCode.UNAVAILABLE
        assert error.details() in {
            "etcdserver: request timed out",
            "etcdserver: request timed out, possibly due to previous leader failure",
            "etcdserver: request timed out, possibly due to connection lost",
            "etcdserver: leader changed",
        }
        assert etcd.range(b"key", serializable=True).kvs[0].value == b"value"
        status, page = leader.page("/readyz?verbose")
        assert (status, "linearizable_read failed" in page) == (503, True), page
        assert leader.page("/livez")[0] == 200
        with etcd.watch_stream() as stream:
            stream.create(b"key", start_revision=1)
            assert stream.next().events[0].kv.value == b"value"
        for member in others:
            cluster.restart(member)
        cluster.wait_leader(everyone=True)
        assert etcd.put(b"key", b"back").header.revision >= 3
        wait_until(lambda: leader.page("/readyz")[0] == 200, 10, cluster.log_tails)


def test_lease_survives_a_leader_change(form: FormCluster) -> None:
    cluster = form(3)
    ttl = 6
    with client(cluster.members[0].target) as etcd:
        lease = etcd.grant(ttl).ID
        etcd.put(b"leased", b"value", lease=lease)
        granted = time.monotonic()
    leader = cluster.wait_leader()
    leader.kill()
    survivor = cluster.wait_leader(other_than=leader)
    with client(survivor.target) as etcd:
        left = etcd.time_to_live(lease)
        assert 0 < left.TTL <= ttl + 2
        assert etcd.range(b"leased").count == 1
        # Without renewals the lease expires after its TTL, and not much later.
        wait_until(lambda: etcd.range(b"leased").count == 0, 3 * ttl, cluster.log_tails)
        assert time.monotonic() - granted >= ttl
        assert etcd.time_to_live(lease).TTL == -1


def test_write_without_a_leader_ends_at_its_deadline(form: FormCluster) -> None:
    cluster = form(3)
    leader, others = cluster.wait_leader(), cluster.followers()
    for member in others:
        member.kill()
    with client(leader.target) as etcd:
        wait_until(lambda: etcd.status().leader == 0, 10, leader.tail)
        error = put_error(etcd)
        assert error.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        assert error.details() == "context deadline exceeded"
