"""Checkpoints bound the WAL whatever readers do, and determine the durable index."""

import threading
import time
from dataclasses import replace
from pathlib import Path

import pytest

from kvshim.base.errors import StorageError
from kvshim.base.types import KeyRange
from kvshim.store.backend.checkpoint_schedule import POSTPONED_TICKS_MAX
from kvshim.store.backend.checkpointer import PINNED_AFTER_SECONDS
from kvshim.store.backend.hooks import NO_HOOKS
from tests.store.backend.support import Outside, open_store, put
from tests.support.waiting import wait_until

pytestmark = pytest.mark.ci

MIB = 1 << 20
VALUE = b"v" * 10_000


def wal_bytes(path: Path) -> int:
    return path.with_name(path.name + "-wal").stat().st_size


@pytest.mark.long
def test_wal_stays_bounded_under_overlapping_readers(tmp_path: Path) -> None:
    """Given readers of which one is always active, when 30 MiB are written, the WAL stays small."""
    path = tmp_path / "kv-1.db"
    store = open_store(path, wal_bytes_max=MIB, checkpoint_bytes=MIB // 4)
    stop = threading.Event()
    failures: list[BaseException] = []

    def read(offset: float) -> None:
        try:
            time.sleep(offset)
            while not stop.is_set():
                with store.read() as view:
                    list(view.select(KeyRange(b"", None)))
                    time.sleep(0.05)
        except BaseException as error:
            failures.append(error)

    readers = [threading.Thread(target=read, args=(number * 0.02,)) for number in range(3)]
    for reader in readers:
        reader.start()
    largest = 0
    for number in range(3000):
        put(store, b"key%02d" % (number % 50), VALUE, number + 1)
        largest = max(largest, wal_bytes(path))
    stop.set()
    for reader in readers:
        reader.join()
    assert not failures
    assert largest < 2 * MIB
    assert store.backend.checkpointer.restarts_total > 0
    assert store.backend.pinned_seconds() == 0
    store.backend.close()


def test_durable_index_is_applied_index_before_complete_checkpoint(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv-1.db", checkpoint_seconds=3600)
    put(store, b"a", b"1", 5)
    assert (store.applied_index, store.durable_index()) == (5, 0)
    store.backend.checkpointer.run_once()
    assert store.durable_index() == 5
    put(store, b"a", b"2", 6)
    assert store.durable_index() == 5
    store.backend.close()


def test_incomplete_checkpoint_keeps_durable_index(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv-1.db", checkpoint_seconds=3600)
    put(store, b"a", b"1", 5)
    with store.read():
        put(store, b"a", b"2", 6)
        store.backend.checkpointer.run_once()
        assert store.durable_index() == 0
    store.backend.checkpointer.run_once()
    assert store.durable_index() == 6
    store.backend.close()


def test_opening_makes_data_of_killed_process_durable(tmp_path: Path) -> None:
    path = tmp_path / "kv-1.db"
    killed = open_store(path, checkpoint_seconds=3600)
    put(killed, b"a", b"1", 7)
    store = open_store(path)
    assert (store.applied_index, store.durable_index(), store.revision) == (7, 7, 2)
    store.backend.close()
    killed.backend.close()


def test_idle_store_is_checkpointed_by_time(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv-1.db", checkpoint_seconds=0.05)
    put(store, b"a", b"1", 5)
    wait_until(lambda: store.durable_index() == 5)
    store.backend.close()


def test_checkpoint_by_time_waits_for_a_pause_but_not_forever(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv-1.db", checkpoint_seconds=3600)
    checkpointer = store.backend.checkpointer
    durable = []
    for index in range(1, POSTPONED_TICKS_MAX + 3):
        put(store, b"a", b"1", index)
        checkpointer.tick(is_asked=False)
        durable.append(store.durable_index())
    assert durable == [0] * POSTPONED_TICKS_MAX + [POSTPONED_TICKS_MAX + 1] * 2
    checkpointer.tick(is_asked=False)
    assert store.durable_index() == store.applied_index
    put(store, b"a", b"1", 20)
    checkpointer.tick(is_asked=True)
    assert store.durable_index() == 20
    store.backend.close()


def test_wal_that_starts_over_is_checkpointed_only_when_it_has_grown(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv-1.db", checkpoint_bytes=MIB // 4)
    checkpointer = store.backend.checkpointer
    checkpointer.stop()
    put(store, b"a", bytes(MIB))
    checkpointer.run_once()
    checkpointer._wake.clear()
    put(store, b"b", b"1")
    assert not checkpointer._wake.is_set()
    put(store, b"c", bytes(MIB // 4))
    assert checkpointer._wake.is_set()
    store.backend.close()


def test_checkpoint_racing_with_commit_is_corrected_by_the_next(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Given a checkpoint before the committed index is known, the next one records it."""
    store = open_store(tmp_path / "kv-1.db", checkpoint_seconds=0.05)
    checkpointer = store.backend.checkpointer
    committed = checkpointer.committed

    def at_once(wal_frames: int) -> None:
        committed(wal_frames)
        thread = threading.Thread(target=checkpointer.run_once)
        thread.start()
        thread.join()

    monkeypatch.setattr(checkpointer, "committed", at_once)
    put(store, b"a", b"1", 5)
    wait_until(lambda: store.durable_index() == 5)
    store.backend.close()


@pytest.mark.long
def test_outside_reader_pinning_wal_is_reported_once_and_measured(tmp_path: Path) -> None:
    path = tmp_path / "kv-1.db"
    store = open_store(path, wal_bytes_max=MIB // 2, checkpoint_bytes=MIB // 8)
    reported: list[tuple[float, int]] = []
    store.set_hooks(
        replace(NO_HOOKS, on_wal_pinned=lambda seconds, size: reported.append((seconds, size)))
    )
    put(store, b"a", b"1")
    outside = Outside(path)
    outside.run("BEGIN")
    outside.run("SELECT count(*) FROM kv")
    for number in range(300):
        put(store, b"key%02d" % (number % 10), VALUE)
    wait_until(lambda: store.backend.pinned_seconds() > 0)
    wait_until(lambda: len(reported) == 1)
    assert reported[0][1] > MIB // 2
    outside.close()
    put(store, b"a", b"2")
    wait_until(lambda: store.backend.pinned_seconds() == 0)
    assert len(reported) == 1
    store.backend.close()


@pytest.mark.long
def test_short_outside_readers_are_not_reported(tmp_path: Path, monkeypatch) -> None:
    """Given a WAL above its limit, when there always is a reader but none that stays."""
    # One threshold for both kinds of report, so that "stays" means the same below.
    monkeypatch.setattr(
        "kvshim.store.backend.checkpointer.BLOCKED_AFTER_SECONDS", PINNED_AFTER_SECONDS
    )
    path = tmp_path / "kv-1.db"
    store = open_store(path, wal_bytes_max=MIB // 2, checkpoint_bytes=MIB // 8)
    reported: list[float] = []
    store.set_hooks(
        replace(NO_HOOKS, on_wal_pinned=lambda seconds, _size: reported.append(seconds))
    )
    readers = [Outside(path), Outside(path)]
    for reader in readers:
        reader.run("SELECT 1")  # now, so that the start of a process prolongs no read
    begun = []
    for turn in range(8):
        for number in range(60):
            put(store, b"key%02d" % (number % 10), VALUE)
        readers.reverse()
        begun.append(time.monotonic())
        readers[0].run("BEGIN")
        readers[0].run("SELECT count(*) FROM kv")
        if turn:
            readers[1].run("COMMIT")
        assert turn < 2 or store.backend.pinned_seconds() > 0
        time.sleep(0.5)
    begun.append(time.monotonic())
    # On an overloaded machine a reader does stay long, and is rightly reported.
    longest = max(end - begin for begin, end in zip(begun, begun[2:], strict=False))
    assert not reported or longest > PINNED_AFTER_SECONDS
    for reader in readers:
        reader.close()
    store.backend.close()


@pytest.mark.long
def test_outside_reader_pinning_short_wal_is_reported(tmp_path: Path) -> None:
    path = tmp_path / "kv-1.db"
    store = open_store(path, checkpoint_seconds=0.1)
    put(store, b"a", b"1")
    outside = Outside(path)
    outside.run("BEGIN")
    outside.run("SELECT count(*) FROM kv")
    put(store, b"a", b"2")
    wait_until(lambda: store.backend.pinned_seconds() > 0)
    outside.close()
    wait_until(lambda: store.backend.pinned_seconds() == 0)
    store.backend.close()


@pytest.mark.long
def test_own_reader_does_not_count_as_pinning_wal(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv-1.db", checkpoint_seconds=0.05)
    with store.read():
        put(store, b"a", b"1")
        time.sleep(2.5)
        assert store.backend.pinned_seconds() == 0
    store.backend.close()


def test_outside_writer_is_waited_for(tmp_path: Path) -> None:
    path = tmp_path / "kv-1.db"
    store = open_store(path)
    outside = Outside(path)
    outside.run("BEGIN IMMEDIATE")
    timer = threading.Timer(0.3, lambda: outside.run("ROLLBACK"))
    timer.start()
    put(store, b"a", b"1")
    timer.join()
    assert store.revision == 2
    outside.close()
    store.backend.close()


def test_writer_waits_for_lagging_checkpoints(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("kvshim.store.backend.checkpointer.WRITER_WAIT_SECONDS", 60)
    path = tmp_path / "kv-1.db"
    store = open_store(path, wal_bytes_max=MIB, checkpoint_bytes=MIB // 4)

    def write() -> None:
        for number in range(400):
            put(store, b"key%02d" % (number % 10), VALUE)

    writer = threading.Thread(target=write)
    with store.backend.checkpointer._lock:
        writer.start()
        wait_until(lambda: wal_bytes(path) > MIB)
        time.sleep(0.7)
        assert wal_bytes(path) < 2 * MIB
    writer.join()
    assert store.revision == 401
    store.backend.close()


def test_failed_store_closes_without_checkpoint(tmp_path: Path) -> None:
    """The next start judges what an error has left; copying could spread it further."""
    path = tmp_path / "kv-1.db"
    store = open_store(path, checkpoint_seconds=3600)
    put(store, b"a", VALUE)
    before = path.read_bytes()
    store.backend.failure = StorageError("broken")
    with pytest.raises(StorageError, match="broken"):
        put(store, b"a", VALUE)
    store.backend.close()
    assert path.read_bytes() == before
    assert wal_bytes(path) > len(VALUE)
    store = open_store(path)
    assert store.revision == 2
    store.backend.close()


@pytest.mark.long
def test_long_read_of_ours_does_not_delay_writes(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv-1.db", wal_bytes_max=MIB, checkpoint_bytes=MIB // 4)
    with store.read():
        time.sleep(1.1)
        for number in range(200):
            put(store, b"key%02d" % (number % 10), VALUE, number + 1)
            assert store.backend.checkpointer.wal_has_space(), "the next write would wait"
    store.backend.close()
