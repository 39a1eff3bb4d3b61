"""The leader's own pauses end no lease, and do not keep an abandoned one for ever."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest

from kvshim.base.types import LeaseID
from kvshim.cluster.leases.clock import LeaseClock
from kvshim.cluster.leases.lessor import Lessor
from kvshim.store.apply.outcome import LeaseGranted, LeaseRevoked
from tests.support.fake_log import settle

pytestmark = pytest.mark.virtual_time

RENEWED, ABANDONED = LeaseID(1), LeaseID(2)
TTL = 10
STEP_SECONDS = 0.125


class Leader:
    """A lessor with two leases. `time` is the event loop's clock."""

    def __init__(self) -> None:
        self.time = asyncio.get_running_loop().time()
        self.writing_since: float | None = None
        clock = LeaseClock(lambda: self.time, self._stalled_seconds)
        commands = Mock(revoke=self._revoke)
        self.lessor = Lessor((), commands, clock, on_granted=Mock(), on_expired=Mock())

    async def run_for(self, seconds: float) -> None:
        for _ in range(round(seconds / STEP_SECONDS)):
            self.time += STEP_SECONDS
            await settle()

    def _stalled_seconds(self) -> float:
        return 0.0 if self.writing_since is None else self.time - self.writing_since

    async def _revoke(self, lease: LeaseID) -> None:
        self.lessor.observe([LeaseRevoked(lease)])


@asynccontextmanager
async def leading() -> AsyncIterator[Leader]:
    leader = Leader()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(asyncio.get_running_loop(), "time", lambda: leader.time)
        task = asyncio.create_task(leader.lessor.run())
        await settle()
        leader.lessor.observe([LeaseGranted(RENEWED, TTL), LeaseGranted(ABANDONED, TTL)])
        try:
            yield leader
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


async def assert_only_the_abandoned_lease_ends(leader: Leader) -> None:
    await leader.run_for(2)
    assert await leader.lessor.keep_alive([RENEWED]) == [TTL]
    await leader.run_for(TTL - 1)
    assert leader.lessor.leases() == [RENEWED]


async def test_lease_ends_on_time_without_a_pause() -> None:
    async with leading() as leader:
        await leader.run_for(TTL - STEP_SECONDS)
        assert ABANDONED in leader.lessor
        await leader.run_for(2 * STEP_SECONDS)
        assert ABANDONED not in leader.lessor


@pytest.mark.parametrize(("begins", "lasts"), [(0, 20), (3, 6.5), (3, 7.125), (6, 3600)])
async def test_blocked_loop_ends_no_renewed_lease(begins: float, lasts: float) -> None:
    async with leading() as leader:
        await leader.run_for(begins)
        leader.time += lasts
        await assert_only_the_abandoned_lease_ends(leader)


async def test_renewal_that_runs_first_after_a_pause_is_accepted() -> None:
    async with leading() as leader:
        await leader.run_for(3)
        leader.time += 20
        assert leader.lessor.extend([RENEWED]) == []


async def test_hung_write_ends_no_renewed_lease() -> None:
    async with leading() as leader:
        await leader.run_for(3)
        leader.writing_since = leader.time
        await leader.run_for(20)
        leader.writing_since = None
        await assert_only_the_abandoned_lease_ends(leader)


@pytest.mark.parametrize("iteration_seconds", [0.5, 2, 30])
async def test_lease_ends_although_every_loop_iteration_is_a_pause(
    iteration_seconds: float,
) -> None:
    async with leading() as leader:
        for _ in range(60):
            leader.time += iteration_seconds
            await asyncio.sleep(0)
        assert ABANDONED not in leader.lessor


async def test_lease_ends_although_every_write_is_slow() -> None:
    async with leading() as leader:
        for _ in range(TTL + 1):
            leader.writing_since = leader.time
            await leader.run_for(3)
        assert ABANDONED not in leader.lessor
