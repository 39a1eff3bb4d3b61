"""Free space on the disk that holds the data: the operator is warned before a write fails.

A member whose disk is full stops, and the other members continue without it. They cannot without a
sole voter or a tie-breaker's winner, so that refuses writes while there is still space to delete
and compact. Event loop.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Final

from kvshim.base.periodic import run_periodically
from kvshim.logs import LogEvent, Logger
from kvshim.store.backend import disk_reserve
from kvshim.store.backend.disk_reserve import DiskUsage

NEARLY_FULL_BYTES: Final = 512 << 20
"""Free space below this, or below a quarter of a small disk, is logged for the operator."""

CRITICAL_BYTES: Final = 64 << 20
"""A sole voter refuses writes below this much free space: deleting and compacting also write to the
log and the store."""

GUARDED_DISK_BYTES_MIN: Final = 8 * CRITICAL_BYTES
"""A smaller disk can fill up between two checks, so writes continue until it is full."""

CHECK_SECONDS: Final = 1.0


def is_nearly_full(usage: DiskUsage) -> bool:
    """True if the operator has to be warned about this disk."""
    return spare_bytes(usage) < 0


def spare_bytes(usage: DiskUsage) -> int:
    """What a disk can take before it is nearly full."""
    return usage.free - min(NEARLY_FULL_BYTES, usage.total // 4)


def is_critical(usage: DiskUsage) -> bool:
    """True if a sole voter refuses writes, since deleting and compacting need the space."""
    return usage.free < CRITICAL_BYTES and usage.total >= GUARDED_DISK_BYTES_MIN


class DiskSpace:
    """Checks the disk of `directory`."""

    def __init__(
        self,
        directory: Path,
        logger: Logger,
        disk_usage: Callable[[], DiskUsage],
    ) -> None:
        self._directory = directory
        self._logger = logger
        self._measure = disk_usage
        self._has_warned = False
        self._has_reserve = False
        self.usage: DiskUsage | None = None
        """As last measured."""

    @property
    def is_critical(self) -> bool:
        """True while the free space is needed for deleting and compacting."""
        return self.usage is not None and is_critical(self.usage)

    async def run(self) -> None:
        """Check the disk until cancelled."""
        await run_periodically(self._step, CHECK_SECONDS)

    async def _step(self) -> None:
        if self.check():
            self._has_reserve = False
        elif not self._has_reserve:
            create = disk_reserve.create_if_missing
            self._has_reserve = await asyncio.to_thread(create, self._directory)

    def check(self) -> bool:
        """Measure the free space, and warn once when the disk is nearly full; True while it is."""
        try:
            self.usage = usage = self._measure()
        except OSError:  # the next write fails with a better message
            return False
        nearly_full = is_nearly_full(usage)
        if nearly_full and not self._has_warned:
            self._logger.warn(LogEvent.DISK_NEARLY_FULL, free_bytes=usage.free)
        self._has_warned = nearly_full
        return nearly_full
