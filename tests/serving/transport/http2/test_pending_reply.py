"""Unary calls with a `PendingReply`, which are answered in a later turn, without a task."""

import asyncio
from contextlib import AbstractAsyncContextManager
from typing import Any

import grpc
import pytest
from grpc.aio import AioRpcError

from kvshim.base.errors import EmptyKey
from kvshim.base.rpc import PendingReply
from kvshim.pb.etcd import rpc_pb2
from tests.serving.transport.http2 import peer as p
from tests.serving.transport.http2.connections import GREETING, UNARY, ask, channel_to, connected
from tests.serving.transport.http2.unary import Served, handled, served
from tests.serving.transport.serving import RANGE

ANSWER = rpc_pb2.RangeResponse(count=7)


class Dropped(PendingReply):
    """Calls a function when the answer is no longer wanted."""

    def __init__(self, on_cancel):
        super().__init__()
        self.on_cancel = on_cancel


class Begun:
    """Begins every call and keeps the pending replies."""

    def __init__(self) -> None:
        self.waiting: list[PendingReply] = []
        self.dropped = 0
        self.came = asyncio.Event()
        self.gone = asyncio.Event()

    def begin(self, _request: Any, _call: Any) -> PendingReply:
        later = Dropped(self._drop)
        self.waiting.append(later)
        self.came.set()
        return later

    def _drop(self) -> None:
        self.dropped += 1
        self.gone.set()

    async def next(self) -> PendingReply:
        await asyncio.wait_for(self.came.wait(), 5)
        self.came.clear()
        return self.waiting.pop()


def serving(begun: Begun) -> AbstractAsyncContextManager[Served]:
    return served(begun.begin)


async def test_a_pending_reply_is_sent_when_resolved():
    begun = Begun()
    async with serving(begun) as (port, _, metrics, _), channel_to(port) as channel:
        call = channel.unary_unary(UNARY, RANGE.SerializeToString)(RANGE(key=b"a"))
        (await begun.next()).resolve(ANSWER)
        assert await call == ANSWER.SerializeToString()
        assert handled(metrics) == {"OK": 1}


async def test_a_pending_reply_may_be_resolved_already():
    begun = Begun()
    begin = begun.begin

    def settled(request: Any, call: Any) -> PendingReply:
        later = begin(request, call)
        later.resolve(ANSWER)
        return later

    begun.begin = settled
    async with serving(begun) as (port, *_), channel_to(port) as channel:
        reply = await channel.unary_unary(UNARY, RANGE.SerializeToString)(RANGE(key=b"a"))
        assert reply == ANSWER.SerializeToString()


@pytest.mark.parametrize(
    ("answer", "code", "text", "logged"),
    [
        (EmptyKey(), "InvalidArgument", "etcdserver: key is not provided", ""),
        (object(), "Internal", "etcdserver: internal error", "AttributeError"),
    ],
    ids=["a refusal", "a bug"],
)
async def test_pending_reply_errors_are_a_status_and_a_bug_is_logged(answer, code, text, logged):
    begun = Begun()
    async with serving(begun) as (port, _, metrics, log), channel_to(port) as channel:
        call = channel.unary_unary(UNARY, RANGE.SerializeToString)(RANGE(key=b"a"))
        (await begun.next()).resolve(answer)
        with pytest.raises(AioRpcError) as caught:
            await call
        assert caught.value.details() == text
        assert handled(metrics) == {code: 1}
        assert logged in str(log.lines)
        assert bool(log.lines) == bool(logged)


async def test_a_pending_reply_is_cancelled_when_the_client_leaves():
    begun = Begun()
    async with serving(begun) as (port, _, metrics, _), channel_to(port) as channel:
        call = channel.unary_unary(UNARY, RANGE.SerializeToString)(RANGE(key=b"a"))
        later = await begun.next()
        call.cancel()
        await asyncio.wait_for(begun.gone.wait(), 5)
        later.resolve(ANSWER)
        assert handled(metrics) == {"Canceled": 1}


async def test_a_deadline_cancels_a_pending_reply():
    begun = Begun()
    async with serving(begun) as (port, _, metrics, _), connected(port) as (reader, writer):
        writer.write(GREETING + ask(b"a", grpc_timeout="50m"))
        async with asyncio.timeout(5):
            await reader.readuntil(b"grpc-status")
        assert begun.dropped == 1
        assert handled(metrics) == {"DeadlineExceeded": 1}


async def test_further_messages_do_not_change_a_pending_reply():
    begun = Begun()
    async with serving(begun) as (port, _, metrics, _), connected(port) as (reader, writer):
        writer.write(GREETING + ask(b"a", flags=0))
        later = await begun.next()
        writer.write(p.raw_frame(p.DATA, p.END_STREAM, 1))
        await writer.drain()
        await asyncio.sleep(0.05)
        assert begun.dropped == 0
        later.resolve(ANSWER)
        async with asyncio.timeout(5):
            await reader.readuntil(b"grpc-status")
        assert handled(metrics) == {"OK": 1}


async def test_a_stopping_server_waits_for_pending_replies():
    begun = Begun()
    async with serving(begun) as (port, server, _, _), channel_to(port) as channel:
        call = channel.unary_unary(UNARY, RANGE.SerializeToString)(RANGE(key=b"a"))
        later = await begun.next()
        stopping = asyncio.create_task(server.stop(5))
        await asyncio.sleep(0.05)
        assert not stopping.done()
        later.resolve(ANSWER)
        assert await call == ANSWER.SerializeToString()
        await asyncio.wait_for(stopping, 4)


async def test_a_stopping_server_ends_pending_replies_after_the_grace_period():
    begun = Begun()
    async with serving(begun) as (port, server, _, _), channel_to(port) as channel:
        call = channel.unary_unary(UNARY, RANGE.SerializeToString)(RANGE(key=b"a"))
        await begun.next()
        await server.stop(0.05)
        with pytest.raises(AioRpcError) as caught:
            await call
        assert caught.value.code() is grpc.StatusCode.UNAVAILABLE
        assert caught.value.details() == "etcdserver: server stopped"
        assert begun.dropped == 1
