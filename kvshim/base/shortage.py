"""Failures that pass by themselves: no thread or descriptor is left, or a file is unreadable.

Such a failure ends one attempt, and nothing else. Any thread, unless stated otherwise.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from kvshim.base.errors import StoreNotOpened
from raft.shortage import RETRY_SECONDS, cannot_open_now

POSTPONED: Final = "work is postponed"
"""The message with which `report_shortage` calls the event loop's exception handler."""


def is_shortage(error: BaseException | None) -> bool:
    """Did this error, or the one that it rewords, come from a failure to start or open something?

    A failed write or sync never counts: repeating it could report lost data as durable.
    """
    if error is None:
        return False
    if isinstance(error, OSError) and error.errno is not None:
        return cannot_open_now(error)
    if isinstance(error, StoreNotOpened) or error.args == ("can't start new thread",):
        return True
    reworded = error.__context__ if error.__suppress_context__ else None  # `raise … from None`
    return is_shortage(error.__cause__ or reworded)


def report_shortage(loop: asyncio.AbstractEventLoop, error: BaseException) -> None:
    """Tell the loop's exception handler that work waits for a shortage to end."""
    context = {"message": POSTPONED, "exception": error}
    loop.call_soon_threadsafe(loop.call_exception_handler, context)


async def outlast_shortage[T](work: Callable[[], T]) -> T:
    """Run `work` on a thread, and repeat it for as long as a shortage makes it fail. Event loop."""
    while True:
        try:
            return await asyncio.to_thread(work)
        except Exception as error:
            if not is_shortage(error):
                raise
            report_shortage(asyncio.get_running_loop(), error)
        await asyncio.sleep(RETRY_SECONDS)
