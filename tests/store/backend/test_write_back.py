"""A checkpoint gives the disk a few pages at a time, so that the log's syncs pass between them."""

import errno
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import apsw
import pytest

from kvshim.base.errors import StorageError
from kvshim.base.write_out import write_out
from kvshim.store.backend import checkpointer, write_back
from kvshim.store.backend.sqlite_file import ObservedCheckpoints, descriptor_of
from kvshim.store.backend.write_back import STEP_RUNS_MIN, run_starts
from kvshim.store.mvcc.store import Store
from tests.store.backend.support import open_store, put

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")

PAGE = 4096
ROWS = 400


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    """Its WAL is too long, and has every other page of a table. Only the test runs checkpoints."""
    options = {"checkpoint_seconds": 3600, "checkpoint_bytes": 1 << 30, "wal_bytes_max": 190 * PAGE}
    with closing(open_store(tmp_path / "kv-1.db", **options)) as store:
        with store.backend.upkeep() as session:
            session.run("CREATE TABLE scattered (x)")
            session.many("INSERT INTO scattered VALUES (zeroblob(3000))", [()] * ROWS)
        store.backend.checkpointer.run_once()
        with store.backend.upkeep() as session:
            session.run("UPDATE scattered SET x = randomblob(3000) WHERE rowid % 2")
        yield store


@pytest.fixture
def before_each_step(monkeypatch: pytest.MonkeyPatch):
    """Calls a function with the descriptor, start and size. It may return an error's number."""

    def install(function: Callable[[int, int, int], int | None]) -> None:
        def step(descriptor: int, start: int, size: int) -> None:
            if code := function(descriptor, start, size):
                raise OSError(code, os.strerror(code))
            write_out(descriptor, start, size)

        monkeypatch.setattr(write_back, "write_out", step)

    return install


def changed_pages(before: bytes, after: bytes) -> list[int]:
    offsets = range(0, len(after), PAGE)
    return [at // PAGE + 1 for at in offsets if before[at : at + PAGE] != after[at : at + PAGE]]


@pytest.mark.parametrize(("seconds", "expected"), [(0, [STEP_RUNS_MIN] * 12), (3600, [16, 32, 64])])
def test_steps_stay_small_on_a_slow_disk_and_grow_on_a_fast_one(
    store: Store,
    before_each_step,
    monkeypatch: pytest.MonkeyPatch,
    seconds: float,
    expected: list[int],
) -> None:
    monkeypatch.setattr(write_back, "STEP_SECONDS", seconds)
    before, steps = store.backend.path.read_bytes(), []

    def count_runs(_descriptor: int, start: int, size: int) -> None:
        runs = run_starts(changed_pages(before, store.backend.path.read_bytes()), PAGE)
        steps.append(sum(start <= run < start + size for run in runs))

    before_each_step(count_runs)
    store.backend.checkpointer.run_once()
    assert steps == expected


def test_steps_leave_write_errors_to_the_descriptor_that_syncs(
    store: Store, before_each_step
) -> None:
    used: set[int] = set()
    before_each_step(lambda descriptor, *_: used.add(descriptor))
    store.backend.checkpointer.run_once()
    assert used
    assert descriptor_of(store.backend._checkpoint_session.db) not in used


@pytest.mark.parametrize("code", [errno.EIO, errno.ENOSPC])
def test_failed_write_fails_the_checkpoint(store: Store, before_each_step, code: int) -> None:
    put(store, b"k", b"v", 7)
    before_each_step(lambda *_: code)
    with pytest.raises(StorageError):
        store.backend.checkpointer.run_once()
    assert store.durable_index() == 0


def test_checkpoint_succeeds_where_steps_are_forbidden(store: Store, before_each_step) -> None:
    put(store, b"k", b"v", 7)
    before_each_step(lambda *_: errno.EPERM)
    store.backend.checkpointer.run_once()
    assert store.durable_index() == 7


def test_checkpoint_succeeds_where_callbacks_are_forbidden(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ObservedCheckpoints, "__init__", Mock(side_effect=MemoryError))
    with closing(open_store(tmp_path / "kv-1.db")) as store:
        put(store, b"k", b"v", 7)
        store.backend.checkpointer.run_once()
        assert store.durable_index() == 7


def test_writes_during_a_slow_copy_are_copied_before_the_restart_stops_writes(
    store: Store, before_each_step, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(checkpointer, "SLOW_COPY_SECONDS", 0.0)
    monkeypatch.setattr(checkpointer, "WAL_SLACK", 100)
    starts: list[int] = []

    def write_once(_descriptor: int, start: int, _size: int) -> None:
        if not starts:
            with store.backend.upkeep() as session:
                session.run("UPDATE scattered SET x = randomblob(3000) WHERE rowid % 4 = 0")
        starts.append(start)

    before_each_step(write_once)
    restarts = store.backend.checkpointer.restarts_total
    store.backend.checkpointer.run_once()
    assert starts != sorted(starts), "the file was not passed a second time"
    assert store.backend.checkpointer.restarts_total == restarts + 1


def test_checkpoint_names_the_pages_that_it_copies_from_a_long_wal(tmp_path: Path) -> None:
    path, named = tmp_path / "a.db", []
    with closing(apsw.Connection(str(path))) as db, closing(apsw.Connection(str(path))) as reader:
        db.execute("PRAGMA page_size = 512; PRAGMA journal_mode = WAL").fetchall()
        db.wal_autocheckpoint(0)
        db.execute("CREATE TABLE t AS SELECT zeroblob(2500000)")
        first = db.pragma("page_count")
        reader.execute("BEGIN; SELECT count(*) FROM t").fetchall()
        db.execute("CREATE TABLE u AS SELECT zeroblob(2500000)")
        checkpoints = ObservedCheckpoints(db, named.append)
        checkpoints.run()
        reader.execute("COMMIT")
        checkpoints.run()
        last = db.pragma("page_count")
    assert named == [[*range(1, first + 1)], [1, *range(first + 1, last + 1)]]


def test_run_ends_at_a_gap_or_at_its_largest_size() -> None:
    assert run_starts([1, 2, *range(11, 51)], PAGE) == [0, 10 * PAGE, 42 * PAGE]
