"""Short reads of one loop iteration share a snapshot, and never an outdated one."""

import asyncio
from dataclasses import replace

import apsw
import pytest

from kvshim.base.errors import CorruptStore
from kvshim.store.backend.hooks import NO_HOOKS
from kvshim.store.mvcc import shared_snapshot
from kvshim.store.mvcc.shared_snapshot import SharedSnapshot
from kvshim.store.mvcc.view import ReadView
from tests.store.mvcc.conftest import Driver

KEY = b"/a"
NOT_BUSY = 0


def value(view: ReadView) -> bytes | None:
    found = view.get(KEY)
    return found and found.value


def itself(view: ReadView) -> ReadView:
    return view


async def next_iteration() -> None:
    await asyncio.sleep(0)
    await asyncio.sleep(0)


@pytest.fixture
def reads(driver: Driver) -> SharedSnapshot:
    return SharedSnapshot(driver.store)


async def test_reads_of_one_loop_iteration_share_a_snapshot(
    reads: SharedSnapshot,
):
    first = reads.read(itself)
    assert reads.read(itself) is first
    await next_iteration()
    assert reads.read(itself) is not first


async def test_shared_snapshot_is_replaced_after_a_commit(driver: Driver, reads: SharedSnapshot):
    for number in range(3):
        written = b"%d" % number
        with driver.store.write() as batch:
            txn = batch.begin()
            txn.put(KEY, written, 0)
            txn.finish()
            batch.set_applied(driver.store.applied_index + 1, 1)
        assert reads.read(value) == written
        assert reads.read(value) == written


async def test_shared_snapshot_ends_with_its_loop_iteration(driver: Driver, reads: SharedSnapshot):
    """A snapshot that stays open would keep the WAL from being reset, and let it grow."""
    driver.txn(("put", KEY, b"1", 0))
    reads.read(value)
    await next_iteration()
    outside = apsw.Connection(str(driver.store.backend.path))
    (outcome,) = outside.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
    assert outcome == (NOT_BUSY, 0, 0)


async def test_shared_snapshot_reports_damage_and_next_read_works(
    driver: Driver, reads: SharedSnapshot
):
    reported: list[CorruptStore] = []
    driver.store.set_hooks(replace(NO_HOOKS, on_corrupt=reported.append))
    damage = CorruptStore("a bad page")

    def find(_: ReadView) -> None:
        raise damage

    reads.read(value)
    with pytest.raises(CorruptStore):
        reads.read(find)
    assert reported == [damage]
    assert reads.read(value) is None


async def test_shared_snapshot_is_long_until_its_iteration_ends(
    reads: SharedSnapshot, monkeypatch: pytest.MonkeyPatch
):
    """The test has its own clock: on a busy machine every iteration is long."""
    now = 100.0
    monkeypatch.setattr(shared_snapshot, "perf_counter", lambda: now)
    assert not reads.is_long
    reads.read(itself)
    now += shared_snapshot.ITERATION_SECONDS_MAX / 2
    assert not reads.is_long
    reads.read(itself)
    now += shared_snapshot.ITERATION_SECONDS_MAX
    assert reads.is_long
    await next_iteration()
    assert not reads.is_long
