"""Periodic work on the event loop: check, compare, correct, and wait for the next time."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NoReturn

from kvshim.base.shortage import is_shortage, report_shortage


async def run_periodically(
    step: Callable[[], Awaitable[object]],
    every_seconds: float,
    *,
    retry_on: tuple[type[Exception], ...] = (),
    wake: Callable[[], Awaitable[object]] | None = None,
) -> NoReturn:
    """Call `step` at once, at each `next_tick`, and when `wake()` returns, until cancelled.

    A shortage, or an error of a type in `retry_on`, ends only its step; any other error is raised.
    `wake` is awaited between steps, so it has to remember what happens during a step.
    """
    while True:
        try:
            with suppress(*retry_on):
                await step()
        except Exception as error:
            if not is_shortage(error):
                raise
            report_shortage(asyncio.get_running_loop(), error)
        await next_tick(every_seconds, wake)


async def next_tick(seconds: float, wake: Callable[[], Awaitable[object]] | None = None) -> None:
    """Wait until the loop's clock reaches a multiple of `seconds`, or until `wake()` returns.

    Waits of equal length end at the same moment, so an idle process wakes once for all of them.
    """
    left = seconds - asyncio.get_running_loop().time() % seconds
    if wake is None:
        await asyncio.sleep(left)
        return
    with suppress(TimeoutError):
        async with asyncio.timeout(left):
            await wake()
