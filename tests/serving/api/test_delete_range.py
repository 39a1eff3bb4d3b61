"""KV.DeleteRange: forms of range, previous values, and revisions."""

import pytest

from tests.serving.api.errors import EMPTY_KEY, refused
from tests.serving.api.ops import values
from tests.support.grpc_client import ALL, prefix_end


@pytest.fixture
def letters(etcd, prefix):
    for letter in (b"a", b"b", b"c", b"d"):
        etcd.put(prefix + letter, letter)
    return prefix


def test_single_key_is_deleted_in_one_revision(etcd, letters):
    before = etcd.revision()
    response = etcd.delete(letters + b"b")
    assert (response.deleted, response.header.revision) == (1, before + 1)
    assert values(etcd.list_prefix(letters)) == [b"a", b"c", b"d"]


def test_range_is_deleted_in_one_revision(etcd, letters):
    before = etcd.revision()
    response = etcd.delete(letters + b"b", letters + b"d")
    assert (response.deleted, response.header.revision) == (2, before + 1)
    assert values(etcd.list_prefix(letters)) == [b"a", b"d"]


def test_delete_without_match_makes_no_revision(etcd, letters):
    before = etcd.revision()
    response = etcd.delete(letters + b"x", prefix_end(letters), prev_kv=True)
    assert (response.deleted, list(response.prev_kvs)) == (0, [])
    assert response.header.revision == before == etcd.revision()


def test_delete_of_empty_or_reversed_range_deletes_nothing(etcd, letters):
    assert etcd.delete(letters + b"b", letters + b"b").deleted == 0
    assert etcd.delete(letters + b"c", letters + b"a").deleted == 0
    assert etcd.list_prefix(letters).count == 4


def test_delete_returns_prev_kvs_in_key_order(etcd, letters):
    response = etcd.delete(letters + b"c", prefix_end(letters), prev_kv=True)
    assert [kv.value for kv in response.prev_kvs] == [b"c", b"d"]
    assert all(kv.version == 1 and kv.mod_revision > 0 for kv in response.prev_kvs)


def test_delete_returns_prev_kvs_on_request_only(etcd, letters):
    assert list(etcd.delete(letters, prefix_end(letters)).prev_kvs) == []


def test_delete_from_key_and_of_every_key(fresh):
    for key in (b"\x00", b"a", b"m", b"\xff"):
        fresh.put(key)
    assert fresh.delete(b"m", ALL).deleted == 2
    assert fresh.delete(ALL, ALL).deleted == 2
    assert fresh.range(ALL, ALL).count == 0


def test_deleted_key_is_not_deleted_again(etcd, letters):
    assert etcd.delete(letters + b"a").deleted == 1
    assert etcd.delete(letters + b"a").deleted == 0


def test_delete_of_empty_key_is_refused(etcd):
    with refused(EMPTY_KEY):
        etcd.delete(b"", b"z")
