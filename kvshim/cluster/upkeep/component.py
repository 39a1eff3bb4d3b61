"""Upkeep: owns the storage quota, free space on the disk and in the store, and auto-compaction.

It also notes the times of revisions. Event loop.
"""

from kvshim.base.component import Job, first_of
from kvshim.cluster.upkeep.compactor import Compactor
from kvshim.cluster.upkeep.disk_space import DiskSpace
from kvshim.cluster.upkeep.free_pages import return_free_pages
from kvshim.cluster.upkeep.quota import Quota
from kvshim.cluster.upkeep.reserve import Reserve
from kvshim.cluster.upkeep.time_notes import TimeNotes
from kvshim.config.model import CompactionMode, Config
from kvshim.store.mvcc.store import Store


class Upkeep:
    """Runs the quota, the check of the disk, the notes of times, and the configured compactor."""

    def __init__(
        self,
        config: Config,
        store: Store,
        quota: Quota,
        disk: DiskSpace,
        compactor: Compactor,
        *,
        times: TimeNotes,
        reserve: Reserve,
    ) -> None:
        self._compaction = config.auto_compaction
        self._store = store
        self._quota = quota
        self.reserve = reserve
        self._disk = disk
        self._compactor = compactor
        self._times = times

    async def run(self) -> None:
        """Run them all until cancelled."""
        await first_of(
            self._quota.run(),
            self._disk.run(),
            self.reserve.run(),
            return_free_pages(self._store, self._disk, self._quota.limit_bytes),
            self._times.run(),
            *self._compaction_jobs(),
        )

    def _compaction_jobs(self) -> list[Job]:
        configured = self._compaction
        if configured is None:
            return []
        if configured.mode is CompactionMode.PERIODIC:
            return [self._compactor.run_periodic(configured.period_s)]
        return [self._compactor.run_by_revision(configured.revisions)]
