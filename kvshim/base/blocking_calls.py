"""File system calls that may never return, for example on an unreachable network share.

asyncio's executor has few threads, the whole node needs them, and the process waits for them at
exit. So each call runs on a daemon thread of its own. While `HANGING_MAX` calls hang, new ones fail
at once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final, Generic, TypeVar, cast

from kvshim.base.threads import start_thread
from raft.aio.futures import shielded

_T = TypeVar("_T")

HANGING_MAX: Final = 4


class CallTimeout(Exception):
    """The call did not return in time, or too many earlier calls still hang."""


class BlockingCalls:
    """Runs blocking calls on threads. Event loop."""

    def __init__(self) -> None:
        self._hanging = 0

    async def run(self, work: Callable[[], _T], seconds: float | None) -> _T:
        """Run `work` on a thread. Returns its result, or raises its error.

        Raises `CallTimeout`, and `OSError` if no thread can start.
        """
        if self._hanging >= HANGING_MAX:
            raise CallTimeout
        call = _Call(work, asyncio.get_running_loop())
        start_thread(call.run, "backup folder")
        try:
            async with asyncio.timeout(seconds):
                await shielded(call.ended)
        except BaseException as error:
            self._hanging += 1
            call.ended.add_done_callback(self._returned)
            if isinstance(error, TimeoutError):
                raise CallTimeout from None
            raise
        return call.result()

    def _returned(self, _: object) -> None:
        self._hanging -= 1


class _Call(Generic[_T]):
    def __init__(self, work: Callable[[], _T], loop: asyncio.AbstractEventLoop) -> None:
        self.ended: asyncio.Future[None] = loop.create_future()
        self._work = work
        self._loop = loop
        self._error: BaseException | None = None
        self._result: _T | None = None

    def run(self) -> None:
        """Run the call. Runs on the call's own thread."""
        try:
            self._result = self._work()
        except BaseException as error:
            self._error = error
        with suppress(RuntimeError):  # the loop has ended
            self._loop.call_soon_threadsafe(self.ended.set_result, None)

    def result(self) -> _T:
        """The result, once the call has ended."""
        if self._error is not None:
            raise self._error
        return cast(_T, self._result)
