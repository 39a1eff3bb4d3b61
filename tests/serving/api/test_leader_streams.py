"""Streams that require a leader end without one, whatever they wait for; the others continue."""

import asyncio
from collections.abc import Mapping
from typing import cast

import pytest

from kvshim.base.errors import ClusterHasNoLeader
from kvshim.base.rpc import Call
from kvshim.serving.api.leader_streams import LeaderStreams


class Asking:
    peer = "test"

    def __init__(self, metadata: Mapping[str, str]) -> None:
        self.metadata = metadata

    def deadline_seconds(self) -> None:
        return None


async def serve(streams: LeaderStreams, over: asyncio.Event, metadata: Mapping[str, str]) -> str:
    async with streams.of(cast("Call", Asking(metadata))):
        await over.wait()
        return "ended by itself"


async def test_lost_leader_ends_only_streams_that_require_one() -> None:
    streams, over = LeaderStreams(), asyncio.Event()
    strict = asyncio.create_task(serve(streams, over, {"hasleader": "true"}))
    patient = asyncio.create_task(serve(streams, over, {}))
    await asyncio.sleep(0)
    streams.leader_lost()
    streams.leader_lost()
    with pytest.raises(ClusterHasNoLeader):
        await strict
    later = asyncio.create_task(serve(streams, over, {"hasleader": "true"}))
    await asyncio.sleep(0)
    over.set()
    assert [await patient, await later] == ["ended by itself"] * 2
    streams.leader_lost()  # no stream is left


async def test_stream_timeout_and_cancellation_are_not_a_lost_leader() -> None:
    streams = LeaderStreams()
    strict = cast("Call", Asking({"hasleader": "true"}))
    with pytest.raises(TimeoutError):
        async with streams.of(strict), asyncio.timeout(0):
            await asyncio.sleep(5)
    leaving = asyncio.create_task(serve(streams, asyncio.Event(), {"hasleader": "true"}))
    await asyncio.sleep(0)
    leaving.cancel()
    with pytest.raises(asyncio.CancelledError):
        await leaving
