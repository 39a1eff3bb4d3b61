"""Cluster.MemberList, Maintenance (Status, Defragment, Hash), health and reflection."""

import re
import time

import grpc
import pytest

from kvshim.pb.etcd import rpc_pb2 as pb

GIBIBYTE = 2**30


# --- members


@pytest.mark.parametrize("linearizable", [True, False])
def test_member_list_has_the_only_member_with_its_urls(etcd, server, linearizable):
    response = etcd.members(linearizable=linearizable)
    (member,) = response.members
    assert member.ID == response.header.member_id != 0
    assert member.name == server.name
    assert list(member.peerURLs) == [server.peer_url]
    assert list(member.clientURLs) == [server.client_url]
    assert not member.isLearner


def test_member_list_header_has_no_revision(etcd, prefix):
    etcd.put(prefix)
    header = etcd.members().header
    assert header.revision == 0
    assert header.cluster_id == etcd.put(prefix).header.cluster_id
    assert header.raft_term >= 1


# --- status


def test_status_has_an_etcd_version(etcd):
    found = re.fullmatch(r"(\d+)\.(\d+)\.(\d+)", etcd.status().version)
    assert found
    assert (3, 5, 13) <= tuple(int(part) for part in found.groups()) < (3, 8)


def test_status_has_the_storage_version(etcd):
    status = etcd.status()
    assert status.storageVersion == status.version.rpartition(".")[0] + ".0"


def test_status_has_leader_term_and_indexes(etcd, prefix):
    before = etcd.status()
    assert before.leader == before.header.member_id
    assert before.raftTerm == before.header.raft_term >= 1
    etcd.put(prefix)
    after = etcd.status()
    assert after.raftIndex > before.raftIndex
    assert after.header.revision == before.header.revision + 1
    # A client may get its answer just before the applied index changes.
    deadline = time.monotonic() + 5
    while etcd.status().raftAppliedIndex < after.raftIndex:
        assert time.monotonic() < deadline, "the applied index does not follow"


def test_status_has_sizes_and_quota(etcd):
    status = etcd.status()
    assert 0 < status.dbSizeInUse <= status.dbSize
    assert status.dbSizeQuota == 2 * GIBIBYTE


def test_status_of_healthy_member_has_no_errors(fresh):
    status = fresh.status()
    assert list(status.errors) == []
    assert not status.isLearner
    assert status.HasField("downgradeInfo")
    assert not status.downgradeInfo.enabled


def test_status_has_the_configured_quota(launch):
    assert launch(f"--quota-backend-bytes={GIBIBYTE}").status().dbSizeQuota == GIBIBYTE


# --- defragment and hash


def test_defragment_keeps_everything(etcd, prefix):
    etcd.put(prefix, b"kept")
    assert not etcd.defragment().HasField("header")
    assert etcd.range(prefix).kvs[0].value == b"kept"


@pytest.mark.kvshim_only  # bbolt has two free pages again after its next commit
def test_defragment_returns_all_free_pages(fresh):
    for _ in range(4):
        fresh.put(b"k", b"v" * 200_000)
    fresh.compact(fresh.revision(), physical=True)
    before = fresh.status()
    fresh.defragment()
    after = fresh.status()
    assert after.dbSize == after.dbSizeInUse < before.dbSize - 500_000


def test_hash_changes_only_with_the_store(fresh):
    fresh.put(b"k", b"v")
    first = fresh.hash()
    assert first.header.revision == 2
    assert fresh.hash().hash == first.hash
    fresh.put(b"k", b"w")
    assert fresh.hash().hash != first.hash


# --- gRPC health


SERVING, SERVICE_UNKNOWN = b"\x08\x01", b"\x08\x03"
CHECK = "grpc.health.v1.Health/Check"


def named(service):
    """A HealthCheckRequest for one service."""
    return b"\x0a" + bytes([len(service)]) + service


def test_health_check_reports_serving(etcd):
    assert etcd.call_raw(CHECK) == SERVING


def test_health_check_of_unknown_service_is_not_found(etcd):
    with pytest.raises(grpc.RpcError) as caught:
        etcd.call_raw(CHECK, named(b"no.such.Service"))
    assert caught.value.code() == grpc.StatusCode.NOT_FOUND
    assert caught.value.details() == "unknown service"


@pytest.mark.parametrize(
    ("request_bytes", "status"), [(b"", SERVING), (named(b"no.such.Service"), SERVICE_UNKNOWN)]
)
def test_health_can_be_watched(etcd, request_bytes, status):
    watch = etcd.channel.unary_stream("/grpc.health.v1.Health/Watch")(request_bytes, timeout=10)
    assert next(watch) == status
    watch.cancel()


# --- what is not there


@pytest.mark.parametrize("method", ["etcdserverpb.KV/Upsert", "etcdserverpb.Cache/Get"])
def test_unknown_method_or_service_is_unimplemented(etcd, method):
    with pytest.raises(grpc.RpcError) as caught:
        etcd.call_raw(method)
    assert caught.value.code() == grpc.StatusCode.UNIMPLEMENTED


@pytest.mark.kvshim_only
@pytest.mark.parametrize("version", ["v1", "v1alpha"])
def test_reflection_lists_the_services(etcd, version):
    method = f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo"
    list_services = b"\x3a\x01*"
    (answer,) = etcd.channel.stream_stream(method)(iter([list_services]), timeout=10)
    services = ("KV", "Watch", "Lease", "Cluster", "Maintenance")
    names = [*(f"etcdserverpb.{service}" for service in services), "grpc.health.v1.Health"]
    for name in (*names, "v3lockpb.Lock", "v3electionpb.Election"):
        assert name.encode() in answer


def test_status_survives_an_unknown_field(etcd):
    # A newer client may send fields that this server does not know.
    answer = etcd.call_raw("etcdserverpb.Maintenance/Status", b"\xf8\x07\x01")
    assert pb.StatusResponse.FromString(answer).version
