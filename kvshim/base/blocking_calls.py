"""File system calls that may never return, for example on an unreachable network share.

asyncio's executor has few threads, the whole node needs them, and the process waits for them at
exit. So each call runs on a daemon thread of its own. While `HANGING_MAX` calls hang on a mount,
new ones fail at once.

docs/design/process.md has the reasons.
"""

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, cast

from kvshim.base.threads import start_thread
from raft.hung_work import HANGING_MAX as HANGING_MAX  # noqa: PLC0414
from raft.hung_work import HungWork, hung_work

_MOUNT_POLL_SECONDS: Final = 1.0
_this_thread: Final = threading.local()


class CallTimeout(Exception):
    """The call did not return in time, or too many earlier calls still hang."""


def is_abandoned() -> bool:
    """Has the caller given up on the call that this thread runs?"""
    call = getattr(_this_thread, "call", None)
    return call is not None and call.is_abandoned


def stop_if_abandoned() -> None:
    """Call this before replacing or deleting a file, which may be a newer one by now."""
    if is_abandoned():
        raise CallTimeout


class BlockingCalls:
    """Runs blocking calls on threads of this `name`. Event loop.

    `paths` are those on which the calls may hang. Objects with the same name and paths share their
    limit.
    """

    def __init__(self, name: str = "blocking call", *paths: Path) -> None:
        self._name = name
        self._hung = hung_work(name, *paths) if paths else HungWork()

    async def run[T](self, work: Callable[[], T], seconds: float | None) -> T:
        """Run `work` on a thread. Returns its result, or raises its error.

        Raises `CallTimeout`, and `OSError` if no thread can start.
        """
        mounts: set[int] = set()

        def run() -> T:
            mounts.update(self._hung.mounts())
            self._hung.follow_links()
            return work()

        if (abandon := self._hung.admit()) is None:
            raise CallTimeout
        call = _Call(run, asyncio.get_running_loop())
        thread = start_thread(call.run, self._name)
        try:
            async with asyncio.timeout(seconds):
                await self._wait_while_mounted(call.ended, mounts)
        except BaseException as error:
            call.is_abandoned = True
            abandon(thread.is_alive)
            if isinstance(error, TimeoutError):
                raise CallTimeout from None
            raise
        return call.result()

    async def _wait_while_mounted(self, ended: asyncio.Future[None], mounts: set[int]) -> None:
        """A large copy may take hours, but is not worth waiting for once its mount is gone."""
        while True:
            await asyncio.wait([ended], timeout=_MOUNT_POLL_SECONDS)
            if ended.done():
                return
            if mounts - self._hung.mounts():
                raise CallTimeout


class _Call[T]:
    def __init__(self, work: Callable[[], T], loop: asyncio.AbstractEventLoop) -> None:
        self.ended: asyncio.Future[None] = loop.create_future()
        self.is_abandoned = False
        self._work = work
        self._loop = loop
        self._error: BaseException | None = None
        self._result: T | None = None

    def run(self) -> None:
        """Run the call. Runs on the call's own thread."""
        _this_thread.call = self
        try:
            self._result = self._work()
        except BaseException as error:
            self._error = error
        with suppress(RuntimeError):  # the loop has ended
            self._loop.call_soon_threadsafe(self.ended.set_result, None)

    def result(self) -> T:
        """The result, once the call has ended."""
        if self._error is not None:
            raise self._error
        return cast(T, self._result)
