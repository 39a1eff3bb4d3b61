"""Watchers that start at past revisions: fed from memory or the history, or refused."""

import asyncio
import gc
import tracemalloc

import pytest

from kvshim.base.errors import StorageError
from kvshim.base.types import EventKind, KeyRange, Revision
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.mvcc import view
from kvshim.store.mvcc.events import Event
from kvshim.store.watch import catchup, recent_events
from tests.store.watch.conftest import Client, Node


async def revisions(client: Client, count: int) -> list[int]:
    found: list[int] = []
    while len(found) < count:
        found += [event.kv.mod_revision for event in (await client.next()).events]
    return found


@pytest.mark.parametrize("from_history", [True, False])
async def test_catch_up_packs_revisions_under_present_revision(
    node: Node, from_history: bool
) -> None:
    for value in (b"1", b"2", b"3"):
        node.put(b"a", value)
    node.put(b"b")
    if from_history:
        node.forget_recent()
    client = node.client()
    created = await client.created(b"a", start_revision=3, prev_kv=True)
    assert created.header.revision == 5
    response = await client.next()
    assert response.header.revision == 5
    assert [e.kv.value for e in response.events] == [b"2", b"3"]
    assert [e.prev_kv.value for e in response.events] == [b"1", b"2"]
    assert node.store.reads == from_history
    node.put(b"a", b"4")
    assert [e.kv.value for e in (await client.next()).events] == [b"4"]
    await client.silent()


async def test_shared_read_gives_prev_kv_to_the_watchers_that_ask(node: Node) -> None:
    for value in (b"1", b"2", b"3"):
        node.put(b"a", value)
    node.forget_recent()
    node.store.gate.clear()
    asks = {node.client(): bool(n % 2) for n in range(catchup.READS_MAX + 2)}
    for client, prev_kv in asks.items():
        await client.created(b"a", start_revision=3, prev_kv=prev_kv)

    node.store.gate.set()

    for client, prev_kv in asks.items():
        previous = [event.prev_kv.value for event in (await client.next()).events]
        assert previous == ([b"1", b"2"] if prev_kv else [b"", b""])
    assert node.store.reads < len(asks)


async def test_catch_up_without_events_is_silent_and_synced(node: Node) -> None:
    node.put(b"b")
    node.forget_recent()
    client = node.client()
    await client.created(b"a", start_revision=1)
    await client.silent()
    assert node.hub.slow_watcher_count == 0
    node.put(b"a")
    assert (await client.next()).events


async def test_watch_from_compacted_revision_is_created_then_cancelled(node: Node) -> None:
    for value in (b"1", b"2", b"3"):
        node.put(b"a", value)
    node.store.compact(4)
    client = node.client()
    created = await client.created(b"a", start_revision=3, watch_id=8)
    assert (created.watch_id, created.canceled, created.header.revision) == (8, False, 4)
    cancelled = await client.next()
    assert cancelled.canceled
    assert not cancelled.created
    assert cancelled.watch_id == 8
    assert cancelled.compact_revision == 4
    assert cancelled.cancel_reason == ""
    assert (cancelled.header.revision, cancelled.header.raft_term) == (0, 2)
    node.put(b"a")
    await client.silent()


async def test_compacted_watcher_keeps_its_id_until_cancelled(node: Node) -> None:
    node.write([(b"a", b"1")], [(b"a", b"2")])
    node.store.compact(3)
    client = node.client()
    await client.created(b"a", start_revision=2, watch_id=8)
    assert (await client.next()).compact_revision == 3
    assert (await client.created(b"a", watch_id=8)).canceled
    client.cancel(8)
    response = await client.next()
    assert (response.watch_id, response.canceled, response.compact_revision) == (8, True, 0)
    assert not (await client.created(b"a", watch_id=8)).canceled


async def test_watch_from_compact_revision_has_no_prev_kv(node: Node) -> None:
    node.put(b"a", b"1")
    node.delete(b"a")
    node.store.compact(3)
    node.put(b"a", b"2")
    client = node.client()
    await client.created(b"a", start_revision=3, prev_kv=True)
    response = await client.next()
    assert [e.kv.mod_revision for e in response.events] == [3, 4]
    assert not response.events[0].HasField("prev_kv")


async def test_catch_up_reads_slices_of_complete_revisions(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(catchup, "SLICE_BYTES", 1000)
    for _ in range(30):
        node.write([(b"a", b"x" * 100), (b"b", b"x" * 100)])
    node.forget_recent()
    client = node.client()
    await client.created(b"a", b"c", start_revision=2)
    found: list[tuple[int, bytes]] = []
    while len(found) < 60:
        response = await client.next()
        assert response.header.revision == 31
        found += [(e.kv.mod_revision, e.kv.key) for e in response.events]
        assert found[-1][1] == b"b", "a revision was split"
    assert found == [(r, k) for r in range(2, 32) for k in (b"a", b"b")]
    assert node.store.reads >= 5


async def test_writes_during_catch_up_are_sent_exactly_once(node: Node) -> None:
    """Writes published before the snapshot, between snapshot and delivery, and only committed."""
    node.put(b"a", b"0")
    node.forget_recent()
    node.store.gate.clear()
    client = node.client()
    await client.created(b"a", start_revision=1)
    node.put(b"a", b"1")
    unpublished = node.store.commit([(b"a", b"2")])
    node.store.gate.set()
    assert await revisions(client, 3) == [2, 3, 4]
    node.hub.publish(node.store.revision, unpublished)
    node.put(b"a", b"3")
    assert await revisions(client, 1) == [5]
    await client.silent()


async def test_catch_up_finishes_under_constant_writes(node: Node) -> None:
    """Every read ends below the head; the events in memory close the gap in one step."""
    node.put(b"a")
    node.forget_recent()
    original = node.hub._on_slice

    def feed_late(piece: catchup.HistorySlice, group: list) -> None:  # type: ignore[type-arg]
        node.put(b"a")
        original(piece, group)

    node.hub._catch_up._on_slice = feed_late  # type: ignore[assignment]
    client = node.client()
    await client.created(b"a", start_revision=1)
    assert await revisions(client, 2) == [2, 3]
    assert node.store.reads == 1
    assert node.hub.slow_watcher_count == 0


async def test_watcher_is_cancelled_during_catch_up_read(node: Node) -> None:
    node.put(b"a")
    node.forget_recent()
    node.store.gate.clear()
    client = node.client()
    await client.created(b"a", start_revision=1)
    assert node.hub.slow_watcher_count == 1
    client.cancel(0)
    assert (await client.next()).canceled
    assert node.hub.slow_watcher_count == 0
    node.store.gate.set()
    await client.silent()


async def test_revision_too_large_for_a_response_counts_as_compacted(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(view, "REVISION_BYTES_MAX", 2_000)
    node.put(b"a", b"1")
    node.write([(key, bytes(1_000)) for key in (b"b", b"c", b"d")])
    node.put(b"a", b"2")
    node.forget_recent()
    late, early = node.client(), node.client()
    await late.created(b"a", b"z", start_revision=4)
    assert [event.kv.value for event in (await late.next()).events] == [b"2"]
    await early.created(b"a", b"z", start_revision=2)
    assert [event.kv.value for event in (await early.next()).events] == [b"1"]
    cancelled = await early.next()
    assert (cancelled.canceled, cancelled.compact_revision) == (True, 4)


async def test_events_in_history_are_read_by_their_watchers(node: Node) -> None:
    concerned, other = node.client(), node.client()
    await concerned.created(b"b", b"d", prev_kv=True)
    await other.created(b"d")
    transactions = [[(b"a", b"1"), (b"b", b"1"), (b"d", b"1")], [(b"b", b"2"), (b"c", b"2")]]
    received, _ = node.store.commit(*transactions[:1]), node.store.commit(*transactions[1:])
    node.hub.publish(node.store.revision, received, [KeyRange(b"b", b"c\0")])
    events = [event for event in (await concerned.next()).events]
    assert [(event.kv.key, event.kv.value) for event in events] == [
        (b"b", b"1"),
        (b"b", b"2"),
        (b"c", b"2"),
    ]
    assert [event.kv.key for event in (await other.next()).events] == [b"d"]
    assert node.store.reads == 1
    node.put(b"b", b"3")
    assert [event.kv.value for event in (await concerned.next()).events] == [b"3"]


async def test_watchers_share_catch_up_reads(node: Node) -> None:
    for number in range(200):
        node.put(b"%03d" % number)
    node.forget_recent()
    node.store.gate.clear()
    client = node.client()
    for number in range(200):
        await client.created(b"%03d" % number, start_revision=1 + number % 3)
    await client.created(b"100", b"\x00", start_revision=150)
    node.store.gate.set()
    seen: dict[int, list[bytes]] = {}
    for _ in range(201):
        response = await client.next()
        seen[response.watch_id] = [event.kv.key for event in response.events]
    assert seen.pop(200) == [b"%03d" % n for n in range(148, 200)]
    assert seen == {n: [b"%03d" % n] for n in range(200)}
    assert node.store.reads < 10


async def test_distant_watcher_does_not_delay_a_near_one(node: Node) -> None:
    node.put(b"a")
    for _ in range(catchup.GROUP_SPREAD_REVISIONS + 10):
        node.put(b"b", b"")
    node.forget_recent()
    near, far = node.client(), node.client()
    node.store.gate.clear()
    for client, start in ((far, 1), (near, int(node.store.revision))):
        await client.created(b"b", start_revision=start)
    node.store.gate.set()
    assert len((await near.next()).events) == 1
    assert len(await revisions(far, 1010)) == 1010
    assert node.store.reads == 2


async def test_failed_history_read_ends_stream_and_is_logged(node: Node) -> None:
    node.put(b"a")
    node.forget_recent()
    node.store.failure = StorageError("the disk is gone")
    client = node.client()
    await client.created(b"a", start_revision=1)
    with pytest.raises(StorageError):
        await asyncio.wait_for(client.task, 5)
    assert node.log.lines[0][1]["error"] == "the disk is gone"


async def test_recent_events_are_bounded_and_drop_complete_revisions(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recent_events, "RECENT_EVENTS_MAX", 10)
    for _ in range(4):
        node.write([(b"a", b"1"), (b"b", b"1"), (b"c", b"1")])
    kept = node.hub._recent
    assert kept.floor == 2
    assert len(kept._events) == 9
    assert not kept.covers(kept.floor)
    monkeypatch.setattr(recent_events, "RECENT_BYTES_MAX", 1000)
    node.put(b"a", b"x" * 2000)
    assert not kept._events
    assert kept._bytes == 0
    assert kept.floor == node.store.revision
    client = node.client()
    await client.created(b"a", start_revision=2)
    assert await revisions(client, 5) == [2, 3, 4, 5, 6]


async def test_log_that_lost_entries_cancels_watches_as_compacted(node: Node) -> None:
    client = node.client()
    await client.created(b"a")
    await client.created(b"a", start_revision=90)
    node.put(b"a")
    assert (await client.next()).events
    node.hub.restored(Revision(node.store.revision - 1))
    ended = [await client.next() for _ in range(2)]
    assert {response.watch_id for response in ended} == {0, 1}
    assert all(response.canceled and response.compact_revision for response in ended)
    await client.silent()


async def test_replaced_store_sends_watchers_to_history(node: Node) -> None:
    client = node.client()
    await client.created(b"a")
    await client.created(b"a", start_revision=6)
    node.put(b"a", b"1")
    assert (await client.next()).watch_id == 0
    node.store.commit(
        [(b"a", b"2")], [(b"a", b"3")]
    )  # the snapshot is ahead of the published events
    node.hub.restored(node.store.revision)
    assert node.hub.revision == 4
    assert await revisions(client, 2) == [3, 4]
    node.put(b"a", b"4")
    assert (await client.next()).watch_id == 0
    node.put(b"a", b"5")
    responses: list[rpc_pb2.WatchResponse] = [await client.next() for _ in range(2)]
    assert {(r.watch_id, r.events[0].kv.value) for r in responses} == {(0, b"5"), (1, b"5")}
    await client.silent()


async def test_recent_events_stay_for_ten_seconds(node: Node) -> None:
    """That covers a failover. The node releases memory once a second."""
    kept = node.hub._recent
    node.put(b"a")
    node.hub.release_memory()
    node.put(b"a")
    for _ in range(9):
        node.hub.release_memory()
    assert kept.covers(Revision(2))
    node.hub.release_memory()
    assert (kept.covers(Revision(2)), kept.covers(Revision(3))) == (False, True)
    node.hub.release_memory()
    assert (len(kept._events), kept._bytes) == (0, 0)
    client = node.client()
    await client.created(b"a", start_revision=2)
    assert await revisions(client, 2) == [2, 3]


def test_recent_events_do_not_inherit_the_age_of_revisions_that_were_lost() -> None:
    kept = recent_events.RecentEvents(Revision(50))
    for _ in range(10):
        kept.drop_old()
    kept.reset(Revision(1))
    kept.append([Event(EventKind.PUT, Revision(2), 0, b"a", (b"",), None)])
    kept.drop_old()
    assert kept.covers(Revision(2))


def test_recent_events_keep_their_encoded_copies_only_until_the_next_release() -> None:
    kept = recent_events.RecentEvents(Revision(1))
    event = Event(EventKind.PUT, Revision(2), 0, b"a", (b"new",), (b"old",))
    kept.append([event])
    for _ in ("for synced watchers", "for a late one"):
        sent = {with_prev: event.encoded(with_prev) for with_prev in (False, True)}
        kept.drop_old()
        for with_prev, copy in sent.items():
            assert event.encoded(with_prev) == copy
            assert event.encoded(with_prev) is not copy


@pytest.mark.parametrize("value_bytes", [10, 3000])
def test_recent_events_count_their_objects_and_encoded_copies(
    value_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recent_events, "RECENT_BYTES_MAX", 200_000)
    kept = recent_events.RecentEvents(Revision(1))
    gc.collect()  # empties Python's free lists, whose tuples would not be traced
    tracemalloc.start()
    try:
        for revision in map(Revision, range(1000, 2000)):
            pair, prev = ((bytes(30), bytes(value_bytes), b"") for _ in range(2))
            event = Event(EventKind.PUT, revision, 0, bytes(20), pair, prev)
            event.encoded(True)
            kept.append([event])
        held, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert 150_000 < held < 220_000


async def test_watch_that_resumes_after_a_repair_gets_each_event_once(node: Node) -> None:
    client = node.client()
    await client.created(b"a")
    node.put(b"a")
    assert await revisions(client, 1) == [2]
    node.hub.restored(node.store.revision, was_wrong=True)
    for _ in ("the open watch", "the first resumed one"):
        assert (await client.next()).compact_revision == 3
        await client.created(b"a", start_revision=3)
    node.put(b"a")
    assert await revisions(client, 1) == [3]


async def test_reconnected_watch_is_sent_past_the_revisions_of_a_repaired_store(node: Node) -> None:
    node.write(*[[(b"a", b"v")]] * 6)
    node.hub.end_resumed_watches(4)
    client = node.client()
    await client.created(b"a", start_revision=4)
    await client.created(b"a", start_revision=(await client.next()).compact_revision)
    assert await revisions(client, 2) == [6, 7]
