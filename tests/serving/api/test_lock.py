"""Lock: a queue of keys under a name, shared by etcd's Go client and the service."""

import grpc
import pytest

from kvshim.pb.etcd import lock_pb2
from tests.serving.api import ops
from tests.serving.api.errors import ApiError, Code, refused
from tests.serving.api.locks import LOCK, UNLOCK, lock, lock_later, request, wait_for_queue
from tests.support.datastore import Kind
from tests.support.grpc_client import prefix_end

NO_LEASE = ApiError(Code.UNKNOWN, "etcdserver: requested lease not found")
NO_KEY = ApiError(Code.UNKNOWN, "etcdserver: key is not provided")
COMPACTED = ApiError(Code.UNKNOWN, "etcdserver: mvcc: required revision has been compacted")
EXPIRED = ApiError(Code.UNKNOWN, "mutex: session is expired")


def unlock(client, key):
    return client.call(UNLOCK, lock_pb2.UnlockRequest(key=key), lock_pb2.UnlockResponse)


@pytest.fixture
def leases(etcd):
    made = [etcd.grant(1000).ID for _ in range(3)]
    yield made
    for lease in etcd.leases().leases:
        if lease.ID in made:
            etcd.revoke(lease.ID)


def test_free_lock_creates_a_key_with_its_lease(etcd, prefix, leases):
    held = lock(etcd, prefix, leases[0])
    assert held.key == prefix + b"/%x" % leases[0]
    [kv] = etcd.range(held.key).kvs
    assert (kv.lease, kv.value, kv.version) == (leases[0], b"", 1)
    assert held.header.revision == kv.create_revision
    assert held.header.raft_term == etcd.status().raftTerm


def test_repeated_lock_of_one_lease_makes_no_revision(etcd, prefix, leases):
    first, again = lock(etcd, prefix, leases[0]), lock(etcd, prefix, leases[0])
    assert first == again


def test_lock_without_lease_gets_one_of_a_minute(etcd, prefix):
    held = lock(etcd, prefix)
    [kv] = etcd.range(held.key).kvs
    assert etcd.time_to_live(kv.lease).grantedTTL == 60
    assert held.key == prefix + b"/%x" % kv.lease
    etcd.revoke(kv.lease)


def test_lock_is_granted_in_order_of_requests(etcd, prefix, leases):
    held = lock(etcd, prefix, leases[0])
    second = lock_later(etcd, prefix, leases[1])
    wait_for_queue(etcd, prefix, 2)
    third = lock_later(etcd, prefix, leases[2])
    wait_for_queue(etcd, prefix, 3)
    assert not second.done()
    released = unlock(etcd, held.key)
    given = second.result()
    assert given.header.revision >= released.header.revision
    assert not third.done()
    unlock(etcd, given.key)
    assert third.result().key == prefix + b"/%x" % leases[2]


def test_lock_waiter_behind_a_cancelled_one_keeps_waiting(etcd, prefix, leases):
    held = lock(etcd, prefix, leases[0])
    second = lock_later(etcd, prefix, leases[1])
    wait_for_queue(etcd, prefix, 2)
    third = lock_later(etcd, prefix, leases[2])
    wait_for_queue(etcd, prefix, 3)
    second.cancel()
    assert wait_for_queue(etcd, prefix, 2) == sorted([held.key, prefix + b"/%x" % leases[2]])
    assert not third.done()
    etcd.revoke(leases[0])
    third.result()


def test_lock_deadline_removes_the_key_from_the_queue(etcd, prefix, leases, kind):
    held = lock(etcd, prefix, leases[0])
    with pytest.raises(grpc.RpcError) as caught:
        etcd.call(LOCK, request(prefix, leases[1]), lock_pb2.LockResponse, timeout=0.5)
    # If the server's clock is slightly ahead of the client's, etcd resets the call instead.
    ends = {Code.DEADLINE_EXCEEDED} | ({Code.CANCELLED} if kind == Kind.ETCD else set())
    assert caught.value.code() in ends
    assert wait_for_queue(etcd, prefix, 1) == [held.key]


def test_lock_ends_with_its_lease(etcd, prefix, leases):
    lock(etcd, prefix, leases[0])
    waiting = lock_later(etcd, prefix, leases[1])
    wait_for_queue(etcd, prefix, 2)
    etcd.revoke(leases[0])
    assert waiting.result().key == prefix + b"/%x" % leases[1]


def test_lock_waiter_with_expired_lease_gets_an_error(etcd, prefix, leases):
    held = lock(etcd, prefix, leases[0])
    waiting = lock_later(etcd, prefix, leases[1])
    wait_for_queue(etcd, prefix, 2)
    etcd.revoke(leases[1])
    unlock(etcd, held.key)
    with refused(EXPIRED):
        waiting.result()


def test_lock_queue_has_only_keys_below_its_name(etcd, prefix, leases):
    etcd.put(prefix, b"not in the queue")
    etcd.put(prefix + b"0", b"nor this")
    assert lock(etcd, prefix, leases[0]).key == prefix + b"/%x" % leases[0]


def test_lock_service_respects_older_client_keys(etcd, prefix, leases):
    etcd.put(prefix + b"/anything", b"")
    waiting = lock_later(etcd, prefix, leases[0])
    wait_for_queue(etcd, prefix, 2)
    etcd.txn([ops.delete(prefix, prefix_end(prefix + b"/"))])
    with refused(EXPIRED):  # the delete also removed the waiter's own key
        waiting.result()


def test_unlock_deletes_any_key(etcd, prefix):
    etcd.put(prefix + b"/x")
    released = unlock(etcd, prefix + b"/x")
    assert released.header.revision == etcd.revision()
    assert unlock(etcd, prefix + b"/x").header.revision == released.header.revision


def test_invalid_lock_requests_are_refused(etcd, prefix):
    with refused(NO_LEASE):
        lock(etcd, prefix, 4711)
    with refused(NO_LEASE):
        lock(etcd, prefix, -1)
    with refused(NO_KEY):
        unlock(etcd, b"")


def test_lock_with_empty_name(etcd, leases):
    held = lock(etcd, b"", leases[0])
    assert held.key == b"/%x" % leases[0]


def test_lock_key_of_negative_lease_has_its_sign(etcd, prefix):
    lease = etcd.grant(100, -255).ID
    assert lock(etcd, prefix, lease).key == prefix + b"/-ff"
    etcd.revoke(lease)
