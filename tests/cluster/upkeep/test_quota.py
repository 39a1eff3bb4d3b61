"""The quota: which commands it refuses, and when its alarm is raised and cleared."""

import asyncio

import pytest

from kvshim.base.errors import NoSpace
from kvshim.base.requests import delete_range_of, put_of, txn_of
from kvshim.base.types import EventKind, Revision
from kvshim.cluster.upkeep import quota as quota_module
from kvshim.cluster.upkeep.quota import Quota
from kvshim.config.model import NO_QUOTA
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.apply.commands import Command
from kvshim.store.mvcc.events import Event

PUT = Command("put", put_of(rpc_pb2.PutRequest(key=b"k", value=b"v" * 100)))
DELETE = Command("delete_range", delete_range_of(rpc_pb2.DeleteRangeRequest(key=b"k")))


class FakeStore:
    """A size, and a quota whose alarm is raised and cleared at once."""

    def __init__(self) -> None:
        self.in_use = 0
        self.changes: list[bool] = []
        self.cleared = asyncio.Event()
        self.quota = Quota(10_000, lambda: self.in_use, self, 100)

    async def change_nospace(self, raised: bool) -> None:
        self.changes.append(raised)
        if not raised:
            self.cleared.set()
        self.quota.observe(raised)


async def test_quota_admits_writes_that_fit_and_all_deletes():
    store = FakeStore()
    await store.quota.check(PUT)
    store.in_use = 20_000
    await store.quota.check(DELETE)
    assert store.changes == []


async def test_quota_below_zero_refuses_nothing():
    store = FakeStore()
    store.quota.limit_bytes = -1
    store.in_use = 1 << 50
    await store.quota.check(PUT)
    assert store.changes == []


async def test_quota_refuses_a_write_and_raises_the_alarm_once():
    store = FakeStore()
    store.in_use = 9_900
    for _ in range(3):
        with pytest.raises(NoSpace):
            await store.quota.check(PUT)
    assert store.changes == [True]


@pytest.mark.virtual_time
async def test_quota_clears_the_alarm_when_a_tenth_is_free(monkeypatch):
    monkeypatch.setattr(quota_module, "CHECK_SECONDS", 0.001)
    store = FakeStore()
    store.in_use = 9_900
    with pytest.raises(NoSpace):
        await store.quota.check(PUT)
    task = asyncio.create_task(store.quota.run())
    store.in_use = 9_001
    await asyncio.sleep(0.02)
    assert store.changes == [True]
    store.in_use = 8_999
    await asyncio.sleep(0.02)
    assert store.changes == [True, False]
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_quota_raises_the_alarm_for_a_full_disk_if_others_take_the_writes():
    store = FakeStore()
    store.quota = Quota(10_000, lambda: 0, store, 100, disk_is_critical=lambda: True)
    running = asyncio.create_task(store.quota.run())
    store.quota.applied([event(EventKind.PUT)])
    await asyncio.sleep(0.02)
    running.cancel()
    assert store.changes == [True]


@pytest.mark.parametrize("limit_bytes", [10_000, NO_QUOTA])
@pytest.mark.virtual_time
async def test_quota_refuses_writes_and_admits_deletes_on_a_full_disk(monkeypatch, limit_bytes):
    monkeypatch.setattr(quota_module, "CHECK_SECONDS", 0.001)
    store = FakeStore()
    is_critical = True
    store.quota = Quota(limit_bytes, lambda: 0, store, 100, disk_is_critical=lambda: is_critical)
    with pytest.raises(NoSpace):
        await store.quota.check(PUT)
    await store.quota.check(DELETE)
    running = asyncio.create_task(store.quota.run())
    await asyncio.sleep(0.02)
    assert store.changes == [True]
    is_critical = False
    async with asyncio.timeout(5):
        await store.cleared.wait()
    running.cancel()
    await store.quota.check(PUT)


@pytest.mark.virtual_time
async def test_quota_raises_the_alarm_for_puts_of_other_members(monkeypatch):
    monkeypatch.setattr(quota_module, "CHECK_SECONDS", 0.001)
    store = FakeStore()
    running = asyncio.create_task(store.quota.run())
    store.in_use = 10_000
    store.quota.applied([event(EventKind.DELETE)])
    await asyncio.sleep(0.02)
    assert store.changes == []
    for _ in range(3):
        store.quota.applied([event(EventKind.PUT)])
        await asyncio.sleep(0.02)
        assert store.changes == [True]

    # after a disarm, deletes do not raise the alarm again, and the next put does
    store.quota.observe(False)
    store.quota.applied([event(EventKind.DELETE)])
    await asyncio.sleep(0.02)
    assert store.changes == [True]
    store.quota.applied([event(EventKind.PUT)])
    await asyncio.sleep(0.02)
    assert store.changes == [True, True]
    running.cancel()


async def test_quota_admits_the_compaction_key_of_api_servers():
    store = FakeStore()
    store.in_use = 20_000
    await store.quota.check(putting(b"compact_rev_key"))
    with pytest.raises(NoSpace):
        await store.quota.check(putting(b"another_key"))


def putting(key: bytes) -> Command:
    put = rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=key, value=b"1234567"))
    return Command("txn", txn_of(rpc_pb2.TxnRequest(success=[put])))


def event(kind: EventKind) -> Event:
    return Event(kind, Revision(2), 0, b"key", (b"", b"", b""), None)
