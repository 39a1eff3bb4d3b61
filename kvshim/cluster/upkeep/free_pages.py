"""Decides how many free pages stay in the store's file.

Returning a page to the disk moves another one, and the next writes need most of what a compaction
has freed. Event loop.
"""

import asyncio
from typing import Final

from kvshim.base.periodic import run_periodically
from kvshim.cluster.upkeep.disk_space import CHECK_SECONDS, DiskSpace, is_nearly_full
from kvshim.store.backend.backend import Sizes
from kvshim.store.backend.disk_reserve import DiskUsage
from kvshim.store.mvcc.store import Store

UNUSED_CHECKS: Final = 3600
"""Space that was free at this many checks in a row, an hour, is returned."""

SLACK: Final = 0.05
SLACK_BYTES_MIN: Final = 1 << 20
"""The share of the bytes in use that may always stay free."""

ALERT_BYTES: Final = 100 << 20
"""etcd's fragmentation alert fires if more than this is in use, and still more is free."""

QUOTA_SHARE: Final = 0.9
QUOTA_SLACK: Final = 0.01
"""Beyond this share of the quota only the slack stays free: etcd's quota alert counts free pages,
and fires at 95 %.
"""

COPIES: Final = 3
"""Backups, snapshots and repairs need disk space for up to this many copies of the data."""


class FreePages:
    """Watches the sizes of a store and its disk. A negative quota means none."""

    def __init__(self, quota_bytes: int) -> None:
        self._quota_bytes = quota_bytes
        self._checks = 0
        self._unused_bytes = 0

    def check(self, sizes: Sizes, disk: DiskUsage | None) -> int:
        """The free bytes that may stay in the file. Called every `CHECK_SECONDS`."""
        free, in_use = sizes.free_bytes, sizes.db_bytes_in_use
        self._unused_bytes = min(self._unused_bytes, free) if self._checks else free
        self._checks = (self._checks + 1) % UNUSED_CHECKS
        needed = free if self._checks else free - self._unused_bytes
        if disk is not None and is_nearly_full(DiskUsage(disk.free - COPIES * in_use, disk.total)):
            needed = 0
        kept = min(needed + max(SLACK_BYTES_MIN, int(SLACK * in_use)), max(in_use, ALERT_BYTES))
        if (quota := self._quota_bytes) < 0:
            return kept
        return min(kept, int(max(QUOTA_SHARE * quota - in_use, QUOTA_SLACK * quota)))


async def return_free_pages(store: Store, disk: DiskSpace, quota_bytes: int) -> None:
    """Return what may not stay, until cancelled."""
    pages = FreePages(quota_bytes)

    async def step() -> None:
        sizes = store.backend.sizes()
        kept_bytes = pages.check(sizes, disk.usage)
        if sizes.free_bytes > kept_bytes:
            await asyncio.wrap_future(store.vacuum.request(kept_bytes))

    await run_periodically(step, CHECK_SECONDS)
