"""Takes full backups on schedule or on request, and starts timelines with them. Event loop."""

import asyncio
from collections.abc import Coroutine
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.layout.markers import TimelineOwner
from kvshim.backup.layout.names import KEYS, MANIFEST, PREDECESSOR, TimelineName, cluster_folder
from kvshim.backup.layout.position import Position
from kvshim.backup.sending.host import NotCaughtUp
from kvshim.backup.sending.housekeeping import Housekeeping
from kvshim.backup.sending.pacing import HOUR_SECONDS, BackupPacing
from kvshim.backup.sending.progress import (
    RETRY_SECONDS,
    RETRY_SECONDS_MAX,
    NextTimeline,
    SenderState,
)
from kvshim.backup.sending.resuming import LEADER_SECONDS_MAX
from kvshim.backup.work.copier import Copier, LocalCopy
from kvshim.backup.work.job_reports import JobReport, Uploaded, Verified
from kvshim.backup.work.jobs import UploadJob
from kvshim.base.errors import ScanCancelled
from kvshim.cluster.operator.backup_causes import FULL_BACKUP
from kvshim.logs import LogEvent
from raft.aio.futures import shielded
from raft.backoff import Backoff
from raft.interface import ProposalDropped

REPLAY_ENTRIES_MAX: Final = 300_000
"""After this many entries a full backup is due: a restore applies them in 30 seconds."""


@dataclass(frozen=True, slots=True)
class UploadResult:
    """Result of an upload. `reason` says why the copy is not verified."""

    timeline: TimelineName
    stem: str
    revision: int
    verified: bool
    reason: str = ""


class FullBackups:
    """Takes one full backup at a time."""

    def __init__(self, progress: SenderState, copier: Copier, housekeeping: Housekeeping) -> None:
        self._progress = progress
        self._copier = copier
        self._housekeeping = housekeeping
        self.pacing = BackupPacing(progress, copier.store_bytes)
        self._lock = asyncio.Lock()
        self._tasks: set[asyncio.Task[object]] = set()
        self._backoff = Backoff(RETRY_SECONDS, RETRY_SECONDS_MAX)
        self._copy_backoff = Backoff(RETRY_SECONDS, HOUR_SECONDS)
        """Counts the copies of the store that were not uploaded."""
        self._paused_for = ""
        """The failure behind that pause. It outlasts `failure`: failing members take turns."""
        self._newest_ms = 0
        """The time of the newest full backup of any member."""
        self.awaited_index = 0
        """A running verification is waiting for the changes up to this entry."""
        self.failures_total = 0
        self.failure = ""
        """Why the last scheduled full backup could not be uploaded, or read-back not begin."""
        self.is_failure_transient = False
        self.unverified = ""
        """Why the newest one could not be verified."""
        self._uploaded_index = 0
        """The entry of this member's last full backup."""

    def start_if_due(self, send_failure: str) -> None:
        """`send_failure` says why the last changes could not be sent; empty if they were."""
        if self._tasks:
            return
        known = self._progress.restorable
        newest_ms = 0 if known is None else known.full_backup_ms
        if newest_ms != self._newest_ms or not self._paused_for:
            self._newest_ms = newest_ms
            self.end_pause()
        if self._is_later_backup_verified():
            self.unverified = ""
        position = self._progress.position
        may_start = not self._backoff.pause_left(self._progress.clock.now())
        if self._is_due():
            if not self._may_copy(send_failure):
                self.failure = self.failure or self._paused_for
            elif may_start:
                record = partial(self._record_result, FULL_BACKUP)
                self._start(self._make("")).add_done_callback(record)
        elif position is not None and self.pacing.is_read_back_due(position):
            if may_start:
                record = partial(self._record_result, "reading back the changes")
                self._start(self._read_back(position)).add_done_callback(record)
        elif position is not None:
            self.failure = ""  # it is done, perhaps by another member

    def end_pause(self) -> None:
        """Forget the failed copies, because their cause may be gone."""
        self._paused_for = ""
        self._copy_backoff.succeed()

    async def make(self, pin: str = "") -> UploadResult:
        """Take a full backup now, even if another member is the sender. Raises `KvshimError`."""
        done = await shielded(self._start(self._make(pin)))
        position = self._progress.position
        if done.verified or position is None or position.timeline == done.timeline:
            return done
        # The sender had left that timeline, so the changes up to the backup never arrived there.
        return await shielded(self._start(self._make(pin)))

    async def finish(self) -> None:
        """Wait for the full backups in progress, until their results are recorded."""
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.sleep(0)  # a task that was done may still have callbacks

    async def cancel(self) -> None:
        for task in self._tasks:
            task.cancel()
        await self.finish()

    def _is_due(self) -> bool:
        progress, position = self._progress, self._progress.position
        if position is None:
            return progress.next_timeline is not None
        entries = position.at.index - position.full_backup_index
        if not position.full_backup_index or entries >= REPLAY_ENTRIES_MAX:
            return True
        return self.pacing.is_full_backup_due(position)

    def _may_copy(self, send_failure: str) -> bool:
        """Failed copies wear the disk, so they become rarer, unless sent changes depend on one."""
        progress, position = self._progress, self._progress.position
        is_first = position is None or not position.full_backup_index
        is_urgent = is_first and not send_failure
        return is_urgent or not self._copy_backoff.pause_left(progress.clock.now())

    def _is_later_backup_verified(self) -> bool:
        """Has another member taken and verified a full backup since this member's last?"""
        position = self._progress.position
        if position is None or position.full_backup_index <= self._uploaded_index:
            return False
        return position.verified_ms == position.full_backup_ms

    def _start[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _record_result(self, what: str, task: asyncio.Task[object]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self._backoff.fail(self._progress.clock.now())
            if isinstance(error, ScanCancelled):  # the node is stopping
                return
            self.failure = f"{what} failed: {self._progress.reason_for(error)}"
            self.is_failure_transient = isinstance(error, NotCaughtUp)
            if not self.is_failure_transient:
                self._paused_for = self.failure
            self.failures_total += 1

    async def _read_back(self, position: Position) -> None:
        """A restore cannot get past damaged changes, unless a full backup follows them."""
        if await self.pacing.read_back(position):
            self._backoff.succeed()
        else:
            self.pacing.doubt()

    async def _make(self, pin: str) -> UploadResult:
        progress = self._progress
        async with self._lock:
            await self._housekeeping.probe()
            await progress.destination.read_keys()
            await progress.destination.check_free_space(self._copier.store_bytes())
            try:
                local = await self._copy_store()
                self._copy_backoff.fail(progress.clock.now())  # unless the upload follows
                position = await self._position_for(local)
                job = await self._job_for(local, position, pin)
                self.awaited_index = local.entry.index
                result = await progress.run_job(job, partial(self._handle_report, job))
            finally:
                await asyncio.to_thread(self._copier.clean)
        is_verified = result.find(Verified) is not None
        if not is_verified:
            self.pacing.doubt()
        result.require(Uploaded)
        reason = "" if is_verified else result.error  # a later error costs only the index
        done = UploadResult(position.timeline, job.name.stem, local.revision, is_verified, reason)
        self.unverified = done.reason
        self._uploaded_index = local.entry.index
        self._housekeeping.survey_soon()
        shown, logger = progress.destination.shown, progress.host.logger
        await progress.host.record_full_backup(done.revision, shown)
        logger.info(
            LogEvent.BACKUP_COPIED, revision=done.revision, place=shown, proved=done.verified
        )
        if not done.verified:
            logger.warn(LogEvent.BACKUP_NOT_PROVED, place=shown, reason=done.reason)
        return done

    async def _copy_store(self) -> LocalCopy:
        progress = self._progress
        progress.check_position()
        await self._housekeeping.locate(at_once=True)
        time_ms = progress.clock.wall_ms()
        try:
            async with asyncio.timeout(LEADER_SECONDS_MAX):
                index = await progress.host.read_index()
        except ProposalDropped, TimeoutError:
            raise NotCaughtUp("the cluster has no leader") from None
        return await self._copier.copy(time_ms, index)

    async def _position_for(self, local: LocalCopy) -> Position:
        progress = self._progress
        await self._housekeeping.locate(at_once=True)
        if progress.position is not None:
            if not progress.can_continue(progress.position):
                raise DestinationError(
                    "this member's backup key or clock has changed, or differs from that of the "
                    "member that sends backups"
                )
            return progress.position
        assert progress.next_timeline is not None
        planned = progress.next_timeline
        try:
            position = await self._begin_timeline(planned, local)
        except BaseException:  # this attempt may have used up the number
            progress.next_timeline = replace(planned, number=planned.number + 1)
            raise
        progress.move_to(position)
        progress.moments.forget(position.at.index, position.time_ms)
        name = str(position.timeline)
        progress.host.logger.info(LogEvent.BACKUP_TIMELINE, timeline=name, revision=local.revision)
        return position

    async def _begin_timeline(self, planned: NextTimeline, local: LocalCopy) -> Position:
        """Write the markers of a timeline that begins with `local`."""
        progress, host = self._progress, self._progress.host
        assert progress.history is not None
        destination, key = await progress.destination.open(), progress.destination.key
        name = TimelineName(planned.number, local.time_ms)
        position = Position(
            timeline=name,
            history=progress.history,
            at=local.entry,
            time_ms=local.time_ms,
            key=key,
            cluster_version=host.cluster_version(),
        )
        owner = TimelineOwner(
            progress.history, planned.history_begun_ms or name.begun_ms, local.entry.index
        )
        markers = [owner.file, *(predecessor.file for predecessor in host.predecessors())]
        if key:
            markers.append(KEYS + key)
        for marker in markers:
            await destination.put(position.folder(host.cluster_id) + marker, b"")
        marker = cluster_folder(host.cluster_id) + PREDECESSOR
        old = host.restored_from()
        if old not in (0, host.cluster_id) and not await destination.exists(marker):
            await destination.put(marker, cluster_folder(old).rstrip("/").encode())
        return position

    async def _job_for(self, local: LocalCopy, position: Position, pin: str) -> UploadJob:
        progress, entry = self._progress, local.entry
        job = progress.job()  # before anything is awaited, so its key is the timeline's
        hashes, late = await self._copier.hashes_at(local.revision)
        if late:
            progress.host.logger.warn(LogEvent.BACKUP_HASH_LATE, reason=late, compared=len(hashes))
        return UploadJob(
            job=job,
            cluster_version=position.cluster_version,
            timeline=(position.timeline.number, position.timeline.begun_ms),
            entry=(entry.index, entry.term, entry.crc),
            time_ms=local.time_ms,
            path=str(local.path),
            hashes=hashes,
            send_seconds=progress.config.send_interval_s,
            pin=pin,
            not_compared="" if hashes else late,  # one stuck member must not stop the retention
        )

    def _handle_report(self, job: UploadJob, report: JobReport) -> None:
        """Record the job's progress. A large backup is restorable minutes before it is verified."""
        progress, name = self._progress, job.name
        position = progress.position
        if isinstance(report, Uploaded):
            progress.observe_stamp(report.stamp_ms)
            self.failure = ""
            self._backoff.succeed()
            self.end_pause()
        if position is None or position.timeline != TimelineName(*job.timeline):
            return
        if isinstance(report, Uploaded) and name.at.index >= position.full_backup_index:
            position = replace(
                position, full_backup_index=name.at.index, full_backup_ms=name.time_ms
            )
            progress.move_to(replace(position, manifest=name.stem + MANIFEST))
        if isinstance(report, Verified):
            progress.move_to(replace(position, verified_ms=name.time_ms))
