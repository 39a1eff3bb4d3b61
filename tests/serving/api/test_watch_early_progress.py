"""Progress notifications follow a linearizable read of a watched prefix, and a progress request."""

from contextlib import closing

import pytest

from tests.serving.api.errors import refused
from tests.serving.api.users import (
    PERMISSION_DENIED,
    READ,
    READWRITE,
    UserClient,
    add_root,
    add_user,
    auth,
    login,
)
from tests.support.early_progress import require_early_progress, require_progress_after_request
from tests.support.grpc_client import prefix_end

pytestmark = pytest.mark.kvshim_only


def require_no_progress(stream):
    """The answer to a request would queue behind a notification."""
    stream.send_progress_request()
    assert stream.next().watch_id == -1


def test_linearizable_read_is_followed_by_progress(etcd, prefix):
    require_early_progress(etcd, etcd, prefix + b"pods")


def test_progress_request_is_followed_by_progress(etcd, prefix):
    require_progress_after_request(etcd, etcd, prefix + b"pods")


def test_serializable_read_and_list_are_not_followed_by_progress(etcd, stream, prefix):
    watch_id = stream.create(prefix, prefix_end(prefix), progress_notify=True).watch_id
    etcd.range(prefix, serializable=True)
    etcd.list_prefix(prefix)
    require_no_progress(stream)
    etcd.range(prefix)
    assert stream.next().watch_id == watch_id


def test_only_an_authorized_linearizable_read_is_followed_by_progress(launch):
    nobody = launch("--bcrypt-cost=4")
    add_root(nobody)
    add_user(nobody, "ann", (READWRITE, b"pods", b"podt"))
    add_user(nobody, "bob", (READ, b"nodes", b""))
    auth(nobody, "Enable")
    ann, bob = (UserClient(nobody.target, ("token", login(nobody, n, n))) for n in ("ann", "bob"))
    with closing(ann), closing(bob):
        with ann.watch_stream() as stream:
            stream.create(b"pods/", b"pods0", progress_notify=True)
            with refused(PERMISSION_DENIED):
                bob.range(b"pods")
            ann.range(b"pods", serializable=True)
            require_no_progress(stream)
        require_early_progress(ann, ann, b"pods")
