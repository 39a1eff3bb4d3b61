"""Reads wait for a leader, share read index requests, and are stale only if the operator allows."""

import asyncio
import itertools
import queue
from concurrent.futures import ThreadPoolExecutor
from typing import cast

import pytest

from kvshim.base.errors import (
    LeaderChanged,
    RequestTimedOut,
    RevisionCompacted,
    ServerStopped,
)
from kvshim.cluster.reads import read_index
from kvshim.cluster.reads.reader import Reader
from kvshim.logs import LogEvent, Logger
from kvshim.store.mvcc.sliced_ranges import SlicePlan
from kvshim.store.mvcc.store import Store as RealStore
from tests.support.fake_log import ME, OTHER, Log, Store, settle
from tests.support.waiting import async_wait_until


class Lines:
    def __init__(self) -> None:
        self.events: list[object] = []

    def info(self, event: object, **_: object) -> None:
        self.events.append(event)

    warn = info


class World:
    def __init__(
        self,
        voters: tuple[int, ...] = (1, 2, 3),
        timeout_seconds: float = 5.0,
        stale_reads: bool = False,
    ) -> None:
        self.log, self.store, self.lines = Log(voters), Store(), Lines()
        self.reader = Reader(
            cast("RealStore", self.store),
            self.log,
            ThreadPoolExecutor(1),
            timeout_seconds,
            self.log.leadership,
            stale_reads=stale_reads,
            logger=cast("Logger", self.lines),
        )

    async def reading(self) -> asyncio.Task[None]:
        task = asyncio.create_task(self.reader.linearizable())
        await settle()
        return task


@pytest.mark.virtual_time
async def test_waiting_reads_share_a_read_index_request():
    world = World()
    world.log.lead(OTHER)
    held = world.log.answers_held = asyncio.Event()
    first = await world.reading()
    late = [await world.reading() for _ in range(50)]
    # The later reads may not use an index that was requested before they arrived.
    world.log.commit_index = 6
    world.log.answers_held = asyncio.Event()
    held.set()
    await first
    assert world.log.questions == 2
    assert not any(task.done() for task in late)
    world.log.answers_held.set()
    await settle()
    assert not any(task.done() for task in late)
    world.store.applied_index = 6
    world.reader.advance(6)
    await asyncio.wait_for(asyncio.gather(*late), 2)
    assert world.log.questions == 2


async def test_read_of_a_log_with_futures_needs_no_task():
    world = World()
    world.log.lead(OTHER)
    answer = asyncio.get_running_loop().create_future()
    world.log.read_index = lambda: answer
    read = await world.reading()
    assert asyncio.all_tasks() == {read, asyncio.current_task()}
    answer.set_result(5)
    await read


async def test_read_does_not_use_the_answer_to_a_request_that_was_given_up():
    log = Log()
    log.lead(OTHER)
    old, new = (asyncio.get_running_loop().create_future() for _ in range(2))
    log.read_index = iter((old, new)).__next__
    batcher = read_index.ReadIndexBatcher(log, log.leadership, 5.0)
    batcher.newest().cancel()
    await settle()
    batcher.fail_waiting()
    later = batcher.newest()
    await settle()
    assert old.cancelled()
    new.set_result(6)
    assert await later == 6


async def test_single_member_reads_without_suspending():
    world = World(voters=(ME,))
    world.log.lead(ME)
    read = world.reader.linearizable()
    with pytest.raises(StopIteration):
        read.send(None)


async def test_read_waits_until_the_store_has_applied_the_read_index():
    world = World()
    world.log.lead(OTHER)
    world.log.commit_index = 7
    task = await world.reading()
    assert not task.done()
    world.store.applied_index = 7
    world.reader.advance(7)
    await task


@pytest.mark.virtual_time
async def test_read_waits_for_a_leader():
    world = World()
    task = await world.reading()
    assert not task.done()
    world.log.lead(OTHER)
    await asyncio.wait_for(task, 2)


@pytest.mark.virtual_time
async def test_read_survives_a_change_of_leader():
    world = World()
    world.log.lead(OTHER)
    held = world.log.answers_held = asyncio.Event()
    task = await world.reading()
    world.log.lead(0)
    held.set()
    await settle()
    world.log.lead(3)
    await asyncio.wait_for(task, 2)


@pytest.mark.virtual_time
async def test_lost_read_index_request_is_repeated(monkeypatch):
    monkeypatch.setattr(read_index, "REPEAT_SECONDS", 0.02)
    world = World()
    world.log.lead(OTHER)
    world.log.answers_held = asyncio.Event()  # never comes
    task = await world.reading()
    world.log.answers_held = None
    await asyncio.wait_for(task, 2)


async def test_read_index_is_not_requested_for_ever_without_a_leader(monkeypatch):
    monkeypatch.setattr(read_index, "REPEAT_SECONDS", 0.005)
    world = World(timeout_seconds=0.02)
    with pytest.raises(RequestTimedOut):
        await world.reader.linearizable()
    await async_wait_until(lambda: len(asyncio.all_tasks()) <= 1, 5)


async def test_read_error_tells_a_leader_change_from_a_timeout():
    without = World(timeout_seconds=0.05)
    with pytest.raises(RequestTimedOut):
        await without.reader.linearizable()
    for leader, error in ((0, RequestTimedOut), (OTHER + 1, LeaderChanged)):
        losing = World(timeout_seconds=0.05)
        losing.log.lead(OTHER)
        losing.log.answers_held = asyncio.Event()
        task = await losing.reading()
        losing.log.lead(leader)
        with pytest.raises(error):
            await task
        assert losing.reader.failed_total == 1


@pytest.mark.virtual_time
async def test_stopping_reader_fails_waiting_reads():
    world = World()
    task = await world.reading()
    world.reader.stop()
    with pytest.raises(ServerStopped):
        await asyncio.wait_for(task, 2)


async def test_stale_reads_are_logged_once_and_confirm_nothing():
    world = World(stale_reads=True, timeout_seconds=0.2)
    world.log.lead(OTHER)
    world.log.answers_held = asyncio.Event()
    waiting = await world.reading()
    world.log.lead(0)
    # Reads that waited for the lost leader are answered at once, and so are new ones.
    await asyncio.wait_for(waiting, 0.1)
    for _ in range(3):
        await world.reader.linearizable()
    assert world.lines.events == [LogEvent.STALE_READS]
    # A lease's renewal or a health check needs a confirmed read.
    with pytest.raises(RequestTimedOut):
        await world.reader.confirmed()
    world.log.answers_held = None
    world.log.lead(3)
    assert world.lines.events == [LogEvent.STALE_READS, LogEvent.STALE_READS_ENDED]
    await world.reader.linearizable()
    assert world.log.questions >= 2


class Plan:
    """Two slices, and a third that cannot be read."""

    def __init__(self) -> None:
        self.begun: queue.SimpleQueue[int] = queue.SimpleQueue()
        self.closed = False
        self._numbers = itertools.count(1)

    def opening(self, header: bytes) -> bytes:
        return header

    def next_slice(self) -> bytes:
        number = next(self._numbers)
        self.begun.put(number)
        if number == 3:
            raise RevisionCompacted
        return b"%d" % number

    def close(self) -> None:
        self.closed = True

    async def reading(self) -> int:
        return await asyncio.to_thread(self.begun.get, timeout=10)


async def test_slices_are_read_ahead_up_to_the_limit():
    plan = Plan()
    slices = World().reader.slices(cast("SlicePlan", plan), b"head")
    assert await anext(slices) == b"head"
    assert [await plan.reading(), await plan.reading()] == [1, 2]
    await asyncio.sleep(0.02)
    assert plan.begun.empty()
    assert await anext(slices) == b"1"
    assert await plan.reading() == 3
    assert await anext(slices) == b"2"
    with pytest.raises(RevisionCompacted):
        await anext(slices)
    assert plan.closed


async def test_cancelled_list_closes_its_plan():
    plan = Plan()
    slices = World().reader.slices(cast("SlicePlan", plan), b"head")
    for _ in range(3):
        await anext(slices)
    await slices.aclose()
    assert plan.closed


async def test_read_of_what_the_loop_keeps_waits_until_the_loop_has_heard_of_the_entry():
    world = World()
    world.log.lead(OTHER)
    world.log.commit_index = world.store.applied_index = 6
    reading = asyncio.create_task(world.reader.linearizable(announced=True))
    await world.reader.linearizable()
    await settle()
    assert not reading.done()
    world.reader.advance(6)
    await reading
