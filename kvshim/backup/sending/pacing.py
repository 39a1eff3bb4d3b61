"""Decides when a full backup is due, and when reading back the changes will do. Event loop.

Each hour ends with one of the two. docs/design/backups.md has the reasons.
"""

import asyncio
import math
from collections.abc import Callable
from dataclasses import astuple, replace
from typing import Final

from kvshim.backup.layout.position import Position
from kvshim.backup.sending.progress import SenderState
from kvshim.backup.work.job_reports import ChangesIntact
from kvshim.backup.work.jobs import ReadBackJob
from kvshim.logs import LogEvent
from kvshim.store.backend.repairs import last_repair_time

HOUR_SECONDS: Final = 3600.0
HOURS_MAX: Final = 6
BYTES_PER_HOUR: Final = 100 << 20
"""A full backup of this much takes about a minute of an SD card's time."""

REPAIR_CHECK_SECONDS = 10.0


def paced_seconds(store_bytes: int) -> float:
    """The default time between the full backups of a store with this many bytes in use."""
    return HOUR_SECONDS * min(HOURS_MAX, max(1, math.ceil(store_bytes / BYTES_PER_HOUR)))


class BackupPacing:
    """One member's schedule. After a restart, it reads back from the full backup again."""

    def __init__(self, progress: SenderState, store_bytes: Callable[[], int]) -> None:
        self._progress = progress
        self._store_bytes = store_bytes
        self._needed_index = 0
        """Full backups are hourly until one holds this entry."""
        self._repaired_ms: int | None = None
        self._repairs_read_at = float("-inf")
        self._read_back: Position | None = None
        """The end of the last read-back, and its time."""
        self.is_allowed_by_all = True
        """`Assignment.allows_pacing`."""

    @property
    def interval_seconds(self) -> float:
        """The time between full backups while all is well."""
        given = self._progress.config.copy_interval_s
        return paced_seconds(self._store_bytes()) if given is None else given

    @property
    def is_allowed(self) -> bool:
        """Does this member agree that a large store waits for more than an hour?"""
        known = self._progress.restorable
        is_in_doubt = known is not None and known.full_backup_index < self._needed_index
        return self._progress.config.copy_interval_s is None and not is_in_doubt

    def doubt(self) -> None:
        """Return to hourly full backups until one is taken after this call."""
        if (known := self._progress.restorable) is not None:
            committed = self._progress.host.log_status().commit_index
            self._needed_index = max(committed, known.full_backup_index + 1)

    async def look_for_repair(self) -> None:
        """Call `doubt` after a repair of this member, also one from before this start.

        A full backup is due only after a new entry, so an idle log gets one after any doubt.
        """
        progress, host = self._progress, self._progress.host
        known, now = progress.restorable, progress.clock.now()
        if known is None or now < self._repairs_read_at + REPAIR_CHECK_SECONDS:
            return
        self._repairs_read_at = now
        time_ms = int(1000 * await asyncio.to_thread(last_repair_time, host.log_path.parent))
        # After a power cut the clock may be behind, so a recent repair counts whatever its date.
        is_backed_up = time_ms < known.full_backup_ms and self._has_passed(HOUR_SECONDS, time_ms)
        if self._repaired_ms is None:
            self._repaired_ms = time_ms if is_backed_up else 0
        if time_ms != self._repaired_ms:
            self._repaired_ms = time_ms
            self.doubt()
        is_idle = host.log_status().last_index + 1 == self._needed_index
        if is_idle and progress.config.copy_interval_s is None and host.can_send():
            await host.extend_log()

    def is_full_backup_due(self, position: Position) -> bool:
        is_verified = position.verified_ms == position.full_backup_ms
        is_paced = is_verified and self.is_allowed and self.is_allowed_by_all
        is_given = self._progress.config.copy_interval_s is not None
        seconds = self.interval_seconds if is_paced or is_given else HOUR_SECONDS
        has_changes = position.at.index > position.full_backup_index
        return has_changes and self._has_passed(seconds, position.full_backup_ms)

    def is_read_back_due(self, position: Position) -> bool:
        if self._progress.config.copy_interval_s is not None:
            return False
        index, time_ms = position.full_backup_index, position.full_backup_ms
        if (last := self._last_read_back(position)) is not None:
            index, time_ms = last.at.index, last.time_ms
        return position.at.index > index and self._has_passed(HOUR_SECONDS, time_ms)

    async def read_back(self, position: Position) -> bool:
        """Are the changes up to `position` intact? Raises `DestinationError` during an outage."""
        progress, last = self._progress, self._last_read_back(position)
        time_ms, logger = progress.clock.wall_ms(), progress.host.logger
        after = None if last is None else astuple(last.at)
        job = ReadBackJob(progress.job(), astuple(position.timeline), after, position.at.index)
        destination, shown = await progress.destination.open(), progress.destination.shown
        await destination.exists(position.folder(job.job.cluster_id) + position.manifest)  # a probe
        result = await progress.run_job(job, lambda _: None)
        if (intact := result.find(ChangesIntact)) is None:
            logger.warn(LogEvent.CHANGES_UNREADABLE, place=shown, reason=result.error)
            return False
        progress.observe_stamp(intact.stamp_ms)
        self._read_back = replace(position, time_ms=time_ms)
        logger.info(LogEvent.CHANGES_READ_BACK, place=shown, files=intact.files)
        return True

    def _last_read_back(self, position: Position) -> Position | None:
        """This member's last one since the newest full backup."""
        last = self._read_back
        if last is None or (last.timeline, last.manifest) != (position.timeline, position.manifest):
            return None
        return last

    def _has_passed(self, seconds: float, since_ms: int) -> bool:
        return abs(self._progress.clock.wall_ms() - since_ms) >= seconds * 1000
