"""A transport stops quietly, whatever arrives at that moment."""

import asyncio
import socket
from urllib.parse import urlsplit

import pytest

from tests.raft.transport.members import host


@pytest.mark.parametrize("iterations", range(4))
async def test_connection_that_arrives_during_the_stop_is_no_error(tmp_path, iterations):
    errors = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    one = await host(1, tmp_path)
    stop_calls = one.transport._caller.stop

    async def stop_calls_slowly():
        await asyncio.sleep(0.01)
        await stop_calls()

    one.transport._caller.stop = stop_calls_slowly
    await asyncio.sleep(0)
    with socket.create_connection(("127.0.0.1", urlsplit(one.url).port)):
        for _ in range(iterations):
            await asyncio.sleep(0)
        await one.stop()
    assert not errors
