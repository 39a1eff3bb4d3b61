"""How long a front end keeps work waiting, and how much of that it tolerates in a writer.

The numbers are those of a Raft leader (`raft.stalls`); docs/design/front-ends.md has the reasons.
No clock and no I/O. One thread writes, and any may read the attributes.
"""

from collections import deque
from typing import Final

from raft.stalls import HANG_SECONDS, TOLERATED_FACTOR

WINDOW_SECONDS: Final = 10.0

TOLERATED_SECONDS_MIN: Final = 2.0
TOLERATED_SECONDS_MAX: Final = 10.0
"""The most patience that a front end's own past delays can earn the writer."""

MEMORY_SECONDS: Final = 600.0
"""A delay is remembered for one to two such periods: the load may follow the writer."""

BUSY_SHARE: Final = 0.1
"""A process that uses this much of a core is late because of its load, and not of its disk."""

STEP_SECONDS_MAX: Final = 1.0
"""A longer gap between two probes is a pause of the whole process, or of the database."""


class Delays:
    """Sums up the results of periodic probes."""

    def __init__(self, now: float) -> None:
        self.stalled_seconds = 0.0
        """How long there has been work and no progress."""
        self.seconds = 0.0
        """The time within `WINDOW_SECONDS` in which it was late and not busy, or a longer hang."""
        self._with_busy_seconds = 0.0
        self._probed_at = self._memory_began = now
        self._late: deque[tuple[float, float, bool]] = deque()
        self._worst = self._worst_before = 0.0

    def note(self, now: float, cpu_seconds: float, *, is_late: bool, is_stalled: bool) -> None:
        """`is_late` if work of the previous probe is unfinished; `is_stalled` if all of it is."""
        step, self._probed_at = min(now - self._probed_at, STEP_SECONDS_MAX), now
        if is_late:
            self._late.append((now, step, cpu_seconds >= BUSY_SHARE * step))
        while self._late and self._late[0][0] <= now - WINDOW_SECONDS:
            self._late.popleft()
        self.stalled_seconds = self.stalled_seconds + step if is_stalled else 0.0
        hang = self.stalled_seconds if self.stalled_seconds >= HANG_SECONDS else 0.0
        self.seconds = max(hang, sum(late for _, late, is_busy in self._late if not is_busy))
        self._with_busy_seconds = max(hang, sum(late for _, late, _ in self._late))
        if now - self._memory_began >= MEMORY_SECONDS:
            self._memory_began, self._worst_before, self._worst = now, self._worst, 0.0
        self._worst = max(self._worst, self._with_busy_seconds)

    @property
    def worst_seconds(self) -> float:
        """The longest remembered delay, busy or not."""
        return max(self._worst, self._worst_before)

    @property
    def tolerated_seconds(self) -> float:
        """From this delay of the writer on, this front end would do much better."""
        earned = min(TOLERATED_FACTOR * self.worst_seconds, TOLERATED_SECONDS_MAX)
        return max(TOLERATED_SECONDS_MIN, earned, TOLERATED_FACTOR * self._with_busy_seconds)
