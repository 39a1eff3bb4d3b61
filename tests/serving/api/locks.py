"""Takes locks, and waits for their queues."""

from functools import partial

from kvshim.pb.etcd import lock_pb2
from tests.support.grpc_client import CALL_SECONDS_MAX
from tests.support.waiting import wait_until

LOCK, UNLOCK = "v3lockpb.Lock/Lock", "v3lockpb.Lock/Unlock"


def request(name, lease=0):
    return lock_pb2.LockRequest(name=name, lease=lease)


def lock(client, name, lease=0):
    return client.call(LOCK, request(name, lease), lock_pb2.LockResponse)


def lock_later(client, name, lease=0):
    return client.call_later(LOCK, request(name, lease), lock_pb2.LockResponse)


def queue(client, name):
    return [kv.key for kv in client.list_prefix(name + b"/").kvs]


def wait_for_queue(client, name, count):
    keys = partial(queue, client, name)
    wait_until(lambda: len(keys()) == count, CALL_SECONDS_MAX, keys)
    return keys()
