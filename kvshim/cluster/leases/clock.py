"""The time by which leases expire. It stands still while this member cannot take renewals.

That is so while the event loop does not run, and while the log waits for a disk that hangs. The
clock is never faster than real time, so no lease ends before its promised deadline.
Event loop.
"""

import math
from collections.abc import Callable
from typing import Final

PAUSE_SECONDS: Final = 0.25
"""An event loop that is this late has paused. Shorter delays are ordinary load."""

STALL_SECONDS: Final = 1.0
"""This much of each write to the log counts, so that leases also expire on a slow disk."""

SLEEP_SHARE: Final = 0.25
"""A pause shows only at the end of a sleep, so it can cost a lease this share of its time left."""

SLEEP_SECONDS_MAX: Final = 5.0


class LeaseClock:
    """Real time without this member's pauses, which show as readings that come late.

    `real_now` is a monotonic clock, and `stalled_seconds` how long the log has been at its current
    write. A planned sleep counts however late it ends, so overload cannot stop the clock.
    """

    def __init__(
        self,
        real_now: Callable[[], float],
        stalled_seconds: Callable[[], float],
        pause_seconds: float = PAUSE_SECONDS,
    ) -> None:
        self._real_now = real_now
        self._stalled_seconds = stalled_seconds
        self._pause_seconds = pause_seconds
        self._read_at = real_now()
        self._due_at = math.inf
        self._paused_seconds = 0.0

    def now(self) -> float:
        """Return the time in seconds."""
        real = self._real_now()
        unread = real - self._read_at
        late = min(real - self._due_at, unread)
        blocked = late if late > self._pause_seconds else 0.0
        stalled = min(self._stalled_seconds() - STALL_SECONDS, unread)
        self._paused_seconds += max(blocked, stalled)
        self._read_at = real
        return real - self._paused_seconds

    def plan_sleep(self, seconds: float | None) -> float | None:
        """Return how much of a wait the caller may sleep before it must read the clock again.

        None is a wait without end, in which a pause of the event loop goes unnoticed.
        """
        self.now()
        if seconds is None:
            self._due_at = math.inf
            return None
        sleep = min(seconds, max(seconds * SLEEP_SHARE, PAUSE_SECONDS), SLEEP_SECONDS_MAX)
        self._due_at = self._read_at + sleep
        return sleep
