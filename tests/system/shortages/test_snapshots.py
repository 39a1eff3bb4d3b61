"""A Raft snapshot arrives although its sender or its receiver has suffered a shortage."""

from contextlib import ExitStack, closing
from pathlib import Path

import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until
from tests.system.shortages.shortages import Shortage
from tests.system.shortages.work import KEYS, SECONDS_MAX, fill

SIDES = [
    pytest.param("receiver", marks=pytest.mark.long),
    pytest.param("sender", marks=pytest.mark.nightly(part="clusters")),
]


@pytest.mark.timeout(300)
@pytest.mark.parametrize("side", SIDES)
def test_snapshot_arrives_after_a_shortage(shortage: Shortage, side: str, tmp_path: Path) -> None:
    limited = Datastore(Kind.KVSHIM, shortage.home, program=[*shortage.wrapper, str(KVSHIM)])
    other = Datastore(Kind.KVSHIM, tmp_path / "other", name="other")
    sender, receiver = (limited, other) if side == "sender" else (other, limited)
    with ExitStack() as stack:
        # Given a new member whose snapshot is held back by a folder in the place of its file
        stack.callback(lambda: print(sender.tail(), receiver.tail()))
        stack.callback(receiver.kill)
        stack.enter_context(sender)
        with closing(EtcdClient(sender.target)) as etcd:
            fill(etcd)
        sender.restart()  # a later checkpoint would need the space that a shortage takes away
        etcd = stack.enter_context(closing(EtcdClient(sender.target)))
        obstacle = sender.data_dir / f"snapshot-to-{add_learner(etcd, receiver):016x}.tmp"
        obstacle.mkdir()
        members = ",".join(f"{each.name}={each.peer_url}" for each in (sender, receiver))
        receiver.flags = [f"--initial-cluster={members}", "--initial-cluster-state=existing"]
        receiver.spawn(receiver.command())
        receiver.wait_started(
            lambda: obstacle.name in sender.log.read_text() and receiver.metrics()
        )

        # When the snapshot meets the shortage
        with shortage.imposed(limited.pid):
            obstacle.rmdir()
            wait_until(lambda: is_held_up(sender, receiver) or count(receiver) == KEYS, SECONDS_MAX)

        # Then the member gets the store, and the writes after it
        etcd.put(b"big/after")
        wait_until(lambda: count(receiver) == KEYS + 1, SECONDS_MAX, every=0.2)
        receiver.stop()


def add_learner(etcd: EtcdClient, member: Datastore) -> int:
    request = pb.MemberAddRequest(peerURLs=[member.peer_url], isLearner=True)
    return etcd.call("etcdserverpb.Cluster/MemberAdd", request, pb.MemberAddResponse).member.ID


def is_held_up(sender: Datastore, receiver: Datastore) -> bool:
    """Has anything but the obstacle stopped the snapshot?"""
    lines = sender.log.read_text().split("\n")[:-1]
    failed = any(
        LogEvent.SNAPSHOT_FAILED in each and "Is a directory" not in each for each in lines
    )
    return failed or LogEvent.WORK_POSTPONED in receiver.log.read_text()


def count(member: Datastore) -> int | None:
    """The number of keys in a member's own store; None if it does not answer."""
    member.require_running()
    request = pb.RangeRequest(key=b"big/", range_end=b"big0", count_only=True, serializable=True)
    with closing(EtcdClient(member.target)) as etcd:
        try:
            return etcd.call("etcdserverpb.KV/Range", request, pb.RangeResponse, timeout=2).count
        except grpc.RpcError:
            return None
