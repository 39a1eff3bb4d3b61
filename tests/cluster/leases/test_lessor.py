"""Deadlines of leases: no lease expires early or never, and the heaps stay small."""

import asyncio
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from kvshim.base.errors import ClusterHasNoLeader, LeaseNotFound
from kvshim.base.types import LeaseID
from kvshim.cluster.leases import lessor as lessor_module
from kvshim.cluster.leases.clock import LeaseClock
from kvshim.cluster.leases.lessor import HEAP_SLACK, Lessor
from kvshim.store.apply.outcome import LeaseGranted, LeaseRevoked

A, B = LeaseID(1), LeaseID(2)


class World:
    """A lessor with a clock of the test; `revoked` lists its revokes."""

    def __init__(self, *leases: tuple[LeaseID, int]) -> None:
        self.time = 100.0
        self.revoked: list[LeaseID] = []
        self.failures = 0
        self.expired: list[int] = []
        self.lessor = Lessor(
            leases,
            self,
            LeaseClock(lambda: self.time, lambda: 0.0, pause_seconds=math.inf),
            on_granted=lambda _: None,
            on_expired=self.expired.append,
        )

    async def revoke(self, lease: LeaseID) -> None:
        if self.failures:
            self.failures -= 1
            raise ClusterHasNoLeader
        self.revoked.append(lease)
        self.lessor.observe([LeaseRevoked(lease)])

    async def checkpoint(self, leases: object) -> None:
        raise AssertionError("no lease of these tests lasts until a checkpoint")

    async def pass_time(self, seconds: float) -> None:
        self.time += seconds
        self.lessor._changed.set()
        for _ in range(5):
            await asyncio.sleep(0)


@asynccontextmanager
async def running(world: World) -> AsyncIterator[World]:
    task = asyncio.create_task(world.lessor.run())
    await asyncio.sleep(0)
    yield world
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_lease_expires_at_its_deadline():
    async with running(World()) as world:
        world.lessor.observe([LeaseGranted(A, 10)])
        await world.pass_time(9.9)
        assert world.revoked == []
        await world.pass_time(0.1)
        assert world.revoked == [A]
        assert world.expired == [1]


async def test_lease_order_survives_a_promotion():
    world = World()
    world.lessor.demote()
    early, late = [LeaseID(9), LeaseID(3), LeaseID(7)], [LeaseID(8), LeaseID(2)]
    world.lessor.observe([LeaseGranted(lease, 90) for lease in early])
    assert world.lessor.leases() == early
    world.time += 0.1
    world.lessor.promote(1.0)
    for lease in late:
        world.time += 0.1
        world.lessor.observe([LeaseGranted(lease, 90)])
    assert world.lessor.leases() == early + late
    world.time += 0.1
    assert await world.lessor.keep_alive([early[0]]) == [90]
    assert world.lessor.leases() == [*early[1:], *late, early[0]]


async def test_leases_renewed_together_are_listed_in_that_order():
    world = World((A, 10), (B, 10))
    await world.lessor.keep_alive([B, A])
    assert world.lessor.leases() == [B, A]


async def test_leases_get_their_full_time_at_the_start():
    async with running(World((A, 5))) as world:
        await world.pass_time(4.9)
        assert world.revoked == []
        await world.pass_time(0.2)
        assert world.revoked == [A]


async def test_keep_alive_moves_the_deadline():
    async with running(World((A, 10), (B, 10))) as world:
        await world.pass_time(8)
        assert await world.lessor.keep_alive([A]) == [10]
        await world.pass_time(3)
        assert world.revoked == [B]
        assert world.lessor.time_to_live(A) == (7, 10)
        await world.pass_time(7)
        assert world.revoked == [B, A]


async def test_keep_alive_of_an_expired_lease_waits_for_the_revoke():
    # Given an expired lease whose revoke is not applied yet
    world = World((A, 10))
    world.time += 11
    # When a client renews it
    renewal = asyncio.create_task(world.lessor.keep_alive([A]))
    await asyncio.sleep(0)
    assert not renewal.done()
    # Then the answer comes with the end of the lease
    world.lessor.observe([LeaseRevoked(A)])
    assert await renewal == [0]


async def test_failed_revoke_is_repeated(monkeypatch):
    monkeypatch.setattr(lessor_module, "RETRY_SECONDS", 0.0)
    async with running(World((A, 10))) as world:
        world.failures = 2
        await world.pass_time(11)
        for _ in range(20):
            await asyncio.sleep(0)
        assert world.revoked == [A]


async def test_many_leases_expire_with_few_concurrent_revokes():
    leases = [(LeaseID(number), 10) for number in range(1, 101)]
    async with running(World(*leases)) as world:
        await world.pass_time(11)
        for _ in range(300):
            await asyncio.sleep(0)
        assert sorted(world.revoked) == [lease for lease, _ in leases]


async def test_lease_heap_stays_small_after_many_revokes():
    world = World((A, 10))
    for number in range(10, 10 + 3 * HEAP_SLACK):
        lease = LeaseID(number)
        world.lessor.observe([LeaseGranted(lease, 1_000_000), LeaseRevoked(lease)])
    assert len(world.lessor._heap) <= HEAP_SLACK + 10
    assert world.lessor.leases() == [A]


async def test_leases_are_listed_by_deadline():
    world = World((A, 20), (B, 10))
    assert world.lessor.leases() == [B, A]
    with pytest.raises(LeaseNotFound):
        world.lessor.time_to_live(LeaseID(99))
