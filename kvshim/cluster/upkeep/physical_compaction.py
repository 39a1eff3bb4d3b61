"""Lets compaction requests with `physical` set wait until the compacted rows are removed."""

import asyncio
from collections.abc import Callable
from typing import Final

from kvshim.base.errors import CorruptCluster
from kvshim.base.types import Revision
from raft.waiters import IndexWaiters

STUCK_POLL_SECONDS: Final = 0.5


class PhysicalCompaction:
    """Follows up to which revision rows are removed. Event loop."""

    def __init__(
        self,
        finished: Revision,
        requested: Callable[[], Revision],
        is_stuck: Callable[[], bool] = lambda: False,
    ) -> None:
        """`requested` returns the newest revision that the store was asked to compact to."""
        self._finished = finished
        self._requested = requested
        self._waiters = IndexWaiters()
        self._is_stuck = is_stuck

    def observe(self, finished: Revision) -> None:
        """Called when the rows up to `finished` are removed."""
        self._finished = max(self._finished, finished)
        self._waiters.reached(self._finished)

    async def wait(self) -> None:
        """Wait until the rows of every compaction requested so far are removed."""
        revision = self._requested()
        if revision > self._finished:
            await self.unless_stuck(self._waiters.wait(revision))

    async def unless_stuck(self, upkeep: asyncio.Future[None]) -> None:
        """Wait for work of the store's upkeep. Raises `CorruptCluster` if it cannot end."""
        try:
            async with asyncio.timeout(None) as patience:
                checking = asyncio.create_task(self._end_once_stuck(patience))
                try:
                    await upkeep
                finally:
                    checking.cancel()
        except TimeoutError:
            raise CorruptCluster from None

    async def _end_once_stuck(self, patience: asyncio.Timeout) -> None:
        while not self._is_stuck():  # noqa: ASYNC110 - another thread changes it, and rarely
            await asyncio.sleep(STUCK_POLL_SECONDS)
        patience.reschedule(0)
