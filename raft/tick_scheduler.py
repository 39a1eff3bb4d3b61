"""Converts time to ticks, and wakes the core only for a tick that does something.

Most ticks only count. `TickScheduler` computes when the next tick with an effect is due. It counts
the ticks before that one when this time comes, or before a message, which may reset the core's
timers. The thread that uses the core calls it.
"""

from math import inf
from typing import Final

from raft.core import Node

TICKS_MISSED_MAX: Final = 2
"""Ticks counted at most after the process was paused. The messages that wait in queues and sockets
come first: a member must not campaign only because it has not read them yet."""


class TickScheduler:
    """Ticks one core; all times are seconds of the same clock."""

    def __init__(
        self, core: Node, tick_seconds: float, now: float, late_seconds: float = inf
    ) -> None:
        self._core = core
        self._tick_seconds = tick_seconds
        self._late_seconds = late_seconds
        self._counted_to = now
        self.late_total = 0
        """How often a leader sent its heartbeats `late_seconds` or more after they were due."""
        self.due_at = now
        self.reschedule()

    def advance(self, now: float) -> None:
        """Tick the core up to `now`; the messages received until then must have been processed."""
        if now - self._counted_to >= self._tick_seconds:
            if now - self.due_at >= self._late_seconds and self._core.leads:
                self.late_total += 1
            self._count(now, self._ticks_to_wait(), owed_max=0)
            self.reschedule()

    def count_elapsed(self, now: float) -> None:
        """Count the ticks before a message is processed, but not the one that does something.

        That tick stays due, and the message may make it unnecessary.
        """
        self._count(now, self._core.ticks_until_due() - 1, owed_max=1)

    def reschedule(self) -> None:
        """Set `due_at` to the time of the next `advance`; call it after every use of the core.

        Before an election `due_at` is one tick early: if the process was paused just then, the
        member listens for one more tick.
        """
        self.due_at = self._counted_to + self._ticks_to_wait() * self._tick_seconds

    def _ticks_to_wait(self) -> int:
        ticks = self._core.ticks_until_due()
        return ticks if self._core.leads else max(1, ticks - 1)

    def _count(self, now: float, ticks_max: int, *, owed_max: int) -> None:
        passed = int((now - self._counted_to) / self._tick_seconds)
        if now - self.due_at >= self._tick_seconds:
            ticks_max = min(ticks_max, TICKS_MISSED_MAX)
        counted = min(passed, ticks_max)
        if passed - counted <= owed_max:
            self._counted_to += counted * self._tick_seconds
        else:
            self._counted_to = now - owed_max * self._tick_seconds
        for _ in range(counted):
            self._core.tick()
