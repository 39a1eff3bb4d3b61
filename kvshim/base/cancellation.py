"""Cancels a command's event loop work on Ctrl-C or SIGTERM, so that it cleans up.

An exception from a signal handler could be lost together with the interrupted step of the event
loop, which would then wait forever.
"""

import asyncio
import signal
import threading
from collections.abc import Coroutine
from typing import Any, Final

from kvshim.base.errors import STOPPED_CODE, KvshimError

_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)


class CommandStopped(KvshimError):
    """A signal stopped the command."""

    exit_code = STOPPED_CODE


def run_cancellable[T](work: Coroutine[Any, Any, T]) -> T:
    """Run `work` in a new event loop. Raises `CommandStopped` after its cleanup.

    A signal that comes too late to cancel the work goes to the handler that it had before.
    """
    if threading.current_thread() is not threading.main_thread():
        return asyncio.run(work)
    before = {number: signal.getsignal(number) for number in _SIGNALS}
    received: list[int] = []
    try:
        result = asyncio.run(_cancel_on_signals(work, received))
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
    if received:
        signal.raise_signal(received[0])
    return result


async def _cancel_on_signals[T](work: Coroutine[Any, Any, T], received: list[int]) -> T:
    loop, task = asyncio.get_running_loop(), asyncio.ensure_future(work)
    for number in _SIGNALS:
        loop.add_signal_handler(number, task.cancel)
        # The loop still learns of the signal, from its wake-up descriptor, but only if it runs on.
        signal.signal(number, lambda number, _frame: received.append(number))
    try:
        return await task
    except asyncio.CancelledError:
        raise CommandStopped("interrupted before the command finished") from None
