"""Increasing pauses between the attempts of something that keeps failing. Pure."""

import math
from typing import Final

PAUSE_SECONDS: Final = 0.1
PAUSE_SECONDS_MAX: Final = 0.5


class Backoff:
    """All times use one monotonic clock. `failing_since` is 0 after a success."""

    def __init__(self, first: float = PAUSE_SECONDS, longest: float = PAUSE_SECONDS_MAX) -> None:
        self.failing_since = 0.0
        self._first = self._pause = first
        self._longest = longest
        self._until = -math.inf

    def next_pause(self) -> float:
        """Seconds to wait: twice as many at each call, up to the longest pause."""
        pause = self._pause
        self._pause = min(self._longest, 2 * pause)
        return pause

    def fail(self, now: float) -> None:
        """An attempt has failed."""
        self.failing_since = self.failing_since or now
        self._until = now + self.next_pause()

    def succeed(self) -> None:
        """An attempt has succeeded."""
        self.failing_since, self._until, self._pause = 0.0, -math.inf, self._first

    def pause_left(self, now: float) -> float:
        """Return the seconds until the next attempt; 0 if it may start now."""
        return max(0.0, self._until - now)
