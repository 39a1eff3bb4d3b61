"""A member's store is replaced while its log continues: three real members, one with a bad store.

Cores, logs and stores on disk are real; only the network is a function call on the loop.
"""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raft.interface import LogError, MemberId
from tests.store.apply.support import set_hooks
from tests.store.apply.world import IDS, One, World
from tests.support.messages import pattern, says, wording
from tests.support.waiting import async_wait_until


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    made = World(tmp_path)
    for number in IDS:
        await made.start(number)
    yield made
    for member in list(made.members.values()):
        await member.stop()


def damage(member: One) -> None:
    """Change the file as a bad disk would."""
    with member.store.backend.upkeep() as session:
        session.run("UPDATE history SET value = x'00' WHERE id = 5 << 24")
        assert session.changes() == 1


async def adopt(world: World, one: One) -> None:
    least = await asyncio.to_thread(one.machine.hold)
    adopting = asyncio.create_task(one.node.adopt_store(least))
    (await world.leader()).node.offer_store(MemberId(one.number), least)
    async with asyncio.timeout(20):
        await adopting
    await asyncio.to_thread(one.machine.wait_installed)


async def test_store_is_replaced_under_complete_log(world: World) -> None:
    await world.put(range(100))
    await world.wait_applied(101)
    one = await world.follower()
    damage(one)
    assert not world.equal()
    last = one.node.status().last_index
    await adopt(world, one)
    assert world.equal()
    assert one.node.status().last_index == last, "the log was cut"
    await world.put(range(100, 150))
    await world.wait_applied(151)
    assert world.equal()


async def test_member_that_shares_its_store_is_not_taken_for_a_leader(
    world: World, tmp_path: Path
) -> None:
    await world.put(range(10))
    await world.wait_applied(11)
    one = await world.follower()
    sharer = next(each for each in world.members.values() if each is not one)
    adopting = asyncio.create_task(one.node.adopt_store(await asyncio.to_thread(one.machine.hold)))
    one.node.expect_shared_store(sharer.number)
    await async_wait_until(lambda: sharer.store.applied_index >= one.store.applied_index)
    snapshot = await asyncio.to_thread(sharer.machine.copy, tmp_path / "copy.db")
    undecided_term = one.node.status().term + 1000
    await sharer.send_snapshot(MemberId(one.number), undecided_term, snapshot, tmp_path / "copy.db")
    await asyncio.wait_for(adopting, 20)
    assert (await one.node.core_status()).term < undecided_term


async def test_entries_during_store_replacement_are_applied_once(world: World) -> None:
    """Given a store of a later entry than the one held at, only later entries are applied."""
    await world.put(range(50))
    await world.wait_applied(51)
    one = await world.follower()
    damage(one)
    least = await asyncio.to_thread(one.machine.hold)
    await world.put(range(50, 300))
    leader = await world.leader()
    await async_wait_until(lambda: leader.store.revision == 301)
    assert one.store.revision == 51, "a held store was written to"
    adopting = asyncio.create_task(one.node.adopt_store(least))
    leader.node.offer_store(MemberId(one.number), least)
    await world.put(range(300, 400))
    async with asyncio.timeout(20):
        await adopting
    await world.wait_applied(401)
    assert world.equal()
    assert one.machine.pending_bytes() == 0


async def test_late_replacement_store_is_refused(world: World) -> None:
    """After a cancelled replacement applying continues; a store that arrives then must not revert
    it.
    """
    await world.put(range(50))
    await world.wait_applied(51)
    one = await world.follower()
    least = await asyncio.to_thread(one.machine.hold)
    adopting = asyncio.create_task(one.node.adopt_store(least))
    await asyncio.sleep(0)
    adopting.cancel()
    await asyncio.gather(adopting, return_exceptions=True)
    one.machine.release()
    before = one.log_file.generation
    (await world.leader()).node.offer_store(MemberId(one.number), least)
    await async_wait_until(lambda: world.sent == 1)
    await world.put(range(50, 100))
    await world.wait_applied(101)
    assert one.log_file.generation == before
    assert world.equal()


async def test_damaged_replacement_store_is_refused(world: World) -> None:
    await world.put(range(100))
    await world.wait_applied(101)
    one = await world.follower()
    damage(await world.leader())
    with pytest.raises(
        LogError, match=pattern(wording("store.copy_damaged", reason=wording("store.row_checksum")))
    ):
        await adopt(world, one)
    one.machine.release()
    await world.put(range(100, 120))
    await world.wait_applied(121)


async def test_member_killed_before_opening_new_store_starts_on_it(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.put(range(100))
    await world.wait_applied(101)
    one = await world.follower()
    damage(one)
    # Given a process that ends exactly when the log names the new store
    monkeypatch.setattr(one.machine, "install", lambda *_: None)
    least = await asyncio.to_thread(one.machine.hold)
    adopting = asyncio.create_task(one.node.adopt_store(least))
    (await world.leader()).node.offer_store(MemberId(one.number), least)
    async with asyncio.timeout(20):
        await adopting
    await one.stop()
    await world.put(range(100, 130))
    # When it starts again, then it uses the new store, and follows
    again = await world.start(one.number)
    assert again.log_file.generation == 2
    await world.wait_applied(131)
    assert world.equal()


async def test_damage_while_applying_holds_entries(world: World) -> None:
    """SQLite itself finds an invalid page: no entry is skipped, and the new store continues."""
    await world.put(range(200))
    await world.wait_applied(201)
    one = await world.follower()
    reported: list[str] = []

    def mend(error: Exception) -> bool:
        reported.append(str(error))
        return True

    with one.store.backend.writer_for_reading() as session:
        ((root,),) = session.all("SELECT rootpage FROM sqlite_schema WHERE name = 'kv'")
        page_bytes = session.db.pragma("page_size")
    await one.stop()
    path = one.data_dir.generation_path(one.log_file.generation)
    pages = bytearray(path.read_bytes())
    pages[(root - 1) * page_bytes] = 0xEE  # not a valid page type
    path.write_bytes(pages)
    again = world.members[one.number] = One(one.number, one.data_dir.path, world)
    set_hooks(again.machine, on_corrupt=mend)
    await again.start()
    await world.put(range(200, 260))
    await async_wait_until(lambda: reported, 20)
    assert says(reported[0], wording("store.corrupt_while_running"))
    await adopt(world, again)
    await world.wait_applied(261)
    assert world.equal()
