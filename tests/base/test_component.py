"""Jobs of a room run together, and end together."""

import asyncio

import pytest

from kvshim.base.component import first_of


class Jobs:
    """Notes which jobs were cancelled."""

    def __init__(self) -> None:
        self.cancelled = 0

    async def endless(self) -> None:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            self.cancelled += 1
            raise


async def test_first_of_cancels_the_other_jobs_when_one_ends() -> None:
    jobs = Jobs()
    await first_of(jobs.endless(), asyncio.sleep(0), jobs.endless())
    assert jobs.cancelled == 2


async def test_first_of_raises_the_error_of_the_job_that_ends() -> None:
    async def failing() -> None:
        raise ValueError("broken")

    jobs = Jobs()
    with pytest.raises(ValueError, match="broken"):
        await first_of(jobs.endless(), failing())
    assert jobs.cancelled == 1


async def test_first_of_ends_all_jobs_when_it_is_cancelled() -> None:
    jobs = Jobs()
    running = asyncio.create_task(first_of(jobs.endless(), jobs.endless()))
    await asyncio.sleep(0.01)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    assert running.cancelled()
    assert jobs.cancelled == 2
