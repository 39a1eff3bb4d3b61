"""Reads a long answer in pieces on reader threads, while earlier pieces are sent.

The reader thread schedules the next read itself: scheduling it from the event loop would take half
a millisecond, a tenth of a list. Each piece is a separate job, so long lists and short reads share
the threads. For a slow or disconnected client at most `PIECES_AHEAD` pieces are read.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Executor
from typing import Final

from kvshim.store.mvcc.sliced_ranges import SlicePlan

PIECES_AHEAD: Final = 2
"""How many pieces may wait for the client, including the one that is being read."""


class ReadAhead[T]:
    """Returns the results of repeated calls of `read`, up to the first empty one. Event loop.

    `read` runs on the threads of `executor`, one call at a time.
    """

    def __init__(self, executor: Executor, read: Callable[[], T]) -> None:
        self._loop = asyncio.get_running_loop()
        self._executor = executor
        self._read = read
        self._waiting: deque[T] = deque()
        self._wakeup: asyncio.Future[None] | None = None
        self._error: BaseException | None = None
        self._pieces_read = 0  # written by the reader threads
        self._pieces_taken = 0
        self._is_paused = False
        executor.submit(self._job)

    async def next(self) -> T:
        """Return the next piece. An error of `read` is raised after all earlier pieces."""
        while not self._waiting:
            if self._error is not None:
                raise self._error
            self._wakeup = self._loop.create_future()
            await self._wakeup
        self._pieces_taken += 1
        if self._is_paused:
            self._is_paused = False
            self._executor.submit(self._job)
        return self._waiting.popleft()

    def _job(self) -> None:
        try:
            piece = self._read()
            self._pieces_read += 1
            continues = bool(piece) and self._pieces_read - self._pieces_taken < PIECES_AHEAD
            self._loop.call_soon_threadsafe(self._arrived, piece, continues)
            if continues:
                self._executor.submit(self._job)
        except BaseException as error:
            self._loop.call_soon_threadsafe(self._failed, error)

    def _arrived(self, piece: T, continues: bool) -> None:  # noqa: FBT001 - a callback's argument
        self._waiting.append(piece)
        self._is_paused = bool(piece) and not continues
        self._wake()

    def _failed(self, error: BaseException) -> None:
        self._error = error
        self._wake()

    def _wake(self) -> None:
        if self._wakeup is not None and not self._wakeup.done():
            self._wakeup.set_result(None)


async def slices_of(executor: Executor, plan: SlicePlan, header: bytes) -> AsyncIterator[bytes]:
    """Yield the response of a plan, and close the plan."""
    ahead = ReadAhead(executor, plan.next_slice)
    try:
        yield plan.opening(header)
        while piece := await ahead.next():
            yield piece
        yield plan.closing()
    finally:
        plan.close()
