"""Host names of members: lookups are shared and block neither the event loop nor the process."""

import asyncio
import socket
import threading
import time
from pathlib import Path
from typing import Any

import pytest

from raft.transport.dialler import Dialler
from raft.transport.options import Purpose, TransportOptions
from raft.transport.resolver import Resolver, connect
from tests.support.messages import pattern, wording
from tests.support.names import Names
from tests.support.waiting import async_wait_until


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as sock:
        yield sock


async def test_lookups_of_the_same_name_are_shared(
    monkeypatch: pytest.MonkeyPatch, listener: socket.socket
) -> None:
    names, resolver = Names(monkeypatch, b="127.0.0.1"), Resolver()
    port = listener.getsockname()[1]
    names.answers.clear()
    tasks = [asyncio.create_task(connect(resolver, "b", port, 5)) for _ in range(5)]
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(connect(resolver, "b", port, 5), 0.05)
    names.answers.set()
    for task in tasks:
        (await task).close()
    assert names.asked == ["b"]
    with pytest.raises(OSError, match="Name or service not known"):
        await connect(resolver, "absent", 2380, 5)
    (await connect(resolver, "b", port, 5)).close()
    await async_wait_until(lambda: names.asked == ["b", "absent", "b"], 30)


async def test_lookup_without_a_thread_fails_and_can_be_repeated(
    monkeypatch: pytest.MonkeyPatch, listener: socket.socket
) -> None:
    Names(monkeypatch, b="127.0.0.1")
    resolver, port = Resolver(), listener.getsockname()[1]

    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    with monkeypatch.context() as full:
        full.setattr(threading.Thread, "start", refuse)
        with pytest.raises(OSError, match="can't start new thread"):
            await connect(resolver, "b", port, 5)
    (await asyncio.wait_for(connect(resolver, "b", port, 5), 5)).close()


async def test_resolving_an_address_needs_no_name_server(
    monkeypatch: pytest.MonkeyPatch, listener: socket.socket
) -> None:
    names = Names(monkeypatch)
    (await connect(Resolver(), *listener.getsockname(), 5)).close()
    assert names.asked == []


def test_the_process_ends_while_a_lookup_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    names = Names(monkeypatch)
    names.answers.clear()

    async def give_up() -> None:
        for host in "bcdefghij":
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(connect(Resolver(), host, 2380, 5), 0.02)

    began = time.monotonic()
    asyncio.run(give_up())
    assert time.monotonic() - began < 10
    names.answers.set()


async def test_connecting_to_a_silent_member_fails_with_a_reason(
    tmp_path: Path, listener: socket.socket
) -> None:
    dialler = Dialler.of_non_member(TransportOptions(tmp_path, handshake_seconds=0.05))
    with pytest.raises(TimeoutError, match=pattern(wording("peer.dial_timeout", seconds="0.05"))):
        await dialler.open(f"http://127.0.0.1:{listener.getsockname()[1]}", 1, Purpose.CALLS)


async def test_a_silent_address_of_a_name_leaves_time_for_the_next_one(
    monkeypatch: pytest.MonkeyPatch, listener: socket.socket
) -> None:
    port, loop = listener.getsockname()[1], asyncio.get_running_loop()
    connect_to = loop.sock_connect

    class TwoAddresses(Resolver):
        async def find(self, host: str, seconds: float) -> tuple[str, ...]:
            return "127.0.0.2", "127.0.0.1"

    async def connect_or_wait(sock: socket.socket, address: Any) -> None:
        if address[0] == "127.0.0.2":
            await asyncio.sleep(60)
        await connect_to(sock, address)

    monkeypatch.setattr(loop, "sock_connect", connect_or_wait)
    (await asyncio.wait_for(connect(TwoAddresses(), "two.test", port, 0.2), 5)).close()
