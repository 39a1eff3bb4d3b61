"""Waking the tasks that wait for an event or for an index."""

import asyncio

import pytest

from raft.waiters import IndexWaiters, Notifier


async def begun(*tasks: asyncio.Task[None]) -> None:
    """Let the tasks run until they wait."""
    await asyncio.sleep(0)
    assert not any(task.done() for task in tasks)


async def test_notify_wakes_all_waiting_tasks_once():
    notifier, woken = Notifier(), []

    async def wait(name: str) -> None:
        await notifier.wait()
        woken.append(name)
        await notifier.wait()

    tasks = [asyncio.create_task(wait(name)) for name in ("first", "second")]
    await begun(*tasks)
    notifier.notify()
    await begun(*tasks)
    await begun(*tasks)
    assert woken == ["first", "second"]
    notifier.notify()
    await asyncio.gather(*tasks)


async def test_index_waiters_wake_up_to_the_index_reached():
    waiters = IndexWaiters()
    fifth, third, other_third, gone = (waiters.wait(index) for index in (5, 3, 3, 2))
    gone.cancel()
    waiters.reached(4)
    assert [future.done() for future in (fifth, third, other_third)] == [False, True, True]
    waiters.reached(5)
    await fifth


async def test_index_waiters_fail_with_the_error():
    waiters = IndexWaiters()
    future = waiters.wait(1)
    waiters.fail(ValueError("stopped"))
    with pytest.raises(ValueError, match="stopped"):
        await future
    waiters.reached(1)
