"""Early progress: the notifications that follow a client's progress request."""

import asyncio
from itertools import pairwise

import pytest

from kvshim.auth.registry import AuthRegistry
from kvshim.auth.state import NOBODY, AuthState
from kvshim.auth.watch_permit import WatchPermit
from kvshim.base.types import KeyRange, Revision
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.watch.progress_after_request import SUBSCRIPTION_SECONDS
from kvshim.store.watch.watcher import WatchSpec
from tests.store.watch.conftest import Client, Node
from tests.store.watch.progress import PODS, notified, open_stream, progress, read, watching

API_SERVER_PAUSE_SECONDS = 0.1
SPEC = WatchSpec(PODS, progress_notify=True)
NOTIFICATIONS_APART_SECONDS = 0.005
REQUESTS_IN_A_ROW = 5
WATCHERS_MAX = 16

virtual_time = pytest.mark.virtual_time


async def request(client: Client) -> int:
    """Request progress, and return the revision of the answer."""
    client.progress()
    answer = await client.next()
    assert (answer.watch_id, list(answer.events)) == (-1, [])
    return answer.header.revision


async def subscribed(node: Node, **options: object) -> Client:
    client = await watching(node, **options)
    assert await request(client) == node.hub.revision
    return client


def now() -> float:
    return asyncio.get_running_loop().time()


@virtual_time
async def test_each_revision_is_told_at_once_while_an_api_server_cannot_ask_again(
    node: Node,
) -> None:
    client = await subscribed(node)
    for revision in range(2, 12):
        await asyncio.sleep(API_SERVER_PAUSE_SECONDS / 10)
        node.put(b"/nodes/a")
        written_at = now()
        assert await progress(client) == revision
        assert now() == written_at


@virtual_time
async def test_notifications_end_unless_the_client_asks_again(node: Node) -> None:
    client = await subscribed(node)
    await asyncio.sleep(0.9 * SUBSCRIPTION_SECONDS)
    await request(client)
    await asyncio.sleep(0.9 * SUBSCRIPTION_SECONDS)
    node.put(b"/nodes/a")
    assert await progress(client) == 2
    await asyncio.sleep(0.2 * SUBSCRIPTION_SECONDS)
    node.put(b"/nodes/a")
    await client.silent()
    assert not node.hub._after_request.subscriptions


@virtual_time
async def test_client_that_did_not_ask_gets_nothing(node: Node) -> None:
    asking, other = await subscribed(node), await watching(node)
    node.put(b"/nodes/a")
    assert await progress(asking) == 2
    await other.silent()


@virtual_time
async def test_only_prefix_watchers_that_asked_for_notifications_get_them(node: Node) -> None:
    stream = open_stream(
        node,
        WatchSpec(PODS),
        WatchSpec(KeyRange.of(b"/pods", b""), progress_notify=True),
        WatchSpec(KeyRange(b"/pods/", b"/pods/z"), progress_notify=True),
        SPEC,
    )
    stream.subscribe_to_progress()
    node.put(b"/nodes/a")
    assert notified(stream) == [3]


@virtual_time
async def test_held_back_notification_is_sent_when_the_pause_ends(node: Node) -> None:
    client = await subscribed(node)
    node.put(b"/nodes/a")
    assert await progress(client) == 2
    first_at = now()
    for _ in range(3):
        await asyncio.sleep(0.001)
        node.put(b"/nodes/a")
    assert await progress(client) == 5
    assert now() - first_at == pytest.approx(NOTIFICATIONS_APART_SECONDS)
    await client.silent()


@virtual_time
async def test_held_back_notification_outlasts_the_subscription(node: Node) -> None:
    client = await subscribed(node)
    await asyncio.sleep(SUBSCRIPTION_SECONDS - 0.001)
    node.put(b"/nodes/a")
    assert await progress(client) == 2
    node.put(b"/nodes/a")
    await asyncio.sleep(0.002)
    node.put(b"/nodes/a")
    await subscribed(node)  # a new subscription looks for ended ones
    assert await progress(client) == 4


@virtual_time
async def test_steady_writes_and_requests_cause_one_notification_in_5_ms(node: Node) -> None:
    client = await subscribed(node)
    times = []
    for _ in range(100):
        client.progress()
        node.put(b"/nodes/a")
        written_at = now()
        await asyncio.sleep(0.001)
        while not client.call.responses.empty():
            if (await client.next()).watch_id == 7:
                times.append(written_at)
    assert 19 <= len(times) <= 21
    assert min(later - earlier for earlier, later in pairwise(times)) > 0.0039  # seen each 1 ms


@virtual_time
async def test_notification_after_a_read_is_not_held_back_or_repeated(node: Node) -> None:
    client = await subscribed(node)
    node.put(b"/nodes/a")
    assert await progress(client) == 2
    node.put(b"/nodes/a")
    read(node)
    read_at = now()
    assert await progress(client) == 3
    assert now() == read_at
    await client.silent()


@virtual_time
async def test_batch_without_a_new_revision_causes_no_notification(node: Node) -> None:
    client = await subscribed(node)
    node.hub.publish(node.hub.revision, [])
    await client.silent()


@virtual_time
async def test_watcher_is_not_told_the_revision_of_its_own_event_again(node: Node) -> None:
    client = await subscribed(node)
    node.put(b"/pods/a")
    assert (await client.next()).events
    await client.silent()
    node.write([(b"/pods/a", b"")], [(b"/nodes/a", b"")])
    assert (await client.next()).events
    assert await progress(client) == 4


@virtual_time
async def test_watcher_is_told_the_revision_of_an_event_that_it_filters_out(node: Node) -> None:
    client = await subscribed(node, filters=[rpc_pb2.WatchCreateRequest.NOPUT])
    node.put(b"/pods/a")
    assert await progress(client) == 2


@virtual_time
async def test_notification_waits_behind_queued_events(node: Node) -> None:
    client = await subscribed(node)
    client.call.window.clear()
    for key in (b"/pods/a", b"/pods/b", b"/nodes/a"):
        node.put(key)
        await asyncio.sleep(0.01)
    client.call.window.set()
    assert [(await client.next()).events[0].kv.mod_revision for _ in range(2)] == [2, 3]
    assert await progress(client) == 4


async def test_watcher_that_its_batch_sends_to_history_gets_its_events_first(node: Node) -> None:
    client = await subscribed(node)
    node.store.commit([(b"/pods/a", b"")], [(b"/nodes/a", b"")])
    node.hub.publish(node.store.revision, [], in_history=[PODS])
    assert (await client.next()).events


@virtual_time
async def test_watcher_gets_no_notification_before_its_start(node: Node) -> None:
    client = await watching(node, start_revision=3)
    client.progress()
    await client.silent()
    node.put(b"/nodes/a")
    await client.silent()
    node.put(b"/nodes/a")
    assert await progress(client) == 3


@virtual_time
async def test_watcher_whose_permit_has_lapsed_is_skipped(node: Node) -> None:
    lapsing, lasting = AuthRegistry(AuthState()), AuthRegistry(AuthState())
    permits = [WatchPermit(registry, NOBODY, PODS) for registry in (lapsing, lasting)]
    stream = open_stream(node, *(WatchSpec(PODS, progress_notify=True, permit=p) for p in permits))
    stream.subscribe_to_progress()
    lapsing.replace(AuthState(enabled=True))
    node.put(b"/nodes/a")
    assert notified(stream) == [1]


@virtual_time
async def test_few_watchers_are_notified_at_a_time(node: Node) -> None:
    first, second, late = (open_stream(node, *[SPEC] * 10) for _ in range(3))
    for stream in (first, second, late):
        stream.subscribe_to_progress()
    node.put(b"/nodes/a")
    assert [len(notified(stream)) for stream in (first, second, late)] == [10, WATCHERS_MAX - 10, 0]


@virtual_time
async def test_ended_subscriptions_make_room_without_a_write(node: Node) -> None:
    earlier, later = open_stream(node, *[SPEC] * WATCHERS_MAX), open_stream(node, SPEC)
    earlier.subscribe_to_progress()
    await asyncio.sleep(1.1 * SUBSCRIPTION_SECONDS)
    later.subscribe_to_progress()
    node.put(b"/nodes/a")
    assert (notified(earlier), notified(later)) == ([], [0])


@virtual_time
async def test_ended_watchers_keep_no_subscription(node: Node) -> None:
    cancelled, closed, compacted = streams = [open_stream(node, SPEC) for _ in range(3)]
    for stream in streams:
        stream.subscribe_to_progress()
    assert len(node.hub._after_request.subscriptions) == 3
    cancelled.cancel(0)
    closed.close()
    node.hub.restored(Revision(1), was_wrong=True)
    compacted.subscribe_to_progress()  # it keeps the watcher until its client cancels that
    assert not node.hub._after_request.subscriptions
    assert notified(cancelled) == notified(compacted) == []


async def ask_after_reads(node: Node, client: Client, *, peer: str, late_seconds: float) -> None:
    """Read and then request progress, as often as shows that the client has one endpoint."""
    for _ in range(REQUESTS_IN_A_ROW):
        await asyncio.sleep(2 * SUBSCRIPTION_SECONDS)
        revision = node.hub.revision + 1
        node.put(b"/nodes/a")
        read(node, peer=peer)
        assert await progress(client) == revision
        await asyncio.sleep(late_seconds)
        await request(client)


@virtual_time
async def test_client_whose_reads_all_come_here_gets_nothing_extra(node: Node) -> None:
    client = await watching(node)
    await ask_after_reads(node, client, peer="test", late_seconds=0.002)
    node.put(b"/nodes/a")
    await client.silent()
    await request(client)  # so one of its reads has gone to another member
    node.put(b"/nodes/a")
    assert await progress(client) == node.hub.revision


@virtual_time
async def test_client_that_has_read_elsewhere_is_not_soon_taken_for_such_a_client_again(
    node: Node,
) -> None:
    """A script that reads without a pause through three endpoints always has a recent read here."""
    client = await watching(node)
    await ask_after_reads(node, client, peer="test", late_seconds=0.002)
    await asyncio.sleep(0.1)
    await request(client)
    for _ in range(15):
        await ask_after_reads(node, client, peer="test", late_seconds=0.002)
    node.put(b"/nodes/a")
    assert await progress(client) == node.hub.revision
    for _ in range(5):
        await ask_after_reads(node, client, peer="test", late_seconds=0.002)
    node.put(b"/nodes/a")
    await client.silent()


@virtual_time
@pytest.mark.parametrize(("peer", "late_seconds"), [("another", 0.002), ("test", 0.06)])
async def test_other_reads_do_not_end_the_notifications(
    node: Node, peer: str, late_seconds: float
) -> None:
    client = await watching(node)
    await ask_after_reads(node, client, peer=peer, late_seconds=late_seconds)
    node.put(b"/nodes/a")
    assert await progress(client) == node.hub.revision
