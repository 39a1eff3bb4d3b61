"""Batches that share a transaction cost less to write, and no reader sees a difference."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import apsw
import pytest

from kvshim.base.errors import CorruptStore, StorageError
from kvshim.base.types import KeyRange, LeaseID
from kvshim.store.backend import schema, writer
from kvshim.store.backend.hooks import NO_HOOKS
from kvshim.store.backend.session import CACHE_KEPT_BYTES
from kvshim.store.mvcc import compaction
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.shared_snapshot import SharedSnapshot
from kvshim.store.mvcc.store import Store, WriteBatch
from kvshim.store.mvcc.view import ReadView
from tests.store.backend import support
from tests.store.backend.support import open_store
from tests.support.messages import pattern, wording
from tests.support.waiting import wait_until

HOUR = 3600.0
WAIT_SECONDS = 10.0
WAL_BYTES_MAX = 1 << 20  # the least that --wal-bytes-max accepts


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Store]:
    monkeypatch.setattr(writer, "READ_RECENT_SECONDS", HOUR)
    store = open_store(tmp_path / "kv-1.db", checkpoint_seconds=HOUR)
    store.commit_seconds()
    write(store, 1, stays_open=False)
    assert commits(store) == 1
    yield store
    if store.backend._writer.writes_lost is None:
        store.close()


def key(number: int) -> bytes:
    return b"key%04d" % number


def write(store: Store, number: int, value: bytes = b"v", *, stays_open: bool = True) -> None:
    """Write one short batch with one key. Its number is the applied index too."""
    support.put(store, key(number), value, number, stays_open=stays_open)


def put(batch: WriteBatch, number: int) -> None:
    """Write one key within an open batch."""
    txn = batch.begin()
    txn.put(key(number), b"v", LeaseID(0))
    txn.finish()
    batch.set_applied(number, 1)


def commits(store: Store) -> int:
    return len(store.commit_seconds())


def count(store: Store) -> int:
    with store.read() as view:
        return len(list(view.select(KeyRange(b"", None))))


def committed_index(path: Path) -> int:
    """The applied index that another connection reads, without causing a commit."""
    db = apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READONLY)
    try:
        return int(db.execute(schema.READ_STATE).fetchall()[0][2])
    finally:
        db.close()


def test_batches_without_reads_between_share_a_commit(store: Store) -> None:
    for number in range(2, 12):
        write(store, number)
    assert commits(store) == 0
    assert store.applied_index == 11
    assert count(store) == 11
    assert commits(store) == 1


def test_shared_transaction_writes_a_page_once(store: Store, tmp_path: Path) -> None:
    wal = tmp_path / "kv-1.db-wal"

    def written(*, stays_open: bool) -> int:
        before = wal.stat().st_size
        for number in range(2, 52):
            write(store, number, stays_open=stays_open)
        store.backend.commit_pending()
        return wal.stat().st_size - before

    together = written(stays_open=True)
    assert together * 10 < written(stays_open=False)


def test_every_read_sees_open_transaction(store: Store, tmp_path: Path) -> None:
    write(store, 2)
    with store.read_short() as view:
        assert view.revision == 3
    write(store, 3)  # A read preceded this batch, so it commits.
    write(store, 4)
    assert store.copy(tmp_path / "copy.db", lambda view: view.revision) == (4, 1, 5)


def test_alternating_reads_and_writes_leave_nothing_pending(store: Store) -> None:
    for number in range(2, 6):
        count(store)
        write(store, number)
        assert commits(store) == 1
    write(store, 6)
    assert commits(store) == 0


def test_open_transaction_is_bounded(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    write(store, 2, bytes(2 * writer.OPEN_BYTES_MAX))
    assert commits(store) == 1
    write(store, 3)
    assert commits(store) == 0
    monkeypatch.setattr(writer, "OPEN_ROWS_MAX", 5)  # two for each batch
    write(store, 4)
    assert commits(store) == 0
    write(store, 5)
    assert commits(store) == 1


def test_long_batch_commits_open_transaction_first(store: Store) -> None:
    write(store, 2)
    with store.write() as batch:
        put(batch, 3)
        assert committed_index(store.backend.path) == 2
    assert committed_index(store.backend.path) == 3


def test_failed_upkeep_keeps_earlier_batches(store: Store) -> None:
    write(store, 2)
    store.backend.begin_write()
    store.backend.rollback()
    assert count(store) == 2


def test_failed_batch_is_rolled_back_alone(store: Store) -> None:
    write(store, 2)
    write(store, 3)
    with pytest.raises(TypeError):
        write(store, 4, "not bytes")
    assert (store.applied_index, commits(store)) == (3, 0)
    write(store, 5)
    assert (count(store), commits(store)) == (4, 1)


def fail_after_writing(store: Store, number: int) -> None:
    with pytest.raises(ZeroDivisionError), store.write(stays_open=True) as batch:  # noqa: PT012
        put(batch, number)
        batch.lease_put(LeaseRecord(LeaseID(number), 5, 0))  # also writes the buffered rows
        raise ZeroDivisionError


def test_batches_before_a_failed_one_are_repeated(store: Store) -> None:
    write(store, 2)
    with store.write(stays_open=True) as batch:
        batch.lease_put(LeaseRecord(LeaseID(3), 5, 0))
        put(batch, 3)

    fail_after_writing(store, 4)
    write(store, 5)
    fail_after_writing(store, 6)

    assert commits(store) == 0
    with store.read() as view:
        assert [pair.key for pair in view.select(KeyRange(b"", None))] == [*map(key, (1, 2, 3, 5))]
        assert ([lease.id for lease in view.leases()], view.revision) == ([3], 5)
    assert committed_index(store.backend.path) == 5


def test_failed_repetition_never_reverts_reads(store: Store) -> None:
    write(store, 2)
    store.backend._writer._pending.append(("INSERT INTO nowhere VALUES (1)", ()))
    with pytest.raises(StorageError, match="no such table"):
        fail_after_writing(store, 3)
    assert_ended(store)


def test_size_of_an_open_transaction_is_estimated(store: Store) -> None:
    before = store.backend.sizes()
    for number in range(2, 102):
        write(store, number, bytes(5000))
    estimated = store.backend.sizes()
    assert commits(store) == 0

    store.commit_pending()

    measured = store.backend.sizes().db_bytes_in_use - before.db_bytes_in_use
    assert estimated.db_bytes_in_use - before.db_bytes_in_use == pytest.approx(measured, rel=0.2)
    assert estimated.db_bytes >= estimated.db_bytes_in_use


def test_full_disk_never_reverts_reads(store: Store) -> None:
    """SQLite then rolls back the complete transaction, with batches that were read already."""
    write(store, 2)
    store.backend.writer.db.pragma("max_page_count", 20)
    with pytest.raises(StorageError, match=pattern(wording("store.disk_full"))):
        write(store, 3, bytes(1_000_000))
    assert_ended(store)


def assert_ended(store: Store) -> None:
    """The store refuses to continue.

    Another start finds the committed batches, and the log has the rest.
    """
    for attempt in (count, lambda store: write(store, 4)):
        with pytest.raises(StorageError, match=pattern(wording("store.writes_lost"), "on fire")):
            attempt(store)
    store.close()
    again = open_store(store.backend.path)
    assert (again.applied_index, count(again)) == (1, 1)
    again.close()


def test_closing_commits_open_transaction(tmp_path: Path) -> None:
    path = tmp_path / "kv-1.db"
    store = open_store(path)
    for number in range(1, 4):
        write(store, number)
    assert committed_index(path) < 3
    store.close()
    store = open_store(path)
    assert (store.applied_index, count(store)) == (3, 3)
    store.close()


def test_checkpoint_makes_open_transaction_durable(store: Store) -> None:
    write(store, 2)
    assert store.durable_index() < 2
    store.backend.checkpointer.run_once()
    assert store.durable_index() == 2


def test_last_open_transaction_is_committed(tmp_path: Path) -> None:
    path = tmp_path / "kv-1.db"
    store = open_store(path, checkpoint_seconds=0.01)
    for number in range(1, 4):
        write(store, number)
    wait_until(lambda: committed_index(path) == store.durable_index() == 3)
    store.close()


def test_commit_that_restarts_wal_belongs_to_a_batch(store: Store) -> None:
    """That commit waits for the disk, which a read on the event loop must not do."""
    store.backend.checkpointer.stop()
    store.backend.checkpointer.run_once()
    write(store, 2)
    assert commits(store) == 1
    write(store, 3)
    assert commits(store) == 0
    with store.backend._writer.without_sharing():
        for number in (4, 5):
            write(store, number)
            assert commits(store) == 1


def test_wal_is_reset_despite_open_transaction(tmp_path: Path) -> None:
    path = tmp_path / "kv-1.db"
    store = open_store(path, checkpoint_seconds=HOUR, wal_bytes_max=WAL_BYTES_MAX)
    longest = 0
    for number in range(1, 2000):
        write(store, number, bytes(5000))
        longest = max(longest, path.with_name("kv-1.db-wal").stat().st_size)
    assert store.backend.checkpointer.restarts_total > 0
    assert longest < 4 * WAL_BYTES_MAX
    assert (count(store), store.backend.pinned_seconds()) == (1999, 0)
    store.close()


def test_checkpoint_pause_commits_open_transaction(store: Store) -> None:
    """Another batch may begin between the checkpoint's own commit and its pause."""
    write(store, 2)
    assert store.backend.checkpointer._restart(log=1, copied=1)
    assert store.durable_index() == 2


def test_upkeep_commits_before_reading(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise another thread's read would commit on the connection that upkeep reads with."""
    monkeypatch.setattr(compaction, "_HASH_ROWS", 1)
    with store.write() as batch:
        put(batch, 2)
        put(batch, 3)
        batch.compact(3)
    assert store.run_upkeep()
    write(store, 4)
    write(store, 5)
    commits(store)
    assert store.run_upkeep()
    assert commits(store) == 1


def test_read_waits_for_batch_in_open_transaction(store: Store) -> None:
    write(store, 2)
    counts: list[int] = []
    reader = threading.Thread(target=lambda: counts.append(count(store)))
    with store.write(stays_open=True) as batch:
        put(batch, 3)
        reader.start()
        reader.join(0.1)
        assert reader.is_alive()
    reader.join(WAIT_SECONDS)
    assert counts == [3]


def test_read_does_not_wait_for_other_batches(store: Store) -> None:
    with store.write(stays_open=True) as batch:
        put(batch, 2)
        assert count(store) == 1


def test_concurrent_reads_see_every_finished_batch(store: Store) -> None:
    failures: list[str] = []
    done = threading.Event()

    def read(short: bool) -> None:
        while not done.is_set():
            applied = store.applied_index
            with store.read_short() if short else store.read() as view:
                if view.revision < applied + 1:
                    failures.append(f"{view.revision} after {applied}")

    readers = [threading.Thread(target=read, args=(short,)) for short in (True, False, False)]
    for reader in readers:
        reader.start()
    for number in range(2, 1500):
        write(store, number)
    done.set()
    for reader in readers:
        reader.join(WAIT_SECONDS)
    assert failures == []


def test_failed_commit_never_reverts_reads(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    reported: list[StorageError] = []
    store.set_hooks(replace(NO_HOOKS, on_failure=reported.append))
    write(store, 2)
    run = type(store.backend.writer).run

    def refuse(session: object, sql: str, parameters: tuple[object, ...] = ()) -> None:
        if sql == "COMMIT" and session is store.backend.writer:
            raise StorageError("the disk is on fire")
        run(session, sql, parameters)

    monkeypatch.setattr(type(store.backend.writer), "run", refuse)
    with pytest.raises(StorageError, match="on fire"):
        count(store)
    monkeypatch.undo()
    assert [str(error) for error in reported] == ["the disk is on fire"]
    assert_ended(store)


def test_read_does_not_wait_for_long_batch(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """The read comes while the long batch commits what earlier ones left open."""
    write(store, 2)
    writer, gate = store.backend._writer, store.backend._writer._gate
    commit, enter = writer._commit, gate.enter_pending_commit
    waits, done = threading.Event(), threading.Event()

    def entering(is_open: Callable[[], bool]) -> bool:
        waits.set()
        return enter(is_open)

    def read() -> None:
        writer.before_read()
        done.set()

    def commit_while_somebody_reads(*state: tuple[int, ...]) -> None:
        threading.Thread(target=read, daemon=True).start()
        assert waits.wait(WAIT_SECONDS)
        commit(*state)

    monkeypatch.setattr(gate, "enter_pending_commit", entering)
    monkeypatch.setattr(writer, "_commit", commit_while_somebody_reads)
    with store.write() as batch:
        put(batch, 3)
        assert done.wait(WAIT_SECONDS)


def test_batch_long_after_a_read_stays_open(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(writer, "READ_RECENT_SECONDS", 0.0)
    count(store)
    write(store, 2)
    assert commits(store) == 0


def newest(view: ReadView) -> tuple[int, bytes]:
    return view.revision, list(view.select(KeyRange(b"", None)))[-1].key


async def test_rare_short_reads_cause_no_commit(store: Store) -> None:
    reads = SharedSnapshot(store)
    for number in range(2, 30):
        write(store, number)
        assert reads.read(newest) == (number + 1, key(number))
    assert (commits(store), committed_index(store.backend.path)) == (0, 1)


async def test_frequent_short_reads_leave_the_writer_alone(store: Store) -> None:
    reads = SharedSnapshot(store)
    write(store, 2)
    for _ in range(writer.LOANS_MAX + 1):
        assert reads.read(newest) == (3, key(2))
    write(store, 3)
    assert commits(store) == 2
    await asyncio.sleep(0)


def test_single_read_sees_nothing_of_a_batch_that_fails(store: Store) -> None:
    write(store, 2)
    seen: list[tuple[int, bytes]] = []

    def read() -> None:
        with store.read_once() as view:
            seen.append(newest(view))

    reader = threading.Thread(target=read)
    with pytest.raises(ZeroDivisionError), store.write(stays_open=True) as batch:  # noqa: PT012
        put(batch, 3)
        batch.keys.write()
        reader.start()
        reader.join(0.1)
        raise ZeroDivisionError
    reader.join(WAIT_SECONDS)
    assert seen == [(3, key(2))]


def test_read_that_finds_damage_leaves_the_open_transaction_usable(store: Store) -> None:
    """SQLite refuses further writes in a transaction that has met a damaged page."""
    with store.write() as batch:
        batch.meta_put("name", b"value")
    db = store.backend.writer.db
    page = db.execute("SELECT rootpage FROM sqlite_schema WHERE name = 'meta'").get
    assert store.backend.checkpointer.truncate()
    with store.backend.path.open("r+b") as file:
        file.seek((page - 1) * store.backend.options.page_size)
        file.write(b"damage")
    write(store, 2)
    write(store, 3)
    db.release_memory()
    reported: list[CorruptStore] = []
    store.set_hooks(replace(NO_HOOKS, on_corrupt=reported.append))
    assert store.has_pending

    with pytest.raises(CorruptStore), store.read_once() as view:
        view.meta("name")

    write(store, 4)
    assert (len(reported), count(store)) == (1, 4)


def test_read_that_loses_the_open_transaction_stops_the_store(store: Store) -> None:
    failures: list[StorageError] = []
    store.set_hooks(replace(NO_HOOKS, on_failure=failures.append))
    write(store, 2)
    with store.read_once():
        store.backend.writer.run("ROLLBACK")  # as SQLite does after some errors of the disk
    assert len(failures) == 1
    assert_ended(store)


def test_release_empties_grown_page_caches_and_keeps_the_open_transaction(store: Store) -> None:
    store.backend.checkpointer.stop()
    for number in range(2, 400):
        write(store, number, bytes(3000), stays_open=False)
    sessions = [store.backend.writer]
    for snapshot in (store.read(), store.read_short()):
        with snapshot as view:
            newest(view)
            sessions.append(view._session)

    def cached() -> list[int]:
        return [session.db.status(apsw.SQLITE_DBSTATUS_CACHE_USED)[0] for session in sessions]

    write(store, 400)
    write(store, 401)
    assert store.has_pending
    assert min(cached()) > 1 << 20
    store.release_memory()
    assert max(cached()) < CACHE_KEPT_BYTES
    assert count(store) == 401


def test_release_leaves_a_writer_alone_that_is_in_use(store: Store) -> None:
    store.backend.checkpointer.stop()
    for number in range(2, 400):
        write(store, number, bytes(3000), stays_open=False)
    for user in (store.write(), store.backend.writer_for_reading()):
        with user:
            store.release_memory()
    assert store.backend.writer.db.status(apsw.SQLITE_DBSTATUS_CACHE_USED)[0] > 1 << 20


def test_write_to_a_store_that_has_lost_its_revision_reports_damage(tmp_path: Path) -> None:
    path = tmp_path / "kv-1.db"
    with closing(open_store(path)) as store:
        write(store, 1, stays_open=False)
    with closing(apsw.Connection(str(path))) as db:
        db.execute("UPDATE state SET revision = revision - 1")
    with closing(open_store(path)) as store, pytest.raises(CorruptStore):
        write(store, 2, stays_open=False)
