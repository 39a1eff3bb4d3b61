"""Short ranges need no reader thread, and do not block the event loop."""

import asyncio
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import cast

import apsw
import pytest

from kvshim.base.rpc import Call, reply_of
from kvshim.cluster.reads.reader import Reader
from kvshim.cluster.upkeep.physical_compaction import PhysicalCompaction
from kvshim.logs import Logger
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.api.client_proposals import ClientProposals
from kvshim.serving.api.header import Headers
from kvshim.serving.api.kv import KVService
from kvshim.store.backend.options import BackendOptions
from kvshim.store.mvcc import shared_snapshot
from kvshim.store.mvcc.ranges import SHORT_RANGE_KEYS
from kvshim.store.watch.hub import Hub
from raft.interface import ReplicatedLog
from tests.store.backend.support import put
from tests.store.mvcc.conftest import Driver, driver
from tests.store.watch.fakes import FakeLog
from tests.support.fake_log import ME, OTHER, Log, settle
from tests.support.plain_requests import ranged

__all__ = ["driver"]

NO_CALL = cast("Call", None)
ALL = ranged(key=b"key", range_end=b"kez", serializable=True)
ONE = ranged(key=b"key", serializable=True)


@pytest.fixture(autouse=True)
def no_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy machine must not look like a slow disk."""
    monkeypatch.setattr(shared_snapshot, "READ_SECONDS_MAX", 3600.0)


@pytest.fixture
def busy_threads() -> Iterator[ThreadPoolExecutor]:
    """Reader threads that are all busy until the test ends."""
    with ThreadPoolExecutor(2) as executor:
        over = threading.Event()
        for _ in range(2):
            executor.submit(over.wait)
        yield executor
        over.set()


@pytest.fixture
async def service(driver: Driver, busy_threads: ThreadPoolExecutor) -> KVService:
    log = Log(voters=(ME,))
    log.lead(ME)
    return serving(driver, log, busy_threads)


def serving(driver: Driver, log: Log, threads: ThreadPoolExecutor) -> KVService:
    reader = Reader(driver.store, cast("ReplicatedLog", log), threads, 5.0, log.leadership)
    return KVService(
        verifies_values=True,
        changes=cast("ClientProposals", None),
        reader=reader,
        hub=Hub(driver.store, threads, 600, cast("Logger", FakeLog())),
        physical=cast("PhysicalCompaction", None),
        headers=Headers(1, ME, driver.store, cast("ReplicatedLog", log)),
        txn_ops_max=128,
    )


def count_of(reply: object) -> int:
    assert isinstance(reply, bytes)
    return rpc_pb2.RangeResponse.FromString(reply).count


async def test_short_range_is_read_while_all_threads_are_busy(service: KVService, driver: Driver):
    for number in range(SHORT_RANGE_KEYS):
        driver.put(b"key%04d" % number)
    assert count_of(service.range(ALL, NO_CALL)) == SHORT_RANGE_KEYS
    driver.put(b"key9999")
    await settle()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(reply_of(service.range(ALL, NO_CALL)), 0.1)


async def test_short_ranges_let_other_tasks_run(
    service: KVService, driver: Driver, monkeypatch: pytest.MonkeyPatch
):
    """Many reads are spread over several iterations of the loop, so that other tasks run."""
    monkeypatch.setattr(shared_snapshot, "ITERATION_SECONDS_MAX", 0.0)
    driver.put(b"key")
    ranges = [asyncio.ensure_future(reply_of(service.range(ALL, NO_CALL))) for _ in range(20)]
    turns = 0
    while not all(task.done() for task in ranges):
        turns += 1
        assert sum(task.done() for task in ranges) <= turns
        await asyncio.sleep(0)
    assert [count_of(await task) for task in ranges] == [1] * 20
    in_another_turn = service.range(ALL, NO_CALL)
    assert not isinstance(in_another_turn, bytes)
    assert count_of(service.range(ONE, NO_CALL)) == 1
    assert count_of(await reply_of(in_another_turn)) == 1


@pytest.mark.parametrize("keys", [1, SHORT_RANGE_KEYS + 1])
async def test_follower_requests_one_read_index_for_each_list(driver: Driver, keys: int):
    for number in range(keys):
        driver.put(b"key%04d" % number)
    log = Log()
    log.lead(OTHER)
    log.commit_index = driver.store.applied_index
    with ThreadPoolExecutor(1) as threads:
        request = ranged(key=b"key", range_end=b"kez")
        assert (
            count_of(await reply_of(serving(driver, log, threads).range(request, NO_CALL))) == keys
        )
    assert log.questions == 1


class ColdDisk(apsw.VFS):
    """Counts the event loop's reads. On its clock, each takes a millisecond."""

    def __init__(self) -> None:
        super().__init__("cold", "")
        self.loop_thread = threading.get_ident()
        self.reads = 0

    def xOpen(self, name: apsw.URIFilename, flags: list[int]) -> apsw.VFSFile:
        file = ColdFile("", name, flags)
        file.disk = self
        return file


class ColdFile(apsw.VFSFile):
    def xRead(self, amount: int, offset: int) -> bytes:
        self.disk.reads += threading.get_ident() == self.disk.loop_thread
        return super().xRead(amount, offset)


@pytest.mark.parametrize("keys_only", [False, True])
@pytest.mark.parametrize("stays_open", [False, True])
async def test_cold_lists_leave_the_event_loop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, keys_only: bool, stays_open: bool
):
    disk, log = ColdDisk(), Log(voters=(ME,))
    monkeypatch.undo()
    monkeypatch.setattr(shared_snapshot, "perf_counter", lambda: disk.reads / 1000)
    cold = Driver(tmp_path / "kv-1.db", BackendOptions(vfs="cold", checkpoint_seconds=3600))
    with closing(cold), ThreadPoolExecutor(1) as threads:
        cold.txn(*[("put", b"%d/%d" % (n % 3, n), bytes(2050), 0) for n in range(360)])
        cold.reopen()
        for index in (1, 2):
            put(cold.store, b"key%d" % index, b"", index, stays_open=stays_open)
        assert cold.store.has_pending == stays_open
        service, disk.reads = serving(cold, log, threads), 0
        for n in range(3):
            fields = {"key": b"%d/" % n, "range_end": b"%d0" % n, "keys_only": keys_only}
            reply = await reply_of(service.range(ranged(**fields, serializable=True), NO_CALL))
            assert (
                rpc_pb2.RangeResponse.FromString(reply).kvs
                == cold.model.range(ranged(**fields)).kvs
            )
        assert disk.reads < 60
        assert count_of(service.range(ONE, NO_CALL)) == 0

        disk.reads += 1000
        await settle()
        assert count_of(service.range(ALL, NO_CALL)) == 2
