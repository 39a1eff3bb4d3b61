"""asyncio's event loop with a compiled scheduler; tasks, signals and child processes are kept."""

import asyncio
import select
import selectors
import time
from collections.abc import Callable
from functools import partial
from typing import Final

from raft.aio.python_version import TESTED_PYTHON
from raft.aio.scheduler import Scheduler

_REPLACED: Final = {
    "call_soon": "call_soon",
    "call_soon_threadsafe": "call_soon_threadsafe",
    "call_at": "call_at",
    "call_later": "call_later",
    "_add_reader": "add_reader",
    "_add_writer": "add_writer",
    "_remove_reader": "remove_reader",
    "_remove_writer": "remove_writer",
    "_run_once": "run_once",
}
"""The loop's methods, and the scheduler's that take their place without a call in between."""


def new_event_loop(
    on_fatal: Callable[[Exception], None] | None = None,
) -> asyncio.AbstractEventLoop:
    """An `EventLoop`; asyncio's own without epoll, or if its private methods may have changed.

    See `Scheduler` for `on_fatal`.
    """
    names = (*_REPLACED, "_add_callback")
    fits = TESTED_PYTHON and all(hasattr(asyncio.SelectorEventLoop, name) for name in names)
    if fits and hasattr(select, "epoll"):
        return EventLoop(on_fatal)
    return asyncio.new_event_loop()


class EventLoop(asyncio.SelectorEventLoop):
    """The event loop of a node. It has no debug mode."""

    def __init__(self, on_fatal: Callable[[Exception], None] | None = None) -> None:
        self._scheduler = Scheduler(self.call_exception_handler, on_fatal)
        methods = {name: getattr(self._scheduler, ours) for name, ours in _REPLACED.items()}
        # Each future calls the last two.
        methods |= {"time": time.monotonic, "create_future": partial(asyncio.Future, loop=self)}
        vars(self).update(methods, get_debug=bool)
        super().__init__(selectors.SelectSelector())  # it stays empty, and has no descriptor

    def stop(self) -> None:
        super().stop()
        if not self.is_closed():
            self.call_soon(bool)  # so that the last iteration does not sleep

    def close(self) -> None:
        super().close()
        self._scheduler.close()

    def _add_callback(self, handle: asyncio.Handle) -> None:
        """asyncio schedules the handlers of signals by this method."""
        if not handle.cancelled():
            self.call_soon(handle._run)
