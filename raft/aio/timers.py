"""Scheduled callbacks, and the heap of those that wait for a time. Event loop."""

from collections.abc import Callable
from contextvars import Context
from heapq import heapify, heappop, heappush
from math import inf
from typing import Final

CANCELLED_MAX: Final = 100
"""Cancelled timers stay in the heap until there are more than this, and they are its majority."""


class Handle:
    """A scheduled callback, with the methods of `asyncio.Handle` and `asyncio.TimerHandle`."""

    def __init__(
        self, callback: Callable[..., object], args: tuple[object, ...], context: Context | None
    ) -> None:
        self.callback: Callable[..., object] | None = callback
        self.args = args
        self.context = context
        self.due_at = 0.0
        self.timers: Timers | None = None
        """Set while the handle is in their heap."""

    def cancel(self) -> None:
        """Never run the callback, and release it."""
        self.callback, self.args, self.context = None, (), None
        timers, self.timers = self.timers, None
        if timers is not None:
            timers.count_cancelled()

    def cancelled(self) -> bool:
        """Whether `cancel` was called."""
        return self.callback is None

    def when(self) -> float:
        """The loop's time at which a timer is due."""
        return self.due_at


class Timers:
    """Handles in the order of their times; those of the same time in the order of their arrival."""

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, Handle]] = []
        self._added = 0
        self._cancelled = 0

    def add(self, handle: Handle, due_at: float) -> None:
        """Let a handle wait until `due_at`."""
        handle.due_at, handle.timers = due_at, self
        self._added += 1
        heappush(self._heap, (due_at, self._added, handle))

    def next_due_at(self) -> float:
        """The time of the first timer that is not cancelled; infinite if there is none."""
        heap = self._heap
        while heap:
            handle = heap[0][2]
            if handle.timers is not None:
                return handle.due_at
            heappop(heap)
            self._cancelled -= 1
        return inf

    def pop(self) -> Handle:
        """Remove the timer whose time `next_due_at` has just returned."""
        handle = heappop(self._heap)[2]
        handle.timers = None
        return handle

    def count_cancelled(self) -> None:
        """Note that a timer in the heap was cancelled."""
        self._cancelled += 1
        if self._cancelled > CANCELLED_MAX and 2 * self._cancelled > len(self._heap):
            self._heap = [entry for entry in self._heap if entry[2].timers is not None]
            heapify(self._heap)
            self._cancelled = 0

    def clear(self) -> None:
        """Drop all timers."""
        for _, _, handle in self._heap:
            handle.timers = None
        self._heap.clear()
