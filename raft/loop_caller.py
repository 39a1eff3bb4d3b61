"""Calls into the event loop from the log's other threads."""

import asyncio
import threading
from collections.abc import Callable
from typing import Any

from raft.types import NoLeader


class LoopCaller:
    """Calls functions on the event loop that runs where this object is made. Any thread."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self._ident = threading.get_ident()

    def call(self, function: Callable[..., object], *args: object) -> None:
        """Call at once on the loop's own thread, soon from another, never on a closed loop."""
        if threading.get_ident() == self._ident:
            function(*args)
            return
        try:
            self.loop.call_soon_threadsafe(function, *args)
        except RuntimeError:
            return  # the loop is closed

    def resolve[T](self, future: asyncio.Future[T], result: T) -> None:
        """Set the future's result, unless it is done."""
        self.call(_resolve, future, result)

    def fail[T](self, future: asyncio.Future[T], error: Exception) -> None:
        """Raise `error` in the task that waits for the future, unless it is done."""
        self.call(_fail, future, error)


async def result_before[T](ended: asyncio.Future[None], result: asyncio.Future[T]) -> T:
    """Wait for the result of a thread. Raises `NoLeader` if the thread ends without it."""
    either: list[asyncio.Future[Any]] = [result, ended]
    try:
        await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        if not result.done():
            raise NoLeader("the log has stopped")
        return result.result()
    finally:
        result.cancel()  # if nobody waits for it any more


def _resolve[T](future: asyncio.Future[T], result: T) -> None:
    if not future.done():
        future.set_result(result)


def _fail[T](future: asyncio.Future[T], error: Exception) -> None:
    if not future.done():
        future.set_exception(error)
