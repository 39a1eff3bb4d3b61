"""A client may disconnect at the very moment of its change."""

import asyncio

import pytest

from kvshim.serving.api.recipes import run_to_completion


@pytest.mark.kvshim_only
def test_cancelled_caller_learns_the_outcome_of_its_change():
    received: list[object] = []

    async def change() -> str:
        await asyncio.sleep(0.01)
        return "made"

    async def handler() -> None:
        received.append(await run_to_completion(change()))
        try:
            await asyncio.sleep(10)
        except asyncio.CancelledError:
            received.append("left")
            raise

    async def story() -> None:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.001):
                await handler()

    asyncio.run(story())
    assert received == ["made", "left"]
