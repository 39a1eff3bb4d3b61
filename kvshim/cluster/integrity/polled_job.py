"""A long job of one member for another one, which repeats its call until it gets the result."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final

from raft.aio.futures import retrieve_error

POLL_SECONDS: Final = 0.2
"""How long one call waits for the result, and the pause before the next call."""


class PolledJob[T]:
    """Runs the job once for all callers that ask meanwhile. Event loop."""

    def __init__(self) -> None:
        self._attempts: set[str] = set()
        self._task: asyncio.Task[T] | None = None

    async def poll(self, attempt: str, work: Callable[[], Coroutine[Any, Any, T]]) -> T | None:
        """The result or the error of the job, which is started if it is not running; None until
        then.

        `attempt` is the caller's id for all calls that wait for one result. All attempts that asked
        while the job ran get its result, and no later one does.
        """
        if self._task is None or (self._task.done() and attempt not in self._attempts):
            self._task, self._attempts = asyncio.create_task(work()), set()
            self._task.add_done_callback(retrieve_error)  # no caller may poll for it
        task, attempts = self._task, self._attempts
        attempts.add(attempt)
        await asyncio.wait([task], timeout=POLL_SECONDS)
        if not task.done() or task.cancelled():
            return None
        attempts.discard(attempt)
        return task.result()

    def cancel(self) -> None:
        """Cancel the job, if it is running."""
        task, self._task = self._task, None
        if task is not None:
            task.cancel()
