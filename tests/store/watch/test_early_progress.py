"""Early progress: the notification that follows a linearizable read of a watched prefix."""

import asyncio
import tracemalloc
from typing import cast

import pytest

from kvshim.auth.registry import AuthRegistry
from kvshim.auth.state import NOBODY, AuthState
from kvshim.auth.watch_permit import WatchPermit
from kvshim.base.rpc import Call
from kvshim.base.types import KeyRange, Revision
from kvshim.store.watch.budget import EARLY_PROGRESS_BYTES, WATCHER_BYTES
from kvshim.store.watch.early_progress import WATCHERS_PER_READ_MAX, EarlyProgress
from kvshim.store.watch.watcher import Watcher, WatchSpec
from tests.store.watch.conftest import Node
from tests.store.watch.progress import PODS, notified, open_stream, progress, read, watching
from tests.support.grpc_client import prefix_end


@pytest.mark.parametrize(
    ("key", "prefix", "expected"),
    [
        (b"/pods", b"/pods", [0]),
        (b"/pods", b"/pods/", [0]),
        (b"/pods/", b"/pods/", [0]),
        (b"/pods/", b"/pods//", [0]),
        (b"p\xff", b"p\xff", [0]),
        (b"\xff", b"\xff", [0]),
        (b"/pods/", b"/pods", []),
        (b"/pods", b"/pods//", []),
        (b"/pods/a", b"/pods/", []),
        (b"/pod", b"/pods/", []),
    ],
)
async def test_read_notifies_watchers_of_its_key_with_or_without_a_slash(
    node: Node, key: bytes, prefix: bytes, expected: list[int]
) -> None:
    keys = KeyRange.of(prefix, prefix_end(prefix))
    stream = open_stream(node, WatchSpec(keys, progress_notify=True))
    read(node, key)
    assert notified(stream) == expected


async def test_only_prefix_watchers_that_asked_for_progress_are_notified(node: Node) -> None:
    stream = open_stream(
        node,
        WatchSpec(PODS),
        WatchSpec(KeyRange.of(b"/pods", b""), progress_notify=True),
        WatchSpec(KeyRange(b"/pods/", b"/pods/z"), progress_notify=True),
        WatchSpec(KeyRange(b"/pods/", None), progress_notify=True),
        WatchSpec(PODS, progress_notify=True),
    )
    read(node)
    assert notified(stream) == [4]


async def test_early_progress_waits_behind_queued_events(node: Node) -> None:
    client = await watching(node)
    client.call.window.clear()
    node.put(b"/pods/a")
    await asyncio.sleep(0)  # the sender holds the first one
    node.put(b"/pods/b")
    node.put(b"/nodes/a")
    read(node)
    client.call.window.set()
    assert [(await client.next()).events[0].kv.mod_revision for _ in range(2)] == [2, 3]
    assert await progress(client) == 4


async def test_read_ahead_of_the_hub_waits_for_the_publish_that_reaches_it(node: Node) -> None:
    client = await watching(node)
    first = node.store.commit([(b"/nodes/a", b"")])
    second = node.store.commit([(b"/pods/a", b"")])
    read(node)
    third = node.store.commit([(b"/nodes/b", b"")])
    read(node)
    node.hub.publish(Revision(2), first)
    await client.silent()
    node.hub.publish(Revision(3), second)
    assert (await client.next()).events[0].kv.mod_revision == 3
    assert await progress(client) == 3
    node.hub.publish(Revision(4), third)
    assert await progress(client) == 4
    node.put(b"/nodes/c")
    await client.silent()


async def test_deferred_progress_skips_a_watcher_that_was_cancelled_meanwhile(node: Node) -> None:
    stream = open_stream(node, *[WatchSpec(PODS, progress_notify=True)] * 2)
    events = node.store.commit([(b"/nodes/a", b"")])
    read(node)
    stream.cancel(0)
    node.hub.publish(node.store.revision, events)
    assert notified(stream) == [1]


async def test_deferred_progress_skips_a_watcher_that_its_batch_sends_to_history(
    node: Node,
) -> None:
    client = await watching(node)
    node.store.commit([(b"/pods/a", b"")])
    read(node)
    node.hub.publish(node.store.revision, [], in_history=[PODS])
    assert (await client.next()).events


async def test_snapshot_drops_deferred_progress(node: Node) -> None:
    stream = open_stream(node, WatchSpec(PODS, progress_notify=True))
    events = node.store.commit([(b"/nodes/a", b"")])
    read(node)
    node.hub.restored(Revision(1))
    node.hub.publish(node.store.revision, events)
    assert notified(stream) == []


async def test_watcher_that_catches_up_gets_no_early_progress(node: Node) -> None:
    node.put(b"/pods/a")
    node.forget_recent()
    node.store.gate.clear()
    client = await watching(node, start_revision=1)
    read(node)
    node.store.gate.set()
    assert (await client.next()).events
    read(node)
    assert await progress(client) == 2


async def test_watcher_gets_no_early_progress_before_its_start(node: Node) -> None:
    client = await watching(node, start_revision=2)
    read(node)
    await client.silent()
    node.put(b"/nodes/a")
    read(node)
    assert await progress(client) == 2


async def test_watcher_ahead_of_the_hub_gets_no_older_revision(node: Node) -> None:
    node.put(b"/pods/a")
    node.forget_recent()
    node.store.commit([(b"/pods/b", b"")])
    client = await watching(node, start_revision=1)
    assert (await client.next()).events[-1].kv.mod_revision == 3
    node.hub.notify_after_read(b"/pods", Revision(2), cast("Call", client.call))
    await client.silent()


async def test_watcher_gets_one_early_notification_for_a_revision(node: Node) -> None:
    client = await watching(node)
    for revision in (1, 2):
        read(node)
        assert await progress(client) == revision
        read(node)
        await client.silent()
        node.put(b"/nodes/a")


async def test_early_progress_leaves_requested_and_periodic_progress_unchanged(node: Node) -> None:
    client = await watching(node)
    (stream,) = node.hub._streams
    read(node)
    assert await progress(client) == 1
    client.progress()
    assert (await client.next()).watch_id == -1
    stream._timer.cancel()
    stream._tick()
    assert await progress(client) == 1, "the periodic one is still due"

    node.put(b"/pods/a")
    assert (await client.next()).events
    read(node)
    assert await progress(client) == 2, "an event delays only the periodic one"
    stream._timer.cancel()
    stream._tick()
    await client.silent()


async def test_read_notifies_few_watchers_and_those_of_its_connection_first(node: Node) -> None:
    spec = WatchSpec(PODS, progress_notify=True)
    others = [open_stream(node, *[spec] * 10, peer=f"other {number}") for number in range(3)]
    own = open_stream(node, spec, spec, peer="own")
    read(node, peer="own")
    counts = [len(notified(stream)) for stream in (own, *others)]
    assert counts == [2, 10, 4, 0]
    assert sum(counts) == WATCHERS_PER_READ_MAX


async def test_watcher_whose_permit_has_lapsed_is_skipped(node: Node) -> None:
    lapsing, lasting = AuthRegistry(AuthState()), AuthRegistry(AuthState())
    permits = [WatchPermit(registry, NOBODY, PODS) for registry in (lapsing, lasting)]
    stream = open_stream(node, *(WatchSpec(PODS, progress_notify=True, permit=p) for p in permits))
    lapsing.replace(AuthState(enabled=True))
    lasting.replace(AuthState())
    read(node)
    assert notified(stream) == [1]


async def test_ended_watchers_leave_nothing_for_a_read_to_look_at(node: Node) -> None:
    spec = WatchSpec(PODS, progress_notify=True)
    cancelled, closed, compacted = (open_stream(node, spec, peer=peer) for peer in "abc")
    assert node.hub._early_progress.concerns(b"/pods")
    cancelled.cancel(0)
    closed.close()
    node.hub.end_watches()
    assert not node.hub._early_progress.concerns(b"/pods")
    node.hub.notify_after_read(b"/pods", Revision(1), cast("Call", None))  # asks for no peer
    assert notified(cancelled) == notified(compacted) == []


async def test_memory_of_early_progress_counts_in_the_budget(node: Node) -> None:
    stream = open_stream(node, WatchSpec(PODS, progress_notify=True))
    assert node.hub.budget.watcher_bytes == WATCHER_BYTES + EARLY_PROGRESS_BYTES + 3 * 6
    specs = [
        WatchSpec(KeyRange(b"%04d/" % n, b"%04d0" % n), progress_notify=True) for n in range(1000)
    ]
    watchers = [Watcher(0, spec, Revision(1)) for spec in specs]
    early = EarlyProgress()
    tracemalloc.start()
    try:
        before, _ = tracemalloc.get_traced_memory()
        for watcher in watchers:
            early.add(watcher, stream)
        after, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
        stream.close()
    assert after - before < len(watchers) * (EARLY_PROGRESS_BYTES + 5)
