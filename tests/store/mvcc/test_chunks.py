"""Chunks of a list have their pairs in key order, in whatever order they were written."""

import random

import apsw
import pytest

from kvshim.base.types import KeyRange, LeaseID, Revision
from kvshim.store.backend import statements as sql
from kvshim.store.backend.version_ids import last_id
from kvshim.store.mvcc import view
from kvshim.store.mvcc.ranges import execute_range
from kvshim.store.mvcc.row_check import sum_of_checksums
from tests.store.mvcc.conftest import Driver
from tests.support.plain_requests import ranged

KEYS = 200


@pytest.fixture
def shuffled(driver: Driver, seed: int) -> list[bytes]:
    """Keys written out of order, some with a lease, some without a value."""
    keys = [b"key%04d" % number for number in range(KEYS)]
    chance = random.Random(seed)
    for key in chance.sample(keys, KEYS) + chance.sample(keys, KEYS // 2):
        with driver.store.write() as batch:
            txn = batch.begin()
            txn.put(key, b"v" * chance.choice((0, 10, 1000)), LeaseID(chance.choice((0, 0, 7))))
            txn.finish()
    return keys


@pytest.mark.parametrize("rows", [1, 70, KEYS - 1, KEYS, KEYS + 1])
@pytest.mark.parametrize("end", [b"kez", None])
def test_chunk_is_its_pairs_end_to_end(
    driver: Driver, shuffled: list[bytes], rows: int, end: bytes | None
) -> None:
    with driver.store.read() as view:
        at = view.revision
        chunk = view.chunk(KeyRange(b"key", end), at, rows)
        expected = [view.pair(key, at) for key in shuffled[:rows]]
    assert chunk.pairs == b"".join(pair for pair in expected if pair is not None)
    assert chunk.extent.size == len(chunk.pairs)
    assert chunk.extent.rows == len(expected)
    assert chunk.extent.last_key == shuffled[min(rows, KEYS) - 1]
    assert chunk.extent.is_last == (rows > KEYS)


@pytest.mark.parametrize("age", ["head", "old"])
def test_chunk_size_is_bounded_when_rows_grow(
    driver: Driver, monkeypatch: pytest.MonkeyPatch, age: str
) -> None:
    """Given rows that are longer than the previous ones, fewer are read at a time."""
    monkeypatch.setattr(view, "CHUNK_BYTES", 10_000)
    monkeypatch.setattr(view, "FIRST_PART_ROWS", 100)
    monkeypatch.setattr(view, "CHUNK_BYTES_MAX", 40_000)
    lengths = [10] * 300 + [15_000] * 20 + [100_000] + [10] * 200
    for mark in (b"a", b"b"):
        if age == "old" or mark == b"a":
            for number, length in enumerate(lengths):
                driver.put(b"key%04d" % number, mark * length)
    at = Revision(len(lengths) + 1)
    with driver.store.read() as reading:
        keys = KeyRange(b"key", b"kez")
        parts = list(reading.parts(keys, at, 10_000))
        chunks = [reading.pairs(part.keys, at) for part in parts]
        expected = [reading.pair(b"key%04d" % number, at) for number in range(len(lengths))]
    assert b"".join(chunks) == b"".join(filter(None, expected))
    assert [part.size for part in parts] == [len(chunk) for chunk in chunks]
    assert [len(chunk) // 100_000 for chunk in chunks if len(chunk) > 40_000] == [1]
    assert len(chunks) < 100


def test_chunk_query_walks_keys_in_order(driver: Driver) -> None:
    """The statement has no ORDER BY: only its query plan keeps the pairs in key order."""
    db = apsw.Connection(str(driver.path), flags=apsw.SQLITE_OPEN_READONLY)
    statement, parameters = sql.LIVE_CHUNK.bind(KeyRange(b"a", b"b"))
    plan = [row[3] for row in db.execute(f"EXPLAIN QUERY PLAN {statement}", parameters)]
    db.close()
    assert plan == [
        "SEARCH k USING PRIMARY KEY (key>? AND key<?)",
        "SEARCH v USING INTEGER PRIMARY KEY (rowid=?) LEFT-JOIN",
    ]


@pytest.mark.parametrize("end", [b"kez", None])
def test_chunk_of_an_older_revision_keeps_its_order_among_ended_lives(
    driver: Driver, shuffled: list[bytes], end: bytes | None
) -> None:
    keys = KeyRange(b"key", end)
    with driver.store.read() as view:
        at = view.revision
        expected = view.pairs(keys, at)
    with driver.store.write() as batch:
        txn = batch.begin()
        for key in shuffled[::3]:
            txn.delete_range(KeyRange.of(key, b""), lambda _: None)
        for key in shuffled[::2]:
            txn.put(key, b"later", LeaseID(0))
        txn.finish()
    with driver.store.read() as view:
        statement = sql.CHUNK_AT.bind(keys, last_id(at))
        ((pairs, checksums),) = view.rows(*statement)  # `pairs` would hide a wrong sum
    assert (pairs, checksums) == (expected, sum_of_checksums(expected))


@pytest.mark.parametrize("keys_only", [False, True])
@pytest.mark.parametrize("later", [("put", b"other", b"", 0), ("delete", b"k", b"l")])
def test_page_costs_the_same_however_many_keys_follow(
    driver: Driver, later: tuple, *, keys_only: bool
) -> None:
    keys = [b"key%04d" % number for number in range(KEYS)]
    driver.txn(*[("put", key, b"v", 0) for key in keys])
    revision = driver.store.revision
    driver.txn(later)
    steps: list[int] = []

    def count_step() -> bool:
        steps[-1] += 1
        return False

    with driver.store.read() as snapshot:
        snapshot._session.db.set_progress_handler(count_step, 1)
        for first in range(0, KEYS - 10, 10):
            steps.append(0)
            start = keys[first - 1] + b"\x00" if first else b"k"
            page = ranged(
                key=start, range_end=b"l", limit=10, revision=revision, keys_only=keys_only
            )
            assert execute_range(snapshot, page).count == KEYS - first
    assert steps[1] < 1.2 * steps[-2]  # only the first page counts the keys
