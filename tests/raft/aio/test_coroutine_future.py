"""A task takes a `CoroutineFuture` in place of a coroutine."""

import asyncio

import pytest

from raft.aio.coroutine_future import CoroutineFuture


@pytest.fixture(params=["before its first step", "while it waits"])
async def wrap(request):
    async def in_a_task(future):
        task = asyncio.create_task(future)
        if request.param == "while it waits":
            await asyncio.sleep(0)
        return task

    return in_a_task


async def test_task_gets_the_result(wrap):
    task = await wrap(future := CoroutineFuture())
    future.set_result(7)
    assert await task == 7


async def test_task_gets_the_error(wrap):
    task = await wrap(future := CoroutineFuture())
    future.set_exception(KeyError())
    with pytest.raises(KeyError):
        await task


async def test_cancelled_task_cancels_the_future(wrap):
    task = await wrap(future := CoroutineFuture())
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
    assert future.cancelled()
