"""Membership changes that would lose the quorum are refused, and learners refer clients to others.

The tests also run on etcd (`--datastore etcd`), whose codes and texts are expected.
"""

import subprocess
import time
from functools import partial

import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Kind
from tests.support.grpc_client import EtcdClient
from tests.support.terminal import paste
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member_changes import (
    ETCDCTL,
    PROMOTE_SECONDS_MAX,
    member_id_of,
    remove,
    retry_while_too_early,
    with_learner,
)

REFUSED_BY_LEARNER = (
    grpc.StatusCode.FAILED_PRECONDITION,
    "etcdserver: rpc not supported for learner",
)
UNHEALTHY = (grpc.StatusCode.UNAVAILABLE, "etcdserver: unhealthy cluster")
NOT_IN_SYNC = (
    grpc.StatusCode.FAILED_PRECONDITION,
    "etcdserver: can only promote a learner member which is in sync with leader",
)
PUTS = 12

ADD = "etcdserverpb.Cluster/MemberAdd"


def refusal(etcd: EtcdClient, method: str, request: object) -> tuple[grpc.StatusCode, str]:
    """Code and text of the error of a unary call."""
    with pytest.raises(grpc.RpcError) as caught:
        etcd.call(method, request, pb.MemberListResponse)
    return caught.value.code(), caught.value.details()


@pytest.mark.skipif(not ETCDCTL.exists(), reason="needs build/etcdctl")
def test_clients_skip_a_learner(form: FormCluster) -> None:
    voter, learner, _ = with_learner(form(1))
    with client(learner.target) as etcd:
        put = pb.PutRequest(key=b"a", value=b"b")
        assert refusal(etcd, "etcdserverpb.KV/Put", put) == REFUSED_BY_LEARNER
        check = pb.StatusRequest()  # encodes to nothing, like a HealthCheckRequest
        assert refusal(etcd, "grpc.health.v1.Health/Check", check) == REFUSED_BY_LEARNER
    endpoints = f"--endpoints={voter.target},{learner.target}"
    for number in range(PUTS):  # clientv3 uses its endpoints in turn
        command = [str(ETCDCTL), endpoints, "put", "a", str(number)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
        assert done.returncode == 0, done.stderr


def test_dead_learner_is_not_promoted(form: FormCluster) -> None:
    cluster = form(1)
    if cluster.kind is Kind.ETCD:
        pytest.skip("etcd promotes it, and can write nothing from then on")
    voter, learner, member_id = with_learner(cluster)
    with client(voter.target) as etcd:
        revision = etcd.put(b"a", b"b").header.revision
        wait_until(
            lambda: (s := learner.status()) and s.header.revision == revision,
            PROMOTE_SECONDS_MAX,
            learner.tail,
        )
        learner.kill()
        wait_until(lambda: LogEvent.PEER_LOST in voter.log.read_text(), 10, voter.tail)
        promote = pb.MemberPromoteRequest(ID=member_id)
        assert refusal(etcd, "etcdserverpb.Cluster/MemberPromote", promote) == NOT_IN_SYNC
        etcd.put(b"a", b"c")


def test_membership_changes_that_would_lose_the_quorum_are_refused(form: FormCluster) -> None:
    cluster = form(3)
    asked, (alive, dead) = cluster.wait_leader(), cluster.followers()
    ids = [member_id_of(member) for member in (asked, alive, dead)]
    dead.kill()
    with client(asked.target) as etcd:
        for living in ids[:2]:
            leaves = pb.MemberRemoveRequest(ID=living)
            assert refusal(etcd, "etcdserverpb.Cluster/MemberRemove", leaves) == UNHEALTHY
        for learner in (False, True):
            comes = pb.MemberAddRequest(peerURLs=["http://127.0.0.1:1"], isLearner=learner)
            assert refusal(etcd, "etcdserverpb.Cluster/MemberAdd", comes) == UNHEALTHY
        etcd.put(b"a", b"b")
        remove(etcd, ids[2])
        etcd.put(b"a", b"c")
        assert {member.ID for member in etcd.members().members} == set(ids[:2])


@pytest.mark.parametrize("loses_quorum", [False, True])
def test_remove_node_waits_for_members_that_have_just_connected(form, loses_quorum) -> None:
    cluster = form(3)
    if cluster.kind is Kind.ETCD:
        pytest.skip("etcd has no remove-node")
    asked, (leaving, other) = cluster.wait_leader(), cluster.followers()
    command = f"kvshim remove-node {member_id_of(leaving):x} --data-dir {asked.data_dir}"
    if loses_quorum:
        other.kill()
    done = paste(command, check=False)
    assert bool(done.returncode) == loses_quorum, done.stderr
    with client(asked.target) as etcd:
        assert len(etcd.members().members) == (3 if loses_quorum else 2)


def test_members_agree_on_who_is_a_member(form: FormCluster) -> None:
    """A change that one member acknowledged counts at every other one, at once."""
    cluster = form(3)
    leader, other = cluster.wait_leader(), cluster.followers()[0]
    taken = {"etcdserver: Peer URLs already exists", "etcdserver: member ID already exist"}
    with client(leader.target) as here, client(other.target) as there:
        for port in range(1, 11):
            comes = pb.MemberAddRequest(peerURLs=[f"http://127.0.0.1:{port}"], isLearner=True)
            added = retry_while_too_early(partial(here.call, ADD, comes, pb.MemberAddResponse))
            assert refusal(there, ADD, comes)[1] in taken
            time.sleep(0.2)  # etcd drops a change that follows another one too fast
            remove(here, added.member.ID)
            time.sleep(0.2)


def test_learner_that_another_member_added_is_not_in_sync(form: FormCluster) -> None:
    cluster = form(3)
    leader, other = cluster.wait_leader(), cluster.followers()[0]
    with client(leader.target) as here, client(other.target) as there:
        for port in range(1, 6):
            comes = pb.MemberAddRequest(peerURLs=[f"http://127.0.0.1:{port}"], isLearner=True)
            added = retry_while_too_early(partial(here.call, ADD, comes, pb.MemberAddResponse))
            promote = pb.MemberPromoteRequest(ID=added.member.ID)
            assert refusal(there, "etcdserverpb.Cluster/MemberPromote", promote) == NOT_IN_SYNC
            remove(here, added.member.ID)
