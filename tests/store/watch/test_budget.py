"""The memory of all watch streams together."""

import asyncio
import tracemalloc

import pytest

from kvshim.base import errors
from kvshim.base.types import KeyRange, Revision
from kvshim.limits import Limit, LimitHits
from kvshim.store.watch import budget as budget_module
from kvshim.store.watch import outbox
from kvshim.store.watch.budget import WATCHER_BYTES, WatchBudget
from kvshim.store.watch.catchup import HistoryRequest, read_slice
from kvshim.store.watch.stream import WatchStream
from kvshim.store.watch.watcher import Watcher, WatchSpec
from tests.store.watch.conftest import Client, Node
from tests.support.waiting import async_wait_until

VALUE = b"x" * 100_000


def limit(node: Node, bytes_max: int) -> LimitHits:
    hits = LimitHits(node.log)
    node.hub.budget = WatchBudget(bytes_max, hits)
    return hits


async def deaf(node: Node, key: bytes, **options: object) -> Client:
    client = node.client()
    await client.created(key, **options)
    client.call.window.clear()
    return client


async def revisions(client: Client, count: int) -> list[int]:
    found: list[int] = []
    while len(found) < count:
        found += [event.kv.mod_revision for event in (await client.next()).events]
    return found


async def test_a_stream_that_leaks_watchers_locks_no_other_out(node: Node) -> None:
    hits = limit(node, 2 * 200 * (WATCHER_BYTES + 3))
    leaking, other = node.client(), node.client()
    for _ in range(180):
        assert not (await leaking.created(b"a")).canceled
    refused = await leaking.created(b"a")
    assert (refused.watch_id, refused.cancel_reason) == (-1, "etcdserver: too many requests")
    assert not (await other.created(b"a")).canceled
    assert (await other.created(b"a" * 20_000)).canceled, "keys count too"
    assert hits.totals[Limit.WATCHERS] == 2
    for watch_id in (0, 1):
        leaking.cancel(watch_id)
        await leaking.next()
    assert not (await leaking.created(b"a")).canceled
    await leaking.gone()
    await other.gone()
    assert node.hub.budget.watcher_bytes == 0


async def test_watchers_that_catch_up_and_never_read_stay_inside_the_budget(node: Node) -> None:
    hits = limit(node, 8 << 20)
    for _ in range(40):
        node.put(b"a", VALUE)
    node.forget_recent()
    node.store.gate.clear()
    clients = [await deaf(node, b"a", start_revision=1) for _ in range(20)]
    node.store.gate.set()
    await async_wait_until(lambda: hits.totals[Limit.WATCH_EVENTS] >= 15, 5)
    assert sum(stream.outbox.bytes for stream in node.hub._streams) <= (4 << 20) + 1_300_000

    # Small events pass meanwhile.
    healthy = node.client()
    await healthy.created(b"b")
    node.put(b"b")
    assert await revisions(healthy, 1) == [42]

    # Nothing is lost when they read.
    for client in clients:
        client.call.window.set()
    for client in clients:
        assert await revisions(client, 40) == list(range(2, 42))
    await async_wait_until(lambda: node.hub.budget.event_bytes == 0, 5)


async def test_stalled_streams_are_ended_only_while_others_wait(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(budget_module, "CHECK_SECONDS", 0.01)
    hits = limit(node, 2 * 150_000)
    stalled = [await deaf(node, b"a") for _ in range(2)]
    healthy = node.client()
    await healthy.created(b"b")
    node.put(b"a", VALUE)
    await healthy.silent(0.2)
    assert not any(client.task.done() for client in stalled)

    node.put(b"b", VALUE)

    assert await revisions(healthy, 1) == [3]
    for client in stalled:
        with pytest.raises(errors.WatchStalled):
            await asyncio.wait_for(client.task, 5)
    assert hits.totals[Limit.STALLED_CLIENT] == 2


async def test_one_read_of_the_history_is_not_copied_for_each_watcher(node: Node) -> None:
    for _ in range(200):
        node.put(b"a", b"x" * 4_000)
    spec = WatchSpec(KeyRange.of(b"a", b""))
    starts = [Revision(start) for start in range(2, 202)]
    requests = [HistoryRequest(Watcher(start, spec, start), start) for start in starts]
    tracemalloc.start()
    piece = read_slice(node.store, requests)
    held, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert len(piece.batches) == 200
    assert held < 12 << 20


async def test_a_full_stream_does_not_retry_all_its_watchers_for_each_response(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(outbox, "QUEUE_BYTES_MAX", 10_000)
    monkeypatch.setattr(outbox, "QUEUE_BYTES_RESUME", 0)
    client, count = node.client(), 3_000
    for _ in range(count):
        client.create(b"a")
    for _ in range(count):
        await client.next()
    parked: list[Watcher] = []
    park = WatchStream.park
    monkeypatch.setattr(WatchStream, "park", lambda self, w: (parked.append(w), park(self, w)))

    node.put(b"a")

    assert {(await client.next()).watch_id for _ in range(count)} == set(range(count))
    assert len(parked) < 6 * count


async def test_parked_watchers_continue_though_those_before_them_had_no_events(node: Node) -> None:
    stream = node.hub.open_stream("")
    for _ in range(500):
        stream.create(WatchSpec(KeyRange.of(b"a", b"")))
    for watcher in stream._watchers.values():
        node.hub._unsync(watcher, watcher.next_revision)
        stream.park(watcher)
    stream.outbox.retry()
    await async_wait_until(lambda: node.hub.slow_watcher_count == 0, 5)
    stream.close()
