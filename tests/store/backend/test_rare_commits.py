"""Under a light load the store is committed and checkpointed rarely, within its bounds."""

from contextlib import closing

import apsw
import pytest

from kvshim.base.types import KeyRange, LeaseID
from kvshim.store.backend import checkpointer, writer
from kvshim.store.backend.checkpoint_schedule import CHECKPOINT_TICKS_MAX, POSTPONED_TICKS_MAX
from kvshim.store.backend.disk_reserve import DiskUsage
from kvshim.store.mvcc.scrub import Scrub
from tests.store.backend.support import open_store, put

TICKS_A_SYNC = POSTPONED_TICKS_MAX + 1


@pytest.fixture(params=[1, 300], ids=["1s", "5m"])
def store(request, tmp_path):
    """Has an open transaction, and no checkpoint thread."""
    store = open_store(tmp_path / "kv-1.db", commit_seconds=request.param)
    store.backend.checkpointer.stop()
    write(store)
    store.backend.checkpointer.run_once()
    write(store)
    write(store)
    assert store.has_pending
    store.commit_seconds()
    yield store
    store.close()


default_interval = pytest.mark.parametrize("store", [1], indirect=True)
long_interval = pytest.mark.parametrize("store", [300], indirect=True)


def write(store, size=1):
    index = store.applied_index + 1
    put(store, b"key%06d" % index, bytes(size), index, stays_open=True)


def tick(store):
    thread = store.backend.checkpointer
    is_asked, thread._is_asked = thread._is_asked, False
    thread.tick(is_asked=is_asked)


def live(store, ticks):
    for _ in range(ticks):
        write(store)
        tick(store)


def extend(store):
    store.backend._writer.pending_since -= 2
    write(store)
    assert store.backend.has_long_commit


@default_interval
def test_wal_is_synced_every_30_seconds_until_a_checkpoint_is_overdue(store, monkeypatch):
    synced, ticks, sync_wal = [], 0, checkpointer.sync_wal
    monkeypatch.setattr(checkpointer, "sync_wal", lambda db: (sync_wal(db), synced.append(ticks)))
    while store.durable_index() == 1 and ticks < 1000:
        ticks += 1
        write(store)
        store.commit_pending()
        tick(store)
    assert synced == list(range(TICKS_A_SYNC, ticks, TICKS_A_SYNC))
    assert ticks == CHECKPOINT_TICKS_MAX + TICKS_A_SYNC


def test_checkpoint_follows_a_compaction(store):
    live(store, 2 * TICKS_A_SYNC)
    assert store.durable_index() == 1
    with store.write() as batch:
        batch.compact(store.revision)
    while store.run_upkeep():
        pass
    tick(store)
    assert store.durable_index() == store.applied_index


def test_heavy_load_keeps_its_small_checkpoints(store):
    for _ in range(300):
        write(store)
        store.commit_pending()
    tick(store)
    assert store.durable_index() == store.applied_index


def test_entries_that_change_nothing_cannot_lengthen_the_replay_without_end(store):
    for _ in range(16):
        assert store.durable_index() == 1
        with store.write(stays_open=True) as batch:
            batch.set_applied(store.applied_index + 1, 1, 256 << 10)
        tick(store)
    assert store.durable_index() == store.applied_index


def test_nothing_is_postponed_on_a_nearly_full_disk(store, monkeypatch):
    monkeypatch.setattr(checkpointer, "disk_usage", lambda _: DiskUsage(200 << 20, 8 << 30))
    live(store, 1)
    assert store.backend.commit_delay_seconds == 1
    live(store, POSTPONED_TICKS_MAX)
    assert store.durable_index() == store.applied_index


@long_interval
def test_pause_between_writes_commits_nothing(store):
    for _ in range(60):
        tick(store)
    assert store.commit_seconds() == []
    tick(store)
    assert store.durable_index() == store.applied_index


@long_interval
def test_extended_transaction_is_bounded_and_counted_without_a_checkpoint(store):
    while store.may_write_now:
        write(store, 2100)  # a page each: twice the estimate
        assert store.applied_index < 5000
    assert store.commit_seconds() == []
    estimated = store.backend.bytes_in_use
    write(store)
    assert len(store.commit_seconds()) == 1
    assert store.may_write_now
    assert estimated == pytest.approx(store.backend.bytes_in_use, abs=writer.OPEN_BYTES_MAX)


@long_interval
def test_event_loop_is_warned_of_a_long_commit(store):
    backend, seen = store.backend, []
    extend(store)
    while backend.may_read_now:
        with store.read_once() as view:
            assert view.revision == store.revision
    assert store.commit_seconds() == []
    write(store)
    assert (backend.may_read_now, backend.may_write_now) == (True, True)
    backend.writer.db.set_commit_hook(
        lambda: bool(seen.append((backend.may_read_now, backend.may_write_now)))
    )
    store.commit_pending()
    assert seen == [(False, False)]
    assert (backend.may_read_now, backend.may_write_now) == (True, True)


@long_interval
def test_failed_batch_keeps_an_extended_transaction(store):
    for _ in range(600):
        write(store, 2100)

    def fail():
        with store.write(stays_open=True) as batch:
            batch.begin().put(b"lost", b"", LeaseID(0))
            batch.keys.write()
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        fail()
    assert store.commit_seconds() == []
    assert store.count_keys() == store.applied_index


def test_meta_is_up_to_date_without_a_commit_for_the_read(store):
    with store.write(stays_open=True) as batch:
        batch.meta_put("name", b"new")
    write(store)
    with store.read_meta() as view:
        assert view.meta("name") == b"new"
    assert store.has_pending


def test_scrub_commits_once_and_checks_all_that_came_before_it(store):
    scrub, before = Scrub(store), store.applied_index
    while not scrub.finished:
        assert scrub.step() == []
        write(store)
    assert len(store.commit_seconds()) == 1
    assert scrub.versions_total == before


def test_keys_are_counted_once(store):
    assert store.count_keys() == 3
    write(store)
    with store.write(stays_open=True) as batch:
        txn = batch.begin()
        txn.put(b"key000004", b"again", LeaseID(0))
        txn.delete_range(KeyRange(b"key000001", b"key000003"))
        txn.finish()
    assert store.count_keys() == 2
    assert store.has_pending


def test_truncation_that_a_reader_blocks_still_makes_the_store_durable(store, monkeypatch):
    synced, sync_wal = [], checkpointer.sync_wal
    monkeypatch.setattr(checkpointer, "sync_wal", lambda db: synced.append(sync_wal(db)))
    with closing(apsw.Connection(str(store.backend.path))) as reader:
        reader.execute("BEGIN; SELECT count(*) FROM kv").fetchall()
        write(store)
        assert not store.backend.checkpointer.truncate()
    assert synced
