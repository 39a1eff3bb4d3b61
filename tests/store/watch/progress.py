"""Watchers of pods, for the tests of early progress."""

from types import SimpleNamespace
from typing import cast

from kvshim.base.rpc import Call
from kvshim.base.types import KeyRange
from kvshim.store.watch.outbox import ControlResponse
from kvshim.store.watch.stream import WatchStream
from kvshim.store.watch.watcher import WatchSpec
from tests.store.watch.conftest import Client, Node

PODS = KeyRange(b"/pods/", b"/pods0")


def read(node: Node, key: bytes = b"/pods", peer: str = "test") -> None:
    """Do what KV does after a linearizable read at the store's revision."""
    node.hub.notify_after_read(key, node.store.revision, cast("Call", SimpleNamespace(peer=peer)))


async def watching(node: Node, **options: object) -> Client:
    client = node.client()
    await client.created(*PODS, watch_id=7, progress_notify=True, **options)  # type: ignore[misc]
    return client


async def progress(client: Client) -> int:
    """The revision of the next response, which must be the watcher's progress."""
    response = await client.next()
    assert (response.watch_id, response.created, response.canceled) == (7, False, False)
    assert not response.events
    return response.header.revision


def open_stream(node: Node, *specs: WatchSpec, peer: str = "test") -> WatchStream:
    """A stream without a sender, whose responses stay in its outbox."""
    stream = node.hub.open_stream(peer)
    for spec in specs:
        stream.create(spec)
    return stream


def notified(stream: WatchStream) -> list[int]:
    """Close the stream, and return the ids of its queued progress responses."""
    items = list(iter(stream.outbox.next, None))
    stream.close()
    return [i.watch_id for i in items if isinstance(i, ControlResponse) and i.is_progress]
