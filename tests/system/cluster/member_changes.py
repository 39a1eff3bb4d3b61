"""Adds, promotes and removes members, and recovers a cluster."""

import subprocess
from collections.abc import Callable
from pathlib import Path

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import REPOSITORY
from tests.support.grpc_client import EtcdClient
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.member import Member

ETCDCTL = REPOSITORY / "build" / "etcdctl"
PROMOTE_SECONDS_MAX = 30.0
NOT_YET = {
    "etcdserver: can only promote a learner member which is in sync with leader",
    "etcdserver: unhealthy cluster",
    "etcdserver: rpc not supported for learner",
}
"""Time for a learner to catch up. etcd also waits 5 s until it trusts a connection."""


def retry_while_too_early[T](call: Callable[[], T]) -> T:
    """Repeat a call until the cluster no longer finds it too early. Returns its result."""

    def attempt() -> T | None:
        try:
            return call()
        except grpc.RpcError as error:
            if error.details() not in NOT_YET:
                raise
            return None

    return wait_until(attempt, PROMOTE_SECONDS_MAX, "the cluster still refuses", every=0.1)


def member_id_of(member: Member) -> int:
    """The member's id, as soon as it answers."""
    return int(wait_until(member.status, PROMOTE_SECONDS_MAX, member.tail).header.member_id)


def add_learner(etcd: EtcdClient, member: Member) -> int:
    request = pb.MemberAddRequest(peerURLs=[member.peer_url], isLearner=True)
    method = "etcdserverpb.Cluster/MemberAdd"
    answer = retry_while_too_early(lambda: etcd.call(method, request, pb.MemberAddResponse))
    assert answer.member.isLearner
    return int(answer.member.ID)


def promote(etcd: EtcdClient, member_id: int) -> None:
    """Promote a learner as soon as the cluster finds it ready."""
    request = pb.MemberPromoteRequest(ID=member_id)
    method = "etcdserverpb.Cluster/MemberPromote"
    retry_while_too_early(lambda: etcd.call(method, request, pb.MemberPromoteResponse))


def remove(etcd: EtcdClient, member_id: int) -> None:
    request = pb.MemberRemoveRequest(ID=member_id)
    method = "etcdserverpb.Cluster/MemberRemove"
    retry_while_too_early(lambda: etcd.call(method, request, pb.MemberRemoveResponse))


def with_learner(cluster: Cluster) -> tuple[Member, Member, int]:
    """A cluster of one: its voter, a running learner, and the learner's id."""
    (voter,) = cluster.members
    learner = cluster.add_member()
    with client(voter.target) as etcd:
        member_id = add_learner(etcd, learner)
    learner.start(cluster.initial_cluster(), "existing")
    wait_until(learner.status, PROMOTE_SECONDS_MAX, cluster.log_tails)
    return voter, learner, member_id


def recover(data_dir: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [str(KVSHIM), "recover", "--from-this-node", "--data-dir", str(data_dir), *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
