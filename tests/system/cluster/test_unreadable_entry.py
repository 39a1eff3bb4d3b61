"""An entry that no member can read is refused by all members, and again after a restart."""

import grpc
import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.system.cluster.clients import client
from tests.system.cluster.conftest import FormCluster

BEGIN, END = b"\xfb\x07", b"\xfc\x07"
"""An unknown protobuf group, number 127."""


def test_unreadable_log_entry_is_refused_by_all_members(form: FormCluster) -> None:
    cluster = form(3)
    request = pb.PutRequest(key=b"key").SerializeToString() + 100 * BEGIN + 100 * END
    for member in cluster.members:
        with client(member.target) as etcd:
            with pytest.raises(grpc.RpcError, match="nested too deep"):
                etcd.call_raw("etcdserverpb.KV/Put", request)
            etcd.put(b"key", b"goes on")
    for member in cluster.members:
        member.kill()
    cluster.start_all()
    cluster.wait_leader(everyone=True)
    with client(cluster.members[0].target) as etcd:
        assert etcd.range(b"key").kvs[0].version == 3
        etcd.put(b"key", b"goes on")
    assert len(set(cluster.hashes(cluster.wait_same_revision()))) == 1
