"""Lets compaction requests with `physical` set wait until the compacted rows are removed."""

from __future__ import annotations

from collections.abc import Callable

from kvshim.base.types import Revision
from raft.waiters import IndexWaiters


class PhysicalCompaction:
    """Follows up to which revision rows are removed. Event loop."""

    def __init__(self, finished: Revision, requested: Callable[[], Revision]) -> None:
        """`requested` returns the newest revision that the store was asked to compact to."""
        self._finished = finished
        self._requested = requested
        self._waiters = IndexWaiters()

    def observe(self, finished: Revision) -> None:
        """Called when the rows up to `finished` are removed."""
        self._finished = max(self._finished, finished)
        self._waiters.reached(self._finished)

    async def wait(self) -> None:
        """Wait until the rows of every compaction requested so far are removed."""
        revision = self._requested()
        if revision > self._finished:
            await self._waiters.wait(revision)
