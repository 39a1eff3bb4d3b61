"""Periodic work: when a step runs, and which errors it may end with."""

import asyncio

import pytest

from kvshim.base.periodic import next_tick, run_periodically


class Steps:
    """Numbers its steps; each one raises the next of `errors`, if there is one."""

    def __init__(self, *errors: Exception) -> None:
        self.errors = list(errors)
        self.count = 0
        self.started: asyncio.Queue[int] = asyncio.Queue()

    async def step(self) -> None:
        self.count += 1
        self.started.put_nowait(self.count)
        if self.errors:
            raise self.errors.pop(0)


async def test_run_periodically_goes_on_after_an_error_in_retry_on() -> None:
    steps = Steps(KeyError(), ValueError())
    running = run_periodically(steps.step, 0.001, retry_on=(KeyError, ValueError))
    task = asyncio.create_task(running)
    async with asyncio.timeout(5):
        assert [await steps.started.get() for _ in range(3)] == [1, 2, 3]
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


async def test_run_periodically_raises_other_errors() -> None:
    steps = Steps(KeyError(), OSError("disk"))
    with pytest.raises(OSError, match="disk"):
        async with asyncio.timeout(5):
            await run_periodically(steps.step, 0.001, retry_on=(KeyError,))
    assert steps.count == 2


async def test_run_periodically_runs_a_step_when_wake_returns() -> None:
    steps, changed = Steps(), asyncio.Event()

    async def wake() -> None:
        await changed.wait()
        changed.clear()

    task = asyncio.create_task(run_periodically(steps.step, 1e9, wake=wake))
    async with asyncio.timeout(5):
        for number in (1, 2, 3):
            assert await steps.started.get() == number
            await asyncio.sleep(0.01)
            assert steps.count == number
            changed.set()
    task.cancel()


@pytest.mark.virtual_time
async def test_next_tick_ends_equal_waits_together() -> None:
    loop = asyncio.get_running_loop()

    async def end_of_wait(start_seconds: float) -> float:
        await asyncio.sleep(start_seconds)
        await next_tick(0.5)
        return loop.time()

    await next_tick(0.5)
    ends = await asyncio.gather(*map(end_of_wait, (0.01, 0.03, 0.05)))
    assert max(ends) - min(ends) < 0.01
