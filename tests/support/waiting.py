"""Waiting for a condition: `wait_until`, and `async_wait_until` on an event loop.

Both call `look` until it returns a true value, and return that value. 0, None and an empty list
are not true. The pauses start at a millisecond and grow, so a short wait ends promptly and a long
one costs little CPU.
"""

import asyncio
import inspect
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any

Why = str | Callable[[], object]
Errors = type[BaseException] | tuple[type[BaseException], ...]

PAUSE_SECONDS_MIN = 0.001


class WaitTimeout(AssertionError):
    """The condition did not become true in time."""


def wait_until[T](
    look: Callable[[], T | None],
    seconds: float = 10.0,
    why: Why = "",
    *,
    ignoring: Errors = (),
    every: float = 0.02,
) -> T:
    """Call `look` until it returns a true value, and return that value.

    Raises WaitTimeout after `seconds`, with the source of `look`, its last result, and `why`: a
    text, or a function that is called only then, such as one that reads logs. If that function
    returns an exception, it is raised instead. An exception of `look` that is in `ignoring` means
    "not yet". `every` is the longest pause, in seconds.
    """
    __tracebackhide__ = True
    wait = _Wait(look, seconds, why, every)
    while True:
        try:
            if found := look():
                return found
            pause = wait.missed(found)
        except ignoring as error:
            pause = wait.missed(error)
        if pause is None:
            raise wait.timeout()
        time.sleep(pause)


async def async_wait_until(
    look: Callable[[], Any],
    seconds: float = 10.0,
    why: Why = "",
    *,
    ignoring: Errors = (),
    every: float = 0.005,
) -> Any:
    """`wait_until` that lets the event loop run. `look` may be a coroutine function."""
    __tracebackhide__ = True
    wait = _Wait(look, seconds, why, every)
    while True:
        try:
            found = look()
            if inspect.iscoroutine(found):
                async with asyncio.timeout(seconds):
                    found = await found
            if found:
                return found
            pause = wait.missed(found)
        except ignoring as error:
            pause = wait.missed(error)
        if pause is None:
            raise wait.timeout()
        await asyncio.sleep(pause)


async def within(seconds: float, holds: Callable[[], object], *, every: float = 0.025) -> bool:
    """Does it hold within this time? For virtual time: it reads only the event loop's clock."""
    now = asyncio.get_running_loop().time
    deadline = now() + seconds
    while not holds():
        if now() > deadline:
            return False
        await asyncio.sleep(every)
    return True


class _Wait:
    """The clock and the failure message of one wait."""

    def __init__(self, look: Callable[[], object], seconds: float, why: Why, every: float) -> None:
        self._look, self._seconds, self._why, self._every = look, seconds, why, every
        self._began = self._look_began = time.monotonic()
        self._last: object = None

    def missed(self, result: object) -> float | None:
        """Note a look that found nothing. Returns the pause, or None if the time is up."""
        now, self._last = time.monotonic(), result
        if now - self._began > self._seconds:
            return None
        # Rest as long as the look took: one that runs a program must not occupy a whole core.
        pause = max(PAUSE_SECONDS_MIN, (now - self._began) / 10, now - self._look_began)
        pause = min(pause, self._every)
        self._look_began = now + pause
        return pause

    def timeout(self) -> Exception:
        why = self._why() if callable(self._why) else self._why
        if isinstance(why, Exception):
            return why
        return WaitTimeout(
            f"gave up after {self._seconds:g} s waiting for `{_describe(self._look)}`"
            f" (last result: {self._last!r})" + (f": {why}" if why else "")
        )


def _describe(look: Callable[[], object]) -> str:
    name = getattr(look, "__qualname__", repr(look))
    if name.endswith("<lambda>"):
        with suppress(OSError):
            return " ".join(inspect.getsource(look).split())
    return name


@contextmanager
def repeating(step: Callable[[], object], every: float) -> Iterator[None]:
    """Call `step` on a thread, after each pause, until the block ends. Raises its error then."""
    stop = threading.Event()

    def run() -> None:
        while not stop.wait(every):
            step()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(run)
        try:
            yield
        finally:
            stop.set()
            running.result()
