"""A prefetched page equals the one that a direct read would return."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import cast

import pytest

from kvshim.base.errors import RevisionCompacted
from kvshim.base.requests import Range
from kvshim.cluster.reads import page_prefetch
from kvshim.cluster.reads.reader import Reader
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.mvcc.ranges import RangeResult, execute_range
from raft.interface import ReplicatedLog
from tests.store.mvcc.conftest import Driver, driver
from tests.support.fake_log import ME, Log
from tests.support.plain_requests import ranged

__all__ = ["driver"]

HEADER = b"\x08\x01"
KEYS = 20


class CountingThreads(ThreadPoolExecutor):
    """Reader threads that count their jobs."""

    jobs = 0

    def submit(self, *arguments, **options):
        self.jobs += 1
        return super().submit(*arguments, **options)


@pytest.fixture
def threads() -> Iterator[CountingThreads]:
    with CountingThreads(2) as executor:
        yield executor


@pytest.fixture
async def reader(driver: Driver, threads: CountingThreads) -> Reader:
    log = Log(voters=(ME,))
    log.lead(ME)
    for number in range(KEYS):
        driver.put(b"key%02d" % number, b"first")
    return Reader(driver.store, cast("ReplicatedLog", log), threads, 5.0, log.leadership)


def page(revision: int, start: int) -> Range:
    """Request a page of five keys from `start` on, as clients request it."""
    key = b"key%02d\x00" % (start - 1) if start else b"key00"
    return ranged(key=key, range_end=b"kez", limit=5, revision=revision)


async def answer(reader: Reader, request: Range) -> bytes:
    opened = await reader.open_range(request)
    assert isinstance(opened, RangeResult)
    return opened.encode(HEADER)


def expected(driver: Driver, request: Range) -> bytes:
    with driver.store.read() as view:
        return execute_range(view, request).encode(HEADER)


async def test_prefetched_pages_equal_direct_reads_during_writes(
    driver: Driver, reader: Reader, threads: CountingThreads
):
    """Every page except the first is read before the client requests it."""
    revision = driver.store.revision
    for start in range(0, KEYS, 5):
        request = page(revision, start)
        result = await reader.open_range(request)
        assert isinstance(result, RangeResult)
        assert result.encode(HEADER) == expected(driver, request)
        assert result.revision == driver.store.revision
        driver.delete(b"key%02d" % (start + 7))
        driver.put(b"key%02d" % (start + 6), b"second")
    # The first page was read on request, and each answer except the last started a prefetch.
    assert threads.jobs == KEYS // 5


@pytest.mark.parametrize(
    "options",
    [
        {"keys_only": True},
        {"count_only": True},
        {"sort_order": rpc_pb2.RangeRequest.DESCEND},
        {"min_mod_revision": 12},
        {"limit": 4},
        {"range_end": b"key17"},
    ],
)
async def test_prefetched_page_answers_only_its_own_request(
    driver: Driver, reader: Reader, options: dict[str, object]
):
    revision = driver.store.revision
    await answer(reader, page(revision, 0))
    request = page(revision, 5)
    for name, value in options.items():
        setattr(request, name, value)
    assert await answer(reader, request) == expected(driver, request)


async def test_prefetched_page_of_a_compacted_revision_is_refused(driver: Driver, reader: Reader):
    revision = driver.store.revision
    await answer(reader, page(revision, 0))
    driver.put(b"key00", b"second")
    driver.compact(revision + 1)
    request = page(revision, 5)
    with pytest.raises(RevisionCompacted):
        await reader.open_range(request)


async def test_first_and_last_pages_are_not_followed_by_a_prefetch(
    driver: Driver, reader: Reader, threads: CountingThreads
):
    await answer(reader, page(0, 0))
    await answer(reader, page(driver.store.revision, KEYS - 5))
    assert threads.jobs == 2


async def test_number_of_prefetched_pages_is_limited(
    driver: Driver,
    reader: Reader,
    threads: CountingThreads,
    monkeypatch: pytest.MonkeyPatch,
):
    monkeypatch.setattr(page_prefetch, "KEPT_SECONDS", 3600.0)
    revision, abandoned = driver.store.revision, page_prefetch.PAGES_MAX + 3
    for number in range(abandoned):
        await answer(reader, page(revision - number, 0))
    assert threads.jobs == abandoned + page_prefetch.PAGES_MAX


async def test_unused_prefetched_page_expires(
    driver: Driver,
    reader: Reader,
    threads: CountingThreads,
    monkeypatch: pytest.MonkeyPatch,
):
    monkeypatch.setattr(page_prefetch, "KEPT_SECONDS", 0.0)
    for number in range(page_prefetch.PAGES_MAX + 1):
        await answer(reader, page(driver.store.revision - number, 0))
        await asyncio.sleep(0.001)  # timers run in order, so this one ends after the page's
    assert threads.jobs == 2 * (page_prefetch.PAGES_MAX + 1)
