"""A list in pages counts the remaining keys once, and has the right number on every page."""

import pytest

from kvshim.base.types import KeyRange, LeaseID, Revision
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.mvcc.count_cache import CountCache
from kvshim.store.mvcc.ranges import execute_range
from kvshim.store.mvcc.view import ReadView
from tests.store.mvcc.conftest import Driver
from tests.support.kv_responses import message_of
from tests.support.plain_requests import ranged


@pytest.fixture
def counted(monkeypatch: pytest.MonkeyPatch) -> list[KeyRange]:
    """Record every count that a view runs."""
    made: list[KeyRange] = []
    count = ReadView.count

    def counting(view: ReadView, keys: KeyRange, at: Revision | None = None) -> int:
        made.append(keys)
        return count(view, keys, at)

    monkeypatch.setattr(ReadView, "count", counting)
    return made


def pages(driver: Driver, limit: int, disturb) -> list[rpc_pb2.RangeResponse]:
    answers, key, revision = [], b"a", 0
    while True:
        request = ranged(key=key, range_end=b"z", limit=limit, revision=revision)
        with driver.store.read() as view:
            answers.append(message_of(execute_range(view, request)))
        revision = revision or answers[-1].header.revision
        if not answers[-1].more:
            return answers
        key = answers[-1].kvs[-1].key + b"\x00"
        disturb(len(answers))


def test_paged_list_counts_keys_once_during_writes(driver: Driver, counted: list[KeyRange]) -> None:
    with driver.store.write() as batch:
        txn = batch.begin()
        for number in range(100):
            txn.put(b"b%03d" % number, b"v", LeaseID(0))
        txn.finish()

    def disturb(page: int) -> None:
        with driver.store.write() as batch:
            txn = batch.begin()
            txn.put(b"c%03d" % page, b"v", LeaseID(0))
            txn.delete_range(KeyRange.of(b"b%03d" % (100 - page), b""))
            txn.finish()

    answers = pages(driver, 7, disturb)
    assert [answer.count for answer in answers] == list(range(100, 0, -7))
    assert sum(len(answer.kvs) for answer in answers) == 100
    assert len(counted) == 1


def test_range_inside_txn_caches_no_count(driver: Driver) -> None:
    driver.put(b"a")

    def fail() -> None:
        with driver.store.write() as batch:
            txn = batch.begin()
            for key in (b"b", b"c", b"d"):
                txn.put(key, b"", LeaseID(0))
            request = ranged(key=b"a", range_end=b"z", limit=1)
            assert execute_range(txn, request).count == 4
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        fail()
    driver.put(b"e")
    assert driver.range(key=b"a", range_end=b"z", limit=1).count == 2


def test_count_cache_is_bounded_and_evicts_least_recently_used() -> None:
    cache = CountCache(entries_max=2)
    ranges = [KeyRange(bytes([number]), None) for number in range(3)]
    cache.put(ranges[0], Revision(1), 10)
    cache.put(ranges[1], Revision(1), 11)
    assert cache.get(ranges[0], Revision(1)) == 10
    cache.put(ranges[2], Revision(1), 12)
    assert cache.get(ranges[1], Revision(1)) is None
    assert cache.get(ranges[0], Revision(1)) == 10
    assert cache.get(ranges[0], Revision(2)) is None


def test_count_of_a_range_with_a_huge_key_is_not_cached() -> None:
    cache = CountCache()
    cache.put(KeyRange(bytes(1 << 20), b"z"), Revision(1), 5)
    assert cache.get(KeyRange(bytes(1 << 20), b"z"), Revision(1)) is None


def test_pages_of_present_keys_are_counted_once_and_need_no_versions(
    driver: Driver, counted: list[KeyRange], monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(9):
        driver.put(b"b%d" % number)
    monkeypatch.delattr(ReadView, "versions_without_values")
    found = []
    for key in (b"a", b"b2\x00", b"b5\x00"):
        with driver.store.read() as view:
            request = ranged(key=key, range_end=b"z", limit=3, keys_only=True)
            page = message_of(execute_range(view, request))
        found.append((page.kvs[0].key, len(page.kvs), page.count, page.more))
    assert found == [(b"b0", 3, 9, True), (b"b3", 3, 6, True), (b"b6", 3, 3, False)]
    assert len(counted) == 1
