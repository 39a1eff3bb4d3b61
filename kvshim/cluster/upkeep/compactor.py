"""Automatic compaction, as `--auto-compaction-mode` and `--auto-compaction-retention` configure it.

Both modes follow etcd's `v3compactor`. The periodic mode compacts to the revision of one period
ago, then repeats that every period, or every hour if the period is longer. The revision mode keeps
the last `retention` revisions and compacts every five minutes. Event loop.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable

from kvshim.base.errors import RequestError, RevisionCompacted
from kvshim.base.types import Revision

SAMPLES_PER_PERIOD = 10
INTERVAL_SECONDS_MAX = 3600.0
REVISION_INTERVAL_SECONDS = 300.0


class Compactor:
    """Runs in one of two modes until cancelled; `compact` proposes a compaction to a revision."""

    def __init__(
        self,
        revision: Callable[[], Revision],
        compact: Callable[[Revision], Awaitable[None]],
        now: Callable[[], float],
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
    ) -> None:
        self._revision = revision
        self._compact = compact
        self._now = now
        self._sleep = sleep

    async def run_periodic(self, period_seconds: float) -> None:
        """Keep at least the last `period_seconds` of history."""
        interval = min(period_seconds, INTERVAL_SECONDS_MAX)
        step = interval / SAMPLES_PER_PERIOD
        samples: deque[Revision] = deque(maxlen=int(period_seconds / step) + 1)
        last, last_time, wait = Revision(0), self._now(), period_seconds
        while True:
            samples.append(self._revision())
            await self._sleep(step)
            if self._now() - last_time < wait or samples[0] == last:
                continue
            wait = interval
            if await self._try_compact(samples[0]):
                last, last_time = samples[0], self._now()

    async def run_by_revision(self, retention: int) -> None:
        """Keep the last `retention` revisions."""
        last = Revision(0)
        while True:
            await self._sleep(REVISION_INTERVAL_SECONDS)
            target = Revision(self._revision() - retention)
            if target > 0 and target != last and await self._try_compact(target):
                last = target

    async def _try_compact(self, revision: Revision) -> bool:
        """True if the store is compacted to `revision`, by this member or by another."""
        try:
            await self._compact(revision)
        except RevisionCompacted:
            return True
        except RequestError:
            return False
        return True
