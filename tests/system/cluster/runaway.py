"""A client that fills a store as a runaway controller does."""

import random

import grpc

from kvshim.base.errors import NoSpace
from kvshim.pb.etcd import rpc_pb2 as pb

QUOTA_BYTES = 8 << 20
QUOTA = f"--quota-backend-bytes={QUOTA_BYTES}"
WIDGETS = b"/registry/example.com/widgets/default/"
LEASE = b"/registry/leases/operators/leader"
POD = b"/registry/pods/default/web"
VALUE = random.Random(0).randbytes(200_000)


def takes(etcd, key, value=b"small"):
    """False if a put is refused for lack of space."""
    try:
        etcd.put(key, value)
    except grpc.RpcError as error:
        if error.details() != NoSpace().message:
            raise
        return False
    return True


def pile_up(etcd):
    """Create widgets until one is refused."""
    assert not all(takes(etcd, b"%b%d" % (WIDGETS, number), VALUE) for number in range(200))


def rewrite(etcd):
    """Update one widget until that is refused."""
    assert not all(takes(etcd, WIDGETS + b"0", VALUE) for _ in range(200))


def alarms(etcd):
    return [each.memberID for each in etcd.alarm(pb.AlarmRequest.GET).alarms]


def assert_only_widgets_are_refused(etcd):
    assert takes(etcd, LEASE)
    assert takes(etcd, b"%b-%d" % (POD, etcd.revision()))
    assert not takes(etcd, WIDGETS + b"new")
    assert alarms(etcd) == []
