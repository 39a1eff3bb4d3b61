"""One snapshot brings back a member that lacks truncated entries, however slow it is.

It uses the members of `test_store_replacement`: real cores, logs and stores; only the network is a
function call.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from raft.core.progress import Flow
from raft.interface import LogError, MemberId, ProposalDropped
from raft.member import CATCH_UP_BYTES_FACTOR, RetentionOptions
from tests.raft.members import QUICK
from tests.store.apply.world import IDS, One, World, at_once
from tests.support.waiting import async_wait_until

pytestmark = [pytest.mark.long, pytest.mark.ci]

KEPT = 20
OPTIONS = replace(
    QUICK,
    cache_bytes_max=0,
    retention=RetentionOptions(entries_kept=KEPT, slice_entries_max=50),
)


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    made = World(tmp_path, OPTIONS)
    for number in IDS:
        await made.start(number)
    yield made
    for member in list(made.members.values()):
        await member.stop()


async def leave_behind(world: World) -> One:
    """Stop a follower until the log of each other member begins after all its entries."""
    one = await world.follower()
    await world.put(range(10))
    await world.wait_applied(11)
    del world.members[one.number]
    await one.stop()
    number = 10

    async def cut() -> bool:
        nonlocal number
        await world.put(range(number, number + 10))
        number += 10
        await world.wait_applied(number + 1)
        first = min(other.node.status().first_index for other in world.members.values())
        return first > one.node.status().last_index + 1

    while not await cut():
        assert number < 5_000
    world.next = number
    return one


async def write(world: World, leader: One, entries: int) -> None:
    """Write through a leader while another member lags."""
    for _ in range(entries // KEPT):
        await world.put(range(world.next, world.next + KEPT))
        world.next += KEPT
        await async_wait_until(lambda: leader.store.revision == world.next + 1)


async def test_log_keeps_entries_written_during_snapshot_transfer(world: World):
    one = await leave_behind(world)
    leader = await world.leader()

    cut = asyncio.Event()

    async def lose_the_answer() -> None:
        await write(world, leader, 10 * KEPT)
        world.net.cut.add(one.number)
        cut.set()

    world.on_sending = lose_the_answer
    one = await world.start(one.number)
    await cut.wait()
    await async_wait_until(lambda: one.log_file.generation == 2)
    await write(world, leader, 10 * KEPT)
    world.net.cut.clear()
    await world.wait_applied(world.next + 1)
    assert world.equal()
    assert world.sent == 1


async def test_log_is_truncated_again_after_lagging_member_catches_up(world: World):
    one = await leave_behind(world)
    await world.start(one.number)
    await world.wait_applied(world.next + 1)
    leader = await world.leader()

    async def short() -> bool:
        await world.put(range(world.next, world.next + KEPT))
        world.next += KEPT
        await world.wait_applied(world.next + 1)
        # The log is truncated only up to a checkpoint, and that waits for a pause in the writes.
        await async_wait_until(lambda: leader.store.durable_index() >= leader.store.applied_index)
        status = leader.node.status()
        return status.last_index - status.first_index < 3 * KEPT

    for _ in range(200):
        if await short():
            return
    pytest.fail("the log is kept for a member that needs it no more")


async def test_log_keeps_what_was_written_during_a_long_transfer(tmp_path: Path):
    kept = RetentionOptions(entries_kept=KEPT, bytes_kept=4_000, slice_entries_max=50)
    world = World(tmp_path, replace(OPTIONS, retention=kept))
    for number in IDS:
        await world.start(number)
    try:
        one = await leave_behind(world)
        leader = await world.leader()

        async def write_much() -> None:
            world.on_sending = at_once
            await write(world, leader, 20 * KEPT)
            assert leader.log_file.entries_bytes > CATCH_UP_BYTES_FACTOR * kept.bytes_kept
            world.net.cut.add(one.number)

        world.on_sending = write_much
        one = await world.start(one.number)
        await async_wait_until(lambda: one.log_file.generation == 2, 20)
        written = leader.store.applied_index
        await async_wait_until(lambda: leader.machine.durable_index() >= written)
        await write(world, leader, 4 * KEPT)
        world.net.cut.clear()
        await world.wait_applied(world.next + 1)
        assert world.sent == 1
    finally:
        for member in list(world.members.values()):
            await member.stop()


async def test_refused_snapshot_is_not_made_again_at_once(world: World):
    one = await leave_behind(world)

    async def refuse() -> None:
        raise LogError("no room for the snapshot")

    world.on_sending = refuse
    await world.start(one.number)
    await async_wait_until(lambda: world.sent)
    await asyncio.sleep(25 * QUICK.heartbeat_ticks * QUICK.tick_seconds)
    assert world.sent == 1


async def hand_over(giver: One, taker: One) -> None:
    while not taker.node.status().leads:
        with suppress(ProposalDropped, TimeoutError):
            await giver.node.transfer_leadership(MemberId(taker.number))
        await asyncio.sleep(QUICK.tick_seconds)


async def test_order_of_an_ended_term_causes_no_further_snapshot(
    world: World, monkeypatch: pytest.MonkeyPatch
):
    one = await leave_behind(world)
    leader = await world.leader()
    other = next(each for each in world.members.values() if each is not leader)
    monkeypatch.setattr(other.snapshots, "send", lambda _: None)
    pause = 10 * QUICK.heartbeat_ticks * QUICK.tick_seconds

    async def needs_snapshot() -> bool:
        followers = (await leader.node.core_status()).followers
        return followers[MemberId(one.number)].flow is Flow.SNAPSHOT

    async def lead_again() -> None:
        world.on_sending = partial(asyncio.sleep, pause)
        await hand_over(leader, other)
        await hand_over(other, leader)
        await async_wait_until(needs_snapshot, 60)

    world.on_sending = lead_again
    one = await world.start(one.number)
    await world.wait_applied(world.next + 1)
    await asyncio.sleep(2 * pause)
    assert world.sent == 2
    await async_wait_until(lambda: len(list(one.data_dir.path.glob("kv-?.db"))) == 1)
