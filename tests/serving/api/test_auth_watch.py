"""A watch ends with its permission. In etcd it does not (docs/differences.md)."""

import time
from contextlib import closing

import grpc
import pytest

from kvshim.base.errors import WatchNotPermitted
from tests.serving.api.errors import refused
from tests.serving.api.users import (
    INVALID_TOKEN,
    PERMISSION_DENIED,
    READ,
    ROOT_PASSWORD,
    USER_EMPTY,
    UserClient,
    add_root,
    add_user,
    auth,
    grant,
    login,
)
from tests.support.grpc_client import EtcdClient

pytestmark = [pytest.mark.long, pytest.mark.ci]

LOSSES = {
    "UserRevokeRole": lambda name: {"name": name, "role": name},
    "RoleRevokePermission": lambda name: {"role": name, "key": b"secret"},
    "RoleDelete": lambda name: {"role": name},
    "UserDelete": lambda name: {"name": name},
}


def logged_in(nobody: EtcdClient, name: str, password: str) -> closing[UserClient]:
    return closing(UserClient(nobody.target, ("token", login(nobody, name, password))))


def assert_ends(stream) -> None:
    with pytest.raises(grpc.RpcError, match=WatchNotPermitted.text) as ended:
        stream.next()
    assert ended.value.code() is grpc.StatusCode.UNAVAILABLE  # so that clients resume


@pytest.fixture(scope="module")
def nobody(launch):
    nobody = launch("--bcrypt-cost=4")
    add_root(nobody)
    auth(nobody, "Enable")
    return nobody


@pytest.fixture
def root(nobody):
    with logged_in(nobody, "root", ROOT_PASSWORD) as root:
        yield root


@pytest.mark.kvshim_only
def test_watch_without_a_login_ends_when_authentication_begins(launch):
    nobody = launch("--bcrypt-cost=4")
    with nobody.watch_stream() as stream:
        assert not stream.create(b"secret").canceled
        add_root(nobody)
        nobody.put(b"secret", b"open")
        assert stream.events(1)[0].kv.value == b"open"
        auth(nobody, "Enable")
        with logged_in(nobody, "root", ROOT_PASSWORD) as root:
            root.put(b"secret", b"protected")
        assert_ends(stream)
    with nobody.watch_stream() as resumed:
        assert USER_EMPTY.text in resumed.create(b"secret").cancel_reason


@pytest.mark.kvshim_only
@pytest.mark.parametrize("call", LOSSES)
def test_watch_ends_with_its_permission_without_waiting_for_an_event(nobody, root, call):
    add_user(root, call, (READ, b"secret", b""))
    with logged_in(nobody, call, call) as user:
        with user.watch_stream() as stream:
            assert not stream.create(b"secret").canceled
            auth(root, call, **LOSSES[call](call))
            assert_ends(stream)
        with user.watch_stream() as resumed:
            refusal = INVALID_TOKEN if call == "UserDelete" else PERMISSION_DENIED
            assert refusal.text in resumed.create(b"secret").cancel_reason


def test_watch_outlives_changes_that_leave_its_permission(nobody, root):
    add_user(root, "ann", (READ, b"secret", b""), (READ, b"other", b""))
    with logged_in(nobody, "ann", "ann") as ann, ann.watch_stream() as stream:
        assert not stream.create(b"secret").canceled
        add_user(root, "bob", (READ, b"secret", b""))
        auth(root, "UserDelete", name="bob")
        grant(root, "ann", READ, b"more")
        auth(root, "RoleRevokePermission", role="ann", key=b"other")
        auth(root, "UserChangePassword", name="ann", password="new")
        root.put(b"secret", b"1")
        assert stream.events(1)[0].kv.value == b"1"


def test_watch_outlives_its_token(launch):
    nobody = launch("--bcrypt-cost=4", "--auth-token-ttl=1")
    add_root(nobody)
    add_user(nobody, "ann", (READ, b"secret", b""))
    auth(nobody, "Enable")
    with logged_in(nobody, "ann", "ann") as ann, ann.watch_stream() as stream:
        assert not stream.create(b"secret").canceled
        time.sleep(3)  # asking whether the token has expired would renew it
        with refused(INVALID_TOKEN):
            ann.range(b"secret")
        with logged_in(nobody, "root", ROOT_PASSWORD) as root:
            auth(root, "RoleAdd", name="other")  # the watch is checked again
            root.put(b"secret", b"1")
        assert stream.events(1)[0].kv.value == b"1"
