"""A dead or paused writer is replaced within seconds, and can append nothing afterwards."""

import asyncio
import signal
import sys
import time
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from tests.pglog.conftest import Start
from tests.support.waiting import async_wait_until

Spawn = Callable[[str], Awaitable[Process]]


@pytest.fixture
async def spawn(tmp_path: Path) -> AsyncIterator[Spawn]:
    """Starts front ends as processes."""
    processes: list[Process] = []

    async def spawn_one(url: str) -> Process:
        command = [sys.executable, "-m", "tests.pglog.front_end", url, str(tmp_path)]
        process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE)
        processes.append(process)
        assert (await _line(process)).startswith("id ")
        return process

    yield spawn_one
    for process in processes:
        if process.returncode is None:
            process.kill()
            await process.wait()


async def _line(process: Process) -> str:
    assert process.stdout is not None
    return (await asyncio.wait_for(process.stdout.readline(), 30)).decode().strip()


async def _put(process: Process, command: str) -> None:
    assert process.stdin is not None
    process.stdin.write(f"{command}\n".encode())
    assert await _line(process) == f"put {command}"


@pytest.mark.alone
async def test_killed_writer_is_replaced(spawn: Spawn, start: Start, url: str):
    writer = await spawn(url)
    await _put(writer, "a")
    one, two = await start(url), await start(url)
    await one.put("b")
    writer.kill()
    began = time.monotonic()
    await asyncio.gather(one.put("c"), two.put("d"))
    assert time.monotonic() - began < 5
    assert sorted(await two.read()) == ["a", "b", "c", "d"]
    assert one.lost == two.lost == []


@pytest.mark.alone
async def test_paused_writer_finds_a_new_epoch(spawn: Spawn, start: Start, url: str):
    writer = await spawn(url)
    await _put(writer, "a")
    one = await start(url)
    assert await one.read() == ["a"]
    writer.send_signal(signal.SIGSTOP)
    began = time.monotonic()
    assert writer.stdin is not None
    writer.stdin.write(b"asked while it slept\n")
    assert await one.read(1) == ["a"], "reads do without it"
    await one.put("b")
    assert time.monotonic() - began < 5
    writer.send_signal(signal.SIGCONT)
    assert await _line(writer) == "put asked while it slept"
    await _put(writer, "c")
    assert await one.read() == ["a", "b", "asked while it slept", "c"]
    assert one.leads


@pytest.mark.alone
async def test_single_front_end_restarts_after_a_kill(spawn: Spawn, start: Start, url: str):
    writer = await spawn(url)
    await _put(writer, "a")
    writer.kill()
    began = time.monotonic()
    one = await start(url)
    await one.put("b")
    assert time.monotonic() - began < 5
    assert await one.read() == ["a", "b"]
    await async_wait_until(lambda: len(one.log.front_ends) == 1)
