"""Logs expired leases at most once a minute, with their number. Event loop.

Leases expire all the time in a healthy cluster: each kube-apiserver lets one expire every 10 s.
"""

import asyncio
from typing import Final

from kvshim.logs import LogEvent, Logger

PERIOD_SECONDS: Final = 60.0


class ExpiryLog:
    """Logs the first expiry at once, and sums up those of the following minute."""

    def __init__(self, log: Logger, loop: asyncio.AbstractEventLoop) -> None:
        self._log = log
        self._loop = loop
        self._unlogged = 0
        self._pause: asyncio.TimerHandle | None = None

    def expired(self, leases: int) -> None:
        """Count leases that expired together."""
        self._unlogged += leases
        if self._pause is None:
            self._end_pause()

    def stop(self) -> None:
        """Log the expiries that are not logged yet."""
        if self._pause is not None:
            self._pause.cancel()
        self._flush()

    def _end_pause(self) -> None:
        self._pause = None
        if self._unlogged:
            self._flush()
            self._pause = self._loop.call_later(PERIOD_SECONDS, self._end_pause)

    def _flush(self) -> None:
        if self._unlogged:
            self._log.info(LogEvent.LEASES_EXPIRED, leases=self._unlogged)
            self._unlogged = 0
