"""Futures that outlive their waiters. Event loop."""

import asyncio
from collections.abc import Awaitable


async def shielded[T](work: Awaitable[T]) -> T:
    """Like `asyncio.shield`, which logs a traceback if `work` fails after its waiter has left."""
    future = asyncio.ensure_future(work)
    future.remove_done_callback(retrieve_error)  # one is enough for all waiters
    future.add_done_callback(retrieve_error)
    if not future.done():
        await asyncio.wait([future])
    return future.result()


def retrieve_error[T](done: asyncio.Future[T]) -> None:
    """A done callback that keeps asyncio from logging an error for which no task waits."""
    if not done.cancelled():
        done.exception()
