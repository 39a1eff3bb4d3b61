"""The quota of a member that has no writing clients."""

from pathlib import Path

import grpc
import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Kind
from tests.support.grpc_client import EtcdClient
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster

QUOTA_BYTES = 8 << 20


@pytest.mark.parametrize("kind", [Kind.KVSHIM, Kind.ETCD], ids=lambda kind: kind.value)
def test_full_quota_raises_the_alarm_on_a_member_without_clients(
    kind: Kind, tmp_path: Path
) -> None:
    if not kind.binary.exists():
        pytest.skip("needs build/etcd")
    with Cluster(3, tmp_path, kind=kind) as cluster:
        first, second, _ = cluster.members
        second.flags = (f"--quota-backend-bytes={QUOTA_BYTES}",)
        cluster.start()
        status = second.status()
        assert status is not None
        etcd = EtcdClient(first.target)
        try:
            with pytest.raises(grpc.RpcError) as refused:
                fill(etcd)
            assert refused.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
            wanted = [(status.header.member_id, pb.NOSPACE)]
            wait_until(lambda: raised_alarms(etcd) == wanted, 10, lambda: str(raised_alarms(etcd)))
        finally:
            etcd.close()


def fill(etcd: EtcdClient) -> None:
    for _ in range(100):
        etcd.put(b"key", b"x" * 500_000)


def raised_alarms(etcd: EtcdClient) -> list[tuple[int, int]]:
    alarms = etcd.alarm(pb.AlarmRequest.GET).alarms
    return [(alarm.memberID, alarm.alarm) for alarm in alarms]
