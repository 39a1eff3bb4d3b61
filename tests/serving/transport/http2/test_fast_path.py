"""The fast path: unary calls that are answered in the turn of the loop that reads the request."""

import asyncio
from collections.abc import Awaitable
from contextlib import AbstractAsyncContextManager
from typing import Any

import grpc
import pytest
from grpc.aio import AioRpcError

from kvshim.base.errors import EmptyKey
from tests.serving.transport.http2 import peer as p
from tests.serving.transport.http2.connections import GREETING, UNARY, ask, channel_to, connected
from tests.serving.transport.http2.unary import Served, handled, served
from tests.serving.transport.serving import RANGE

SLOW, QUICK = b"\x0a\x00", b"\x0a\x02\x08\x07"


class KeyHandler:
    """Answers the key "now" at once, and others in a task."""

    def __init__(self) -> None:
        self.waited = 0

    def serve(self, request: Any, _call: Any) -> bytes | Awaitable[bytes]:
        match request.key:
            case b"now":
                return QUICK
            case b"empty":
                raise EmptyKey
            case b"bug":
                raise ValueError("secret")
            case _:
                return self._wait()

    async def _wait(self) -> bytes:
        self.waited += 1
        await asyncio.sleep(0)
        return SLOW


def serving(handler: KeyHandler) -> AbstractAsyncContextManager[Served]:
    return served(handler.serve)


async def test_fast_path_answers_at_once_and_slow_calls_wait():
    handler = KeyHandler()
    async with serving(handler) as (port, *_), channel_to(port) as channel:
        call = channel.unary_unary(UNARY, RANGE.SerializeToString)
        keys = (b"now", b"later", b"now", b"later")
        assert [await call(RANGE(key=key)) for key in keys] == [QUICK, SLOW, QUICK, SLOW]
        assert handler.waited == 2


@pytest.mark.parametrize(
    ("key", "code", "text"),
    [
        (b"empty", grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: key is not provided"),
        (b"bug", grpc.StatusCode.INTERNAL, "etcdserver: internal error"),
    ],
)
async def test_fast_path_errors_are_a_status_and_a_bug_is_logged(key, code, text):
    async with serving(KeyHandler()) as (port, _, _, log), channel_to(port) as channel:
        with pytest.raises(AioRpcError) as caught:
            await channel.unary_unary(UNARY, RANGE.SerializeToString)(RANGE(key=key))
        assert (caught.value.code(), caught.value.details()) == (code, text)
        assert ("secret" in str(log.lines)) == (key == b"bug")


async def test_fast_path_answers_once_before_the_client_half_closes():
    async with serving(KeyHandler()) as (port, _, metrics, _), connected(port) as (reader, writer):
        writer.write(GREETING + ask(b"now", flags=0) + p.raw_frame(p.DATA, p.END_STREAM, 1))
        writer.write(ask(b"now", stream_id=3))
        async with asyncio.timeout(5):
            output = await reader.readuntil(b"grpc-status")
            output += await reader.readuntil(b"grpc-status") if output.count(QUICK) < 2 else b""
        assert output.count(QUICK) == 2
        assert handled(metrics) == {"OK": 2}
