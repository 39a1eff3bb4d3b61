"""KV.Txn: requests that are refused before anything is executed."""

import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.mvcc.encoding import frame
from tests.serving.api import ops
from tests.serving.api.errors import (
    COMPACTED,
    DUPLICATE_KEY,
    EMPTY_KEY,
    FUTURE_REVISION,
    INVALID_SORT,
    KEY_NOT_FOUND,
    LEASE_NOT_FOUND,
    LEASE_PROVIDED,
    TOO_MANY_OPS,
    VALUE_PROVIDED,
    refused,
)
from tests.serving.api.ops import when

# --- checks before execution


def assert_nothing_happens(etcd, prefix, error, *success, **rest):
    """The Txn is refused, and its first put had no effect."""
    before = etcd.revision()
    with refused(error):
        etcd.txn([ops.put(prefix + b"first"), *success], **rest)
    assert etcd.revision() == before
    assert etcd.range(prefix + b"first").count == 0


@pytest.mark.parametrize(
    "bad",
    [ops.put(b""), ops.get(b""), ops.delete(b""), ops.txn(ops.put(b""))],
    ids=["put", "range", "delete", "nested"],
)
def test_txn_refuses_empty_key_in_either_branch(etcd, prefix, bad):
    assert_nothing_happens(etcd, prefix, EMPTY_KEY, bad)
    assert_nothing_happens(etcd, prefix, EMPTY_KEY, failure=[bad])


def test_txn_refuses_empty_key_in_a_compare(etcd, prefix):
    compare = [when(b"", "version", "=", 0)]
    assert_nothing_happens(etcd, prefix, EMPTY_KEY, compare=compare)


def test_txn_refuses_invalid_options_in_either_branch(etcd, prefix):
    cases = [
        (INVALID_SORT, ops.get(b"k", sort_order=9)),
        (VALUE_PROVIDED, ops.put(b"k", b"v", ignore_value=True)),
        (LEASE_PROVIDED, ops.put(b"k", lease=1, ignore_lease=True)),
    ]
    for error, bad in cases:
        assert_nothing_happens(etcd, prefix, error, bad)
        assert_nothing_happens(etcd, prefix, error, failure=[bad])


@pytest.mark.parametrize(
    "bad",
    [
        lambda key: ops.put(key, lease=4711),
        lambda key: ops.txn(ops.put(key, lease=4711)),
    ],
    ids=["outer", "nested"],
)
def test_txn_refuses_unknown_lease_in_selected_branch_only(etcd, prefix, bad):
    assert_nothing_happens(etcd, prefix, LEASE_NOT_FOUND, bad(prefix + b"k"))
    assert etcd.txn([], failure=[bad(prefix + b"k")]).succeeded


def test_txn_refuses_ignore_value_of_missing_key_in_selected_branch_only(etcd, prefix):
    bad = ops.put(prefix + b"k", ignore_value=True)
    assert_nothing_happens(etcd, prefix, KEY_NOT_FOUND, bad)
    assert etcd.txn([], failure=[bad]).succeeded


def test_txn_refuses_future_and_compacted_revisions(etcd, prefix):
    old = etcd.put(prefix).header.revision
    etcd.put(prefix)
    etcd.compact(old + 1)
    assert_nothing_happens(etcd, prefix, COMPACTED, ops.get(prefix, revision=old))
    assert_nothing_happens(etcd, prefix, FUTURE_REVISION, ops.get(prefix, revision=old + 100))
    with refused(COMPACTED):
        etcd.txn([ops.get(prefix, revision=old)])
    with refused(FUTURE_REVISION):
        etcd.txn([ops.get(prefix, revision=old + 100)])


# --- duplicate keys

A, B, C = b"dup/a", b"dup/b", b"dup/c"


@pytest.mark.parametrize(
    "requests",
    [
        [ops.put(A), ops.put(A)],
        [ops.put(A), ops.delete(A)],
        [ops.delete(A), ops.put(A)],
        [ops.delete(A, C), ops.put(B)],
        [ops.put(A), ops.txn(ops.put(A))],
        [ops.txn(ops.put(A)), ops.put(A)],
        [ops.txn(ops.put(A)), ops.txn(ops.put(A))],
        [ops.delete(A), ops.txn(ops.put(A))],
        [ops.put(A), ops.txn(ops.delete(A))],
        [ops.put(A), ops.txn(failure=[ops.put(A)])],
        [ops.txn(ops.put(A), failure=[ops.put(A)]), ops.put(A)],
        [ops.txn(ops.txn(ops.put(A)), ops.delete(A))],
    ],
)
def test_txn_refuses_to_write_a_key_twice(etcd, requests):
    with refused(DUPLICATE_KEY):
        etcd.txn(requests)
    with refused(DUPLICATE_KEY):
        etcd.txn([], failure=requests)


@pytest.mark.parametrize(
    "requests",
    [
        [ops.delete(A), ops.delete(A)],
        [ops.delete(A, B), ops.put(B)],
        [ops.put(A), ops.get(A)],
        [ops.txn(ops.put(A), failure=[ops.put(A)])],
        [ops.txn(ops.put(A), failure=[ops.delete(A)])],
        [ops.delete(A, C), ops.delete(B)],
    ],
)
def test_txn_accepts_writes_that_do_not_conflict(etcd, requests):
    assert etcd.txn(requests).succeeded


def test_txn_branches_may_write_the_same_key(etcd):
    assert etcd.txn([ops.put(A)], failure=[ops.put(A), ops.delete(B)]).succeeded


# --- how many operations


def test_txn_branch_has_at_most_128_operations(etcd, prefix):
    puts = [ops.put(prefix + b"%d" % n) for n in range(129)]
    assert etcd.txn(puts[:128]).header.revision > 0
    with refused(TOO_MANY_OPS):
        etcd.txn(puts)
    with refused(TOO_MANY_OPS):
        etcd.txn([], failure=puts)
    with refused(TOO_MANY_OPS):
        etcd.txn(compare=[when(prefix, "version", "=", 0)] * 129)


def test_nested_txn_shares_the_operation_limit(etcd, prefix):
    puts = [ops.put(prefix + b"%d" % n) for n in range(128)]
    assert etcd.txn([ops.txn(*puts[:127])]).succeeded
    with refused(TOO_MANY_OPS):
        etcd.txn([ops.txn(*puts)])
    with refused(TOO_MANY_OPS):
        etcd.txn([ops.get(prefix), ops.txn(*puts[:127])])


def send_nested(etcd, depth, key):
    """Send transactions nested `depth` levels deep, the innermost of which puts a key.

    The bytes are built here: Python's protobuf copies no message that is nested so deep.
    """
    txn = pb.TxnRequest(success=[ops.put(key, b"deep")]).SerializeToString()
    for _ in range(depth - 1):
        operation = frame(b"\x22", txn)  # RequestOp.request_txn
        txn = frame(b"\x12", operation)  # TxnRequest.success
    return pb.TxnResponse.FromString(etcd.call_raw("etcdserverpb.KV/Txn", txn))


def test_txn_nesting_of_49_levels_is_accepted(etcd, prefix):
    response = send_nested(etcd, 49, prefix)
    for _ in range(48):
        response = response.responses[0].response_txn
    assert response.responses[0].response_put.header.revision == etcd.revision()
    assert etcd.range(prefix).kvs[0].value == b"deep"


@pytest.mark.kvshim_only
@pytest.mark.parametrize("depth", [50, 51, 52, 128])
def test_txn_nesting_of_50_levels_is_refused(etcd, prefix, depth):
    with refused(TOO_MANY_OPS):
        send_nested(etcd, depth, prefix)
    assert etcd.range(prefix).count == 0


def test_txn_nesting_of_129_levels_is_refused(etcd, prefix):
    with refused(TOO_MANY_OPS):
        send_nested(etcd, 129, prefix)
