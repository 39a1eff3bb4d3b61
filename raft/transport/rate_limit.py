"""Token buckets: how often something may happen. Event loop only."""

import asyncio
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Rate:
    """`burst` at once, `per_second` in the long run."""

    burst: int
    per_second: float


class RateLimiter:
    """A token bucket. Several listeners may share one."""

    def __init__(self, rate: Rate) -> None:
        self._rate = rate
        self._tokens = float(rate.burst)
        self._last = 0.0

    def exceeded(self, now: float) -> bool:
        """Take a token at monotonic time `now`; True if there is none."""
        more = (now - self._last) * self._rate.per_second
        self._tokens, self._last = min(self._rate.burst, self._tokens + more), now
        if self._tokens < 1:
            return True
        self._tokens -= 1
        return False

    def try_acquire(self) -> bool:
        """Take a token if there is one."""
        return not self.exceeded(asyncio.get_running_loop().time())

    async def acquire(self) -> None:
        """Take a token; waits until there is one."""
        while not self.try_acquire():  # noqa: ASYNC110 - tokens come with time, not with an event
            await asyncio.sleep((1 - self._tokens) / self._rate.per_second)
