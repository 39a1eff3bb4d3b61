"""A member that hears late of a change of authentication answers by the new state.

The tests also run on etcd, by `--datastore=etcd`.
"""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import grpc
import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.serving.api.errors import ApiError
from tests.serving.api.users import (
    PERMISSION_DENIED,
    READWRITE,
    ROOT_PASSWORD,
    USER_EMPTY,
    UserClient,
    add_root,
    add_user,
    auth,
    login,
)
from tests.support.datastore import Kind
from tests.support.grpc_client import EtcdClient
from tests.system.cluster.cluster import Cluster, NetworkKind
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.links import Rule

LAG = Rule(delay_seconds=0.4)

READS = {
    "get": lambda client: client.range(b"secret").kvs[0].value,
    "stream": lambda client: client.range_stream(b"secret")[0].kvs[0].value,
    "txn": lambda client: read_in_txn(client, b"secret"),
}


def read_in_txn(client: EtcdClient, key: bytes) -> bytes:
    get = pb.RequestOp(request_range=pb.RangeRequest(key=key))
    return client.txn(success=[get]).responses[0].response_range.kvs[0].value


class Lagging:
    """A cluster with the users root and ann, of which one follower can be made to lag."""

    def __init__(self, cluster: Cluster, clients: ExitStack) -> None:
        self.cluster, self._clients = cluster, clients
        self.leader, self.follower = cluster.wait_leader(), cluster.followers()[0]
        add_root(self.at_leader())
        add_user(self.at_leader(), "ann", (READWRITE, b"a", b"b"))

    def at_leader(self, token: str = "") -> EtcdClient:
        return self._client(self.leader.target, token)

    def at_follower(self, token: str = "") -> EtcdClient:
        return self._client(self.follower.target, token)

    def lag(self) -> None:
        self.cluster.degrade(LAG, (self.leader.name, self.follower.name))

    def _client(self, target: str, token: str) -> EtcdClient:
        client = UserClient(target, ("token", token)) if token else EtcdClient(target)
        return self._clients.enter_context(closing(client))


@pytest.fixture
def lagging(form: FormCluster, cuttable_network: NetworkKind) -> Iterator[Lagging]:
    # A timeout that the lag, on a busy machine, does not make an election of.
    flags = ("--bcrypt-cost=4", "--election-timeout=3000")
    with ExitStack() as clients:
        yield Lagging(form(3, *flags, network=cuttable_network), clients)


def outcomes(calls: dict[str, Callable[[], object]]) -> dict[str, object]:
    """Make all calls at once, since the first answer shows that the member has caught up."""

    def outcome(call: Callable[[], object]) -> object:
        try:
            return call()
        except grpc.RpcError as error:
            return ApiError(error.code(), error.details())

    with ThreadPoolExecutor(len(calls)) as pool:
        return dict(zip(calls, pool.map(outcome, calls.values()), strict=True))


def reads_by(name: str, client: EtcdClient) -> dict[str, Callable[[], object]]:
    return {f"{name}: {kind}": lambda read=read: read(client) for kind, read in READS.items()}


def all_reads(name: str, outcome: object) -> dict[str, object]:
    return {f"{name}: {kind}": outcome for kind in READS}


def test_auth_enabled_at_another_member_holds_for_reads_and_logins(lagging: Lagging):
    lagging.lag()
    auth(lagging.at_leader(), "Enable")
    root_token = login(lagging.at_leader(), "root", ROOT_PASSWORD)
    ann_token = login(lagging.at_leader(), "ann", "ann")
    lease = lagging.at_leader(root_token).grant(600).ID
    lagging.at_leader(root_token).put(b"secret", b"1", lease=lease)
    nobody, ann, root = (lagging.at_follower(token) for token in ("", ann_token, root_token))
    calls = reads_by("nobody", nobody) | reads_by("ann", ann) | reads_by("root", root)
    calls["login"] = lambda: bool(login(nobody, "ann", "ann"))
    calls["status"] = lambda: auth(nobody, "Status").enabled
    expected = all_reads("nobody", USER_EMPTY) | all_reads("ann", PERMISSION_DENIED)
    expected |= all_reads("root", b"1") | {"login": True, "status": True}
    if lagging.cluster.kind is Kind.KVSHIM:  # etcd takes the callers of these for anonymous
        calls["root: users"] = lambda: list(auth(root, "UserList").users)
        calls["nobody: users"] = lambda: auth(nobody, "UserList")
        expected |= {"root: users": ["ann", "root"], "nobody: users": USER_EMPTY}
        calls["root: keys"] = lambda: list(root.time_to_live(lease, keys=True).keys)
        calls["nobody: keys"] = lambda: list(nobody.time_to_live(lease, keys=True).keys)
        expected |= {"root: keys": [b"secret"], "nobody: keys": USER_EMPTY}
    assert outcomes(calls) == expected


def test_auth_disabled_at_another_member_opens_reads_to_all(lagging: Lagging):
    auth(lagging.at_leader(), "Enable")
    root = lagging.at_leader(login(lagging.at_leader(), "root", ROOT_PASSWORD))
    root.put(b"secret", b"1")
    ann = lagging.at_follower(login(lagging.at_follower(), "ann", "ann"))
    lagging.lag()
    auth(root, "Disable")
    calls = reads_by("nobody", lagging.at_follower()) | reads_by("ann", ann)
    assert outcomes(calls) == all_reads("nobody", b"1") | all_reads("ann", b"1")


def test_auth_role_root_counts_as_it_was_at_the_login(lagging: Lagging):
    if lagging.cluster.kind is Kind.ETCD:
        pytest.skip("a lagging member of etcd refuses both tokens as invalid")
    add_user(lagging.at_leader(), "bob")
    auth(lagging.at_leader(), "UserGrantRole", user="ann", role="root")
    auth(lagging.at_leader(), "Enable")
    root = lagging.at_leader(login(lagging.at_follower(), "root", ROOT_PASSWORD))
    lagging.lag()
    auth(root, "UserRevokeRole", name="ann", role="root")
    auth(root, "UserGrantRole", user="bob", role="root")
    ann = lagging.at_follower(login(lagging.at_leader(), "ann", "ann"))
    bob = lagging.at_follower(login(lagging.at_leader(), "bob", "bob"))
    calls = {"ann": ann.hash_kv, "bob": lambda: bob.hash_kv().hash_revision}
    assert outcomes(calls) == {"ann": PERMISSION_DENIED, "bob": 1}
