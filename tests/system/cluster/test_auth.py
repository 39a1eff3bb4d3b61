"""Authentication in a cluster: a login holds at every member, and refusals do too.

The tests also run on etcd, by `--datastore=etcd`.
"""

from collections.abc import Callable, Iterator

import grpc
import pytest

from tests.serving.api.errors import refused
from tests.serving.api.users import (
    AUTH_FAILED,
    INVALID_TOKEN,
    PERMISSION_DENIED,
    READWRITE,
    ROOT_PASSWORD,
    UserClient,
    add_root,
    add_user,
    auth,
    grant,
    login,
)
from tests.support.grpc_client import EtcdClient
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster

ROUNDS = 12
SERVES_SECONDS_MAX = 40.0


class AuthCluster:
    """Three members with authentication on, and clients of each."""

    def __init__(self, form: FormCluster) -> None:
        self.cluster: Cluster = form(3, "--bcrypt-cost=4")
        self.made: list[EtcdClient] = []
        self.anonymous = [
            self._close_later(EtcdClient(target)) for target in self.cluster.targets()
        ]
        add_root(self.anonymous[0])
        add_user(self.anonymous[1], "ann", (READWRITE, b"a", b"b"))
        auth(self.anonymous[2], "Enable")
        # As in etcd, a member that has not heard of it yet proposes writes without their user.
        assert all(auth(nobody, "Status").enabled for nobody in self.anonymous)

    def log_in(self, name: str, password: str, at: int = 0) -> list[UserClient]:
        """Log in at one member. Returns a client with the token for each member."""
        token = login(self.anonymous[at], name, password)
        return self.with_token(token)

    def with_token(self, token: str) -> list[UserClient]:
        targets = self.cluster.targets()
        return [self._close_later(UserClient(target, ("token", token))) for target in targets]

    def close(self) -> None:
        for client in self.made:
            client.close()

    def _close_later(self, client):
        self.made.append(client)
        return client


@pytest.fixture
def auth_cluster(form: FormCluster) -> Iterator[AuthCluster]:
    auth_cluster = AuthCluster(form)
    yield auth_cluster
    auth_cluster.close()


def retried(call: Callable[[], object]) -> None:
    """Retry a call until the asked member is back."""

    def is_answered() -> bool:
        try:
            call()
        except grpc.RpcError as error:
            if error.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED):
                raise
            return False
        return True

    wait_until(is_answered, SERVES_SECONDS_MAX, every=0.2)


def test_auth_login_at_one_member_counts_at_all_members(auth_cluster: AuthCluster):
    for number in range(ROUNDS):
        clients = auth_cluster.log_in("ann", "ann", at=number % 3)
        for client in clients[number % 3 :] + clients[: number % 3]:
            client.put(b"a", b"%d" % number)
            assert client.range(b"a").kvs[0].value == b"%d" % number
            client.range(b"a", serializable=True)


def test_auth_change_at_one_member_holds_at_all_members(auth_cluster: AuthCluster):
    roots, anns = auth_cluster.log_in("root", ROOT_PASSWORD), auth_cluster.log_in("ann", "ann")
    for number in range(ROUNDS):
        at = number % 3
        grant(roots[at], "ann", READWRITE, b"x")
        for client in anns:
            client.range(b"x")
        anns[at].put(b"x", b"1")
        auth(roots[at], "RoleRevokePermission", role="ann", key=b"x")
        for client in anns:
            with refused(PERMISSION_DENIED):
                client.range(b"x")
            with refused(PERMISSION_DENIED):
                client.put(b"x", b"2")


def test_auth_password_change_ends_logins_at_all_members(auth_cluster: AuthCluster):
    anns = auth_cluster.log_in("ann", "ann")
    root = auth_cluster.log_in("root", ROOT_PASSWORD)[1]
    auth(root, "UserChangePassword", name="ann", password="new")
    for nobody, client in zip(auth_cluster.anonymous, anns, strict=True):
        with refused(INVALID_TOKEN):
            client.range(b"a")
        with refused(AUTH_FAILED):
            login(nobody, "ann", "ann")
        assert login(nobody, "ann", "new")


def test_auth_changes_reach_a_member_that_was_away(auth_cluster: AuthCluster):
    root = auth_cluster.log_in("root", ROOT_PASSWORD)
    victim = auth_cluster.cluster.members[2]
    victim.kill()
    retried(lambda: auth(root[0], "UserChangePassword", name="ann", password="new"))
    add_user(root[0], "bob", (READWRITE, b"b", b""))
    bob = auth_cluster.log_in("bob", "bob")
    auth_cluster.cluster.restart(victim)
    retried(lambda: bob[2].put(b"b", b"1"))
    with refused(AUTH_FAILED):
        login(auth_cluster.anonymous[2], "ann", "ann")
    assert login(auth_cluster.anonymous[2], "ann", "new")
    revisions = {auth(nobody, "Status").authRevision for nobody in auth_cluster.anonymous}
    assert len(revisions) == 1
    assert all(auth(nobody, "Status").enabled for nobody in auth_cluster.anonymous)


def test_auth_tokens_survive_a_leader_change(auth_cluster: AuthCluster):
    anns = auth_cluster.log_in("ann", "ann")
    leader_id = auth_cluster.log_in("root", ROOT_PASSWORD)[0].status().leader
    ids = [auth(nobody, "Status").header.member_id for nobody in auth_cluster.anonymous]
    at = ids.index(leader_id)
    auth_cluster.cluster.members[at].kill()
    others = [client for number, client in enumerate(anns) if number != at]
    for client in others:
        retried(lambda client=client: client.put(b"a", b"after"))
        assert client.range(b"a").kvs[0].value == b"after"
