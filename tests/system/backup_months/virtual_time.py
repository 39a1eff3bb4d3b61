"""An event loop without threads or waiting, so that a seed gives the same run every time."""

import asyncio
import selectors

BEGIN_MS = 1_780_000_000_000
"""2026-05-28."""

SECOND_MS = 1000
HOUR_MS = 3600 * SECOND_MS
DAY_MS = 24 * HOUR_MS


class _Selector(selectors.SelectSelector):
    seconds = 0.0

    def select(self, timeout=None):
        assert timeout is not None, "every task waits, and no timer is set"
        self.seconds += timeout
        return []


class VirtualLoop(asyncio.SelectorEventLoop):
    """Its time jumps to the next timer. `skipped_ms` passes for all clocks, but for no timer."""

    def __init__(self):
        self._timers = _Selector()
        self.skipped_ms = 0
        super().__init__(self._timers)

    def time(self):
        return self._timers.seconds

    def true_ms(self):
        return BEGIN_MS + round(self.time() * 1000) + self.skipped_ms

    def run_in_executor(self, executor, func, *args):
        future = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:
            future.set_exception(error)
        return future


def true_ms():
    """The time that the model knows, and no member."""
    return asyncio.get_running_loop().true_ms()
