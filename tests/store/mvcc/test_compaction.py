"""Physical compaction runs in slices, resumes after a crash, and spares retained revisions."""

import itertools
import random
import time
from collections.abc import Iterable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import apsw
import pytest

from kvshim.base.errors import StorageError
from kvshim.base.types import KeyRange, LeaseID, Revision
from kvshim.store.backend import schema, vacuum
from kvshim.store.backend.disk_reserve import DiskUsage
from kvshim.store.backend.hooks import NO_HOOKS
from kvshim.store.backend.version_ids import last_id
from kvshim.store.mvcc import compaction, hashing
from kvshim.store.mvcc.hashing import hash_all
from kvshim.store.mvcc.retained_revisions import RETAIN_SECONDS_MAX, RetainedRevisions
from tests.store.mvcc.conftest import Driver
from tests.support.messages import pattern, wording

EVERYTHING = KeyRange(b"\x00", None)


def rows(driver: Driver, table: str) -> int:
    (count,) = driver.store.backend.writer.one(f"SELECT count(*) FROM {table}")
    return count


def fill(driver: Driver, keys: int, rounds: int, size: int = 10) -> None:
    with driver.store.write() as batch:
        for number in range(keys * rounds):
            txn = batch.begin()
            txn.put(b"key%05d" % (number % keys), b"v" * size, LeaseID(0))
            txn.finish()


def compact(driver: Driver, revision: int) -> None:
    with driver.store.write() as batch:
        batch.compact(revision)


def begin_walk(driver: Driver) -> None:
    """Run upkeep up to the first slice that deletes something, which comes after hashing."""
    before = rows(driver, "history")
    while rows(driver, "history") == before:
        assert driver.store.run_upkeep()


def test_compaction_keeps_only_readable_versions(driver: Driver) -> None:
    fill(driver, keys=10, rounds=5)
    compact(driver, driver.store.revision)
    finished: list[int] = []
    driver.store.set_hooks(replace(NO_HOOKS, on_compacted=finished.append))
    driver.upkeep()
    assert rows(driver, "history") == 10
    assert finished == [driver.store.revision]
    assert driver.store.physically_compacted == driver.store.revision


def test_compaction_runs_in_slices_and_resumes_after_restart(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compaction, "SLICE_SECONDS", 0.0)
    fill(driver, keys=200, rounds=40)
    revision = driver.store.revision
    compact(driver, revision)
    begin_walk(driver)
    longest = 0.0
    for _ in range(5):
        started = time.thread_time()
        assert driver.store.run_upkeep()
        longest = max(longest, time.thread_time() - started)
    assert longest < 0.05
    left = rows(driver, "history")
    assert 200 < left < 8000
    driver.close()
    driver.store = reopened(driver.path)
    assert rows(driver, "history") == left
    assert driver.store.physically_compacted == -1
    begin_walk(driver)
    with driver.store.read() as view:
        assert not view.is_intact(Revision(revision - 1))
    driver.upkeep()
    assert rows(driver, "history") == 200
    assert driver.store.physically_compacted == revision


def reopened(path: Path):
    from kvshim.store.backend.backend import Backend
    from kvshim.store.mvcc.store import Store

    return Store(Backend.open(path))


def test_second_compaction_starts_during_the_first(driver: Driver) -> None:
    finished: list[int] = []
    driver.store.set_hooks(replace(NO_HOOKS, on_compacted=finished.append))
    fill(driver, keys=200, rounds=20)
    first = driver.store.revision
    compact(driver, first)
    driver.store.run_upkeep()
    with driver.store.write() as batch:
        txn = batch.begin()
        txn.delete_range(KeyRange(b"key00000", b"key00100"))
        txn.finish()
        second = batch.revision
        txn = batch.begin()
        txn.put(b"z", b"", LeaseID(0))
        txn.finish()
        batch.compact(batch.revision)
    driver.upkeep()
    assert finished == [first, second + 1]
    assert rows(driver, "history") == 101
    assert rows(driver, "ended") == 0


def test_compaction_spares_retained_revision_until_release(driver: Driver) -> None:
    fill(driver, keys=10, rounds=3)
    woken: list[bool] = []
    driver.store.set_hooks(replace(NO_HOOKS, on_upkeep_due=lambda: woken.append(True)))
    pinned = Revision(21)
    pin = driver.store.retained_revisions.retain(pinned)
    compact(driver, driver.store.revision)
    driver.upkeep()
    with driver.store.read() as view:
        assert view.is_intact(pinned)
        assert [kv.mod_revision for kv in view.versions(EVERYTHING, pinned, -1)] == [*range(12, 22)]
    assert driver.store.physically_compacted == -1
    assert not woken
    driver.store.retained_revisions.release(pin)
    assert woken == [True]
    driver.upkeep()
    assert driver.store.physically_compacted == driver.store.revision
    with driver.store.read() as view:
        assert not view.is_intact(pinned)
        assert view.is_intact(driver.store.revision)


def test_compacted_revision_is_not_intact_when_next_walk_begins(
    driver: Driver,
) -> None:
    fill(driver, keys=10, rounds=2)
    compact(driver, 15)
    driver.upkeep()
    fill(driver, keys=200, rounds=20)
    compact(driver, driver.store.revision)
    begin_walk(driver)
    with driver.store.read() as view:
        assert not view.is_intact(Revision(14))


def test_retained_revision_expires() -> None:
    now = 0.0
    woken: list[bool] = []
    retained_revisions = RetainedRevisions(lambda: woken.append(True), lambda: now)
    retained_revisions.retain(Revision(7))
    retained_revisions.retain(Revision(5))
    assert retained_revisions.oldest() == 5
    now = RETAIN_SECONDS_MAX - 1
    retained_revisions.expire()
    assert retained_revisions.oldest() == 5
    now = RETAIN_SECONDS_MAX
    assert retained_revisions.oldest() is None
    retained_revisions.expire()
    assert woken == [True, True]


def test_vacuum_returns_free_pages_to_disk(driver: Driver) -> None:
    fill(driver, keys=3000, rounds=2, size=2000)
    before = driver.store.backend.sizes()
    with driver.store.write() as batch:
        txn = batch.begin()
        txn.delete_range(KeyRange(b"key00100", None))
        txn.finish()
        txn = batch.begin()
        txn.put(b"z", b"", LeaseID(0))
        txn.finish()
        batch.compact(batch.revision)
    driver.upkeep()
    assert driver.store.backend.sizes().db_bytes >= before.db_bytes
    driver.store.vacuum.request(2 << 20).cancel()
    driver.upkeep()
    assert 1 << 20 < driver.store.backend.sizes().free_bytes <= 2 << 20
    done = driver.store.vacuum.request(0)
    driver.upkeep()
    assert done.done()
    after = driver.store.backend.sizes()
    assert after.db_bytes < before.db_bytes / 4
    assert after.free_bytes == 0
    assert after.db_bytes == after.db_bytes_in_use + after.free_bytes
    assert driver.path.stat().st_size == after.db_bytes


def test_compaction_on_full_disk_fails_and_changes_nothing(driver: Driver) -> None:
    fill(driver, keys=10, rounds=1)
    revision = driver.store.revision
    pages = driver.store.backend.writer.db.pragma("page_count")
    driver.store.backend.writer.db.pragma("max_page_count", pages)
    with pytest.raises(StorageError, match=pattern(wording("store.disk_full"))):
        fill(driver, keys=100, rounds=1, size=4000)
    assert driver.store.revision == revision
    with driver.store.read() as view:
        assert view.count(EVERYTHING) == 10
    driver.store.backend.writer.db.pragma("max_page_count", pages + 100)
    fill(driver, keys=1, rounds=1)
    assert driver.store.revision == revision + 1


def test_compaction_slice_ends_by_the_clock(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compaction, "SLICE_SECONDS", 0.0)
    fill(driver, keys=10, rounds=5)
    compact(driver, driver.store.revision)
    begin_walk(driver)
    assert rows(driver, "history") == 50 - 32
    driver.upkeep()
    assert rows(driver, "history") == 10


def test_hash_is_the_same_after_every_slice_and_restart(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compaction, "SLICE_SECONDS", 0.0)
    for name in ("_SEARCH_ROWS", "_DELETE_ROWS", "_DEAD_ROWS"):
        monkeypatch.setattr(compaction, name, 3)
    rng = random.Random(1)
    for _ in range(120):
        key = b"%d" % rng.randrange(12)
        driver.txn(("put", key, b"v", 0) if rng.random() < 0.7 else ("delete", key, b""))
    compact(driver, driver.store.revision - 10)
    hashes = set()
    for number in itertools.count(1):
        with driver.store.read() as view:
            hashes.add(hash_all(view))
        assert rows(driver, "ended") == rows(driver, "history WHERE deleted")
        if not driver.store.run_upkeep():
            break
        if number in {10, 25}:
            driver.reopen()
    assert number > 25
    assert len(hashes) == 1
    assert rows(driver, "history") <= 12 + 10


def test_compaction_removes_what_an_earlier_one_left(driver: Driver) -> None:
    """0.3.0 leaves versions if it receives a snapshot in the middle of a sweep."""
    fill(driver, keys=10, rounds=3)
    compact(driver, 30)
    with driver.store.backend.upkeep() as session:
        session.run(schema.WRITE_COMPACTION, (30, last_id(30) + 1))
    driver.reopen()
    compact(driver, 31)
    driver.upkeep()
    assert rows(driver, "history") == 10


@pytest.mark.parametrize("dead_max", [0, 3, 5, 100])
@pytest.mark.parametrize("kept", [0, 5])
def test_sweep_continues_where_the_hash_stopped_noting_dead_versions(
    driver: Driver, monkeypatch: pytest.MonkeyPatch, dead_max: int, kept: int
) -> None:
    monkeypatch.setattr(hashing, "DEAD_MAX", dead_max)
    fill(driver, keys=10, rounds=1)
    compact(driver, driver.store.revision)
    driver.upkeep()
    with driver.store.write() as batch:
        txn = batch.begin()
        txn.delete_range(KeyRange(b"key%05d" % kept, None))
        txn.finish()
        batch.skip(1)
    driver.upkeep()
    assert rows(driver, "history") == rows(driver, "live") == kept
    assert driver.store.compactions.removed_total == 2 * (10 - kept)


OBJECTS = 3000


def update(driver: Driver, numbers: Iterable[int]) -> None:
    """Write objects that take a page each, and compact logically."""
    with driver.store.write() as batch:
        for number in numbers:
            txn = batch.begin()
            txn.put(b"key%05d" % number, b"v" * 2100, LeaseID(0))
            txn.finish()
        batch.compact(batch.revision)


def pages_written_by_upkeep(driver: Driver) -> int:
    db = driver.store.backend.writer.db
    before, _ = db.status(apsw.SQLITE_DBSTATUS_CACHE_WRITE)
    driver.upkeep()
    return db.status(apsw.SQLITE_DBSTATUS_CACHE_WRITE)[0] - before


def test_compaction_writes_few_pages_and_later_writes_reuse_the_space(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    ticks = itertools.count(step=compaction.SLICE_SECONDS / 8)
    clock = SimpleNamespace(perf_counter=lambda: next(ticks), time=time.time)
    monkeypatch.setattr(compaction, "time", clock)
    rng = random.Random(1)
    update(driver, range(OBJECTS))
    update(driver, rng.sample(range(OBJECTS), OBJECTS))
    assert pages_written_by_upkeep(driver) < OBJECTS / 10
    size = driver.store.backend.sizes().db_bytes

    scattered = rng.sample(range(30, OBJECTS), 120)
    update(driver, [*range(30)] * 16 + scattered)
    assert pages_written_by_upkeep(driver) < 3 * (30 + len(scattered))
    assert rows(driver, "history") == OBJECTS
    assert driver.store.backend.sizes().db_bytes == size


def test_vacuum_on_nearly_full_disk_keeps_the_wal_short(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(vacuum, "disk_usage", lambda _: DiskUsage(8 << 20, 1 << 30))
    backend = driver.store.backend
    backend.checkpointer.stop()  # as if it could not keep up
    update(driver, [*range(600)] * 2)
    driver.upkeep()
    assert backend.checkpointer.truncate()
    driver.store.vacuum.request(0)
    driver.upkeep()
    assert backend.sizes().free_bytes == 0
    assert backend.sizes().wal_bytes < 1 << 20


@pytest.mark.long
def test_vacuum_on_nearly_full_disk_stops_while_a_reader_pins_the_wal(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(vacuum, "disk_usage", lambda _: DiskUsage(8 << 20, 1 << 30))
    backend = driver.store.backend
    backend.checkpointer.stop()
    update(driver, [*range(OBJECTS)] * 2)
    driver.upkeep()
    assert backend.checkpointer.truncate()
    with closing(apsw.Connection(str(driver.path), apsw.SQLITE_OPEN_READONLY)) as reader:
        reader.execute("BEGIN; SELECT * FROM state").fetchall()
        for _ in range(30):
            driver.store.vacuum.request(0)
            driver.upkeep()
        assert backend.sizes().wal_bytes < 5 << 20
    driver.store.vacuum.request(0)
    driver.upkeep()
    assert backend.sizes().free_bytes == 0


def test_compaction_on_nearly_full_disk_keeps_the_wal_short(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(vacuum, "disk_usage", lambda _: DiskUsage(8 << 20, 1 << 30))
    monkeypatch.setattr(compaction, "SLICE_SECONDS", 0.0)
    backend = driver.store.backend
    backend.checkpointer.stop()
    fill(driver, keys=600, rounds=2, size=500)
    compact(driver, driver.store.revision)
    assert backend.checkpointer.truncate()
    driver.upkeep()
    assert rows(driver, "history") == 600
    assert backend.sizes().wal_bytes < 200 << 10
