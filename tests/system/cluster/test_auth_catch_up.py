"""A member that does not have the users yet lets nobody read or change what they protect."""

import time
import urllib.error
import urllib.request
from contextlib import closing

import grpc
import pytest

from kvshim.base.errors import NotSupportedForLearner, WatchNotPermitted
from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.serving.api.users import (
    INVALID_TOKEN,
    READWRITE,
    ROOT_PASSWORD,
    USER_EMPTY,
    UserClient,
    add_root,
    add_user,
    auth,
    login,
)
from tests.support.grpc_client import EtcdClient
from tests.support.ports import free_ports
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import NetworkKind
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.damage import wait_logged
from tests.system.cluster.member import Member
from tests.system.cluster.member_changes import retry_while_too_early
from tests.system.cluster.repairs import SECONDS_MAX
from tests.system.real_cuts.load import overflow_log

TRANSIENT = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)


def protect_a_secret(member: Member) -> closing[UserClient]:
    """Turn authentication on, write the key `secret`, and return root's client."""
    with client(member.target) as nobody:
        add_root(nobody)
        auth(nobody, "Enable")
        root = UserClient(member.target, ("token", login(nobody, "root", ROOT_PASSWORD)))
    root.put(b"secret", b"value")
    return closing(root)


def watch_secret(etcd: EtcdClient) -> pb.WatchResponse:
    with etcd.watch_stream() as stream:
        return stream.create(b"secret", start_revision=1)


def post(url: str, body: bytes) -> str:
    """The first line of the gateway's answer, whatever its status."""
    try:
        answer = urllib.request.urlopen(url, body, SECONDS_MAX)
    except urllib.error.HTTPError as error:
        answer = error
    with answer:
        return str(answer.readline().decode())


@pytest.mark.parametrize(("transport", "is_learner"), [("http2", False), ("grpcio", True)])
def test_added_member_refuses_all_calls_until_it_has_the_data(
    form: FormCluster, transport: str, is_learner: bool
) -> None:
    cluster = form(1, "--bcrypt-cost=4")
    voter, new = cluster.members[0], cluster.add_member()
    add = pb.MemberAddRequest(peerURLs=[new.peer_url], isLearner=is_learner)
    with protect_a_secret(voter) as root:
        method = "etcdserverpb.Cluster/MemberAdd"
        added = retry_while_too_early(lambda: root.call(method, add, pb.MemberAddResponse))
    obstacle = voter.data_dir / f"snapshot-to-{added.member.ID:016x}.tmp"
    obstacle.mkdir()  # the leader cannot write its snapshot
    (http_port,) = free_ports(1)
    gateway = f"http://{new.host}:{http_port}"
    new.flags = [f"--transport={transport}", f"--listen-client-http-urls={gateway}"]
    new.start(cluster.initial_cluster(), "existing")
    wait_logged(new, LogEvent.LISTENING)

    with client(new.target) as nobody:
        for call in (
            lambda: watch_secret(nobody),
            lambda: nobody.range(b"secret", serializable=True),
            lambda: nobody.range_stream(b"secret", serializable=True),
            lambda: nobody.members(linearizable=False),
            lambda: nobody.call_raw("etcdserverpb.Cluster/MemberRemove"),
            lambda: nobody.call_raw("etcdserverpb.Maintenance/Snapshot"),
            lambda: nobody.call_raw("v3electionpb.Election/Observe"),
            nobody.leases,
            nobody.status,
        ):
            with pytest.raises(grpc.RpcError, match=NotSupportedForLearner.text):
                call()
    for path, body in (
        ("watch", b'{"create_request": {"key": "c2VjcmV0"}}'),
        ("kv/range", b'{"key": "c2VjcmV0", "serializable": true}'),
    ):
        assert NotSupportedForLearner.text in post(f"{gateway}/v3/{path}", body)
    assert new.page("/livez")[0] == new.page("/health?serializable=true")[0] == 200

    obstacle.rmdir()
    wait_logged(new, LogEvent.READY)
    with client(new.target) as nobody, pytest.raises(grpc.RpcError, match=USER_EMPTY.text):
        nobody.range(b"secret", serializable=True)


def test_member_that_was_down_when_logins_began_ends_a_watch_without_one(
    form: FormCluster, cuttable_network: NetworkKind
) -> None:
    cluster = form(3, "--bcrypt-cost=4", network=cuttable_network)
    leader, late = cluster.wait_leader(), cluster.followers()[0]
    late.stop()
    cluster.isolate(late)
    with protect_a_secret(leader):
        cluster.restart(late)
    wait_until(late.status, SECONDS_MAX, late.tail)
    with client(late.target) as nobody, nobody.watch_stream() as stream:
        assert not stream.create(b"secret").canceled
        cluster.heal()
        with pytest.raises(grpc.RpcError, match=WatchNotPermitted.text):
            stream.next(SECONDS_MAX)
        assert USER_EMPTY.text in watch_secret(nobody).cancel_reason


def test_member_that_was_down_does_not_renew_an_expired_token(form: FormCluster) -> None:
    cluster = form(3, "--bcrypt-cost=4")
    leader, late = cluster.wait_leader(), cluster.followers()[0]
    late.stop()
    with protect_a_secret(leader), client(leader.target) as nobody:
        token = login(nobody, "root", ROOT_PASSWORD)
    late.flags = [*late.flags, "--auth-token-ttl=2"]
    time.sleep(2)
    cluster.restart(late)

    with closing(UserClient(late.target, ("token", token))) as thief:

        def answer() -> str:
            try:
                return str(thief.range(b"secret"))
            except grpc.RpcError as error:
                return "" if error.code() in TRANSIENT else error.details()

        assert wait_until(answer, SECONDS_MAX, late.tail) == INVALID_TOKEN.text


@pytest.mark.nightly(part="clusters")
def test_snapshot_ends_only_the_watches_that_it_forbids(
    form: FormCluster, cuttable_network: NetworkKind
) -> None:
    cluster = form(3, "--bcrypt-cost=4", network=cuttable_network)
    leader, late = cluster.wait_leader(), cluster.followers()[0]
    with protect_a_secret(leader) as root, client(late.target) as etcd:
        for name in ("ann", "bob"):
            add_user(root, name, (READWRITE, b"s", b"t"))
        with (
            etcd.watch_stream([("token", login(etcd, "ann", "ann"))]) as ann,
            etcd.watch_stream([("token", login(etcd, "bob", "bob"))]) as bob,
        ):
            assert not ann.create(b"secret").canceled
            assert not bob.create(b"secret").canceled
            cluster.isolate(late)
            auth(root, "Disable")
            overflow_log(leader.target)
            auth(root, "UserRevokeRole", name="bob", role="bob")
            root.put(b"secret", b"new")
            auth(root, "Enable")
            cluster.heal()
            assert ann.next(SECONDS_MAX).events[0].kv.value == b"new"
            wait_logged(leader, LogEvent.SNAPSHOT_SENT)
            with pytest.raises(grpc.RpcError, match=WatchNotPermitted.text):
                bob.next(SECONDS_MAX)
