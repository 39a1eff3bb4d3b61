"""A member that is ended while it checks a large snapshot does not need another one."""

import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.damage import wait_logged
from tests.system.cluster.member_changes import retry_while_too_early

KEYS = 100_000
"""Their check takes a second or more."""


@pytest.mark.nightly(part="clusters")
def test_snapshot_survives_a_stop_and_a_kill_during_its_check(form: FormCluster) -> None:
    cluster = form(1, f"--max-txn-ops={KEYS}")
    leader, new = cluster.members[0], cluster.add_member()
    add = pb.MemberAddRequest(peerURLs=[new.peer_url], isLearner=True)
    with client(leader.target) as etcd:
        for first in range(0, KEYS, 1000):
            puts = (pb.PutRequest(key=b"%d" % (first + n), value=bytes(150)) for n in range(1000))
            etcd.txn([pb.RequestOp(request_put=put) for put in puts])
        method = "etcdserverpb.Cluster/MemberAdd"
        retry_while_too_early(lambda: etcd.call(method, add, pb.MemberAddResponse))

    for end in (new.stop, new.kill):
        new.start(cluster.initial_cluster(), "existing")
        wait_until(lambda: list(new.data_dir.glob("snapshot-*.received-shm")), 120, new.tail)
        end()
        assert any(file.stat().st_size > 16 << 20 for file in new.data_dir.glob("snapshot-*"))

    new.start(cluster.initial_cluster(), "existing")
    wait_logged(leader, LogEvent.SNAPSHOT_SENT)
    assert LogEvent.SNAPSHOT_FAILED not in leader.log.read_text()
    assert not list(new.data_dir.glob("snapshot-*"))
    cluster.wait_same_revision()
