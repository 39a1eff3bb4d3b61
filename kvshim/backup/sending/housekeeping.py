"""Runs a child process that scans the destination and deletes expired backups. Event loop."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from kvshim.admin.calls import PruneReply
from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.layout.names import PREDECESSOR, cluster_folder
from kvshim.backup.layout.position import Position
from kvshim.backup.sending.host import NotCaughtUp
from kvshim.backup.sending.left_behind import LeftBehind, left_behind
from kvshim.backup.sending.old_ballots import delete_old_ballots
from kvshim.backup.sending.progress import (
    RETRY_SECONDS,
    RETRY_SECONDS_MAX,
    NextTimeline,
    SenderState,
)
from kvshim.backup.sending.resuming import Resumed, label_of, resume
from kvshim.backup.work.job_reports import (
    Failed,
    FoundHistory,
    JobResult,
    OpensOldTimelines,
    RetentionApplied,
    Surveyed,
)
from kvshim.backup.work.jobs import SurveyJob
from kvshim.backup.work.pruning import Pruned
from kvshim.base.errors import KvshimError
from kvshim.base.shortage import is_shortage
from kvshim.logs import LogEvent
from kvshim.store.apply.backup_retention import ClusterRetention
from kvshim.store.backend.last_backup import OLD_COPY_NAME
from raft.backoff import Backoff

SURVEY_SECONDS: Final = 600.0
CHECK_SECONDS: Final = 60.0
"""How often to reload the key file and check that the newest full backup still exists."""

RECHECK_SECONDS: Final = 15.0
"""A cluster that seems stopped may be between two uploads. The interval doubles from this one."""

UNPUBLISHED_SECONDS: Final = 3600.0
"""A rolling upgrade may delay retention this long without a warning."""

OLD_TIMELINES_SECONDS: Final = 24 * 3600.0
_NEVER: Final = float("-inf")


class Housekeeping:
    """Finds where the backups end, notices lost files, and applies the retention.

    `not_deleted`, `key_problem` and `other_clusters` are for `kvshim status`.
    """

    def __init__(self, progress: SenderState) -> None:
        self._progress = progress
        self._host, self._clock = progress.host, progress.clock
        self._locating, self._pruning = asyncio.Lock(), asyncio.Lock()
        self._backoff = Backoff(RETRY_SECONDS, RETRY_SECONDS_MAX)
        self._surveyed_at = self._checked_at = self._opened_old_at = _NEVER
        self._keys_read_at = _NEVER
        self._destination_id = ""
        self._retention: ClusterRetention | None = None
        self._unpublished_since: float | None = None
        self._keys_needed: Sequence[str] = ()
        self._failure = ""
        self.other_clusters: Mapping[str, str] = {}
        """Labels of other histories with this cluster's id, and the markers that dismiss them."""
        self.left_behind: Sequence[LeftBehind] = ()
        """The histories with writes that this cluster lacks."""
        self._reads_all_clusters = True
        self._recheck_seconds = RECHECK_SECONDS / 2

    @property
    def not_deleted(self) -> str:
        """Why old backups are not deleted."""
        since = self._unpublished_since
        if self._retention and since and self._clock.now() > since + UNPUBLISHED_SECONDS:
            return _unpublished(self._retention)
        return self._failure

    @property
    def key_problem(self) -> str:
        """Why the key file cannot decrypt all retained backups."""
        destination = self._progress.destination
        held = {cipher.name for cipher in destination.ciphers}
        lacking = ", ".join(key for key in self._keys_needed if key and key not in held)
        if not lacking:
            return destination.key_error
        if not held:
            return (
                f"earlier backups were encrypted with key {lacking}, but new backups are "
                "unencrypted"
            )
        return f"retained backups need key {lacking}, which is not in --backup-key-file"

    def survey_soon(self) -> None:
        self._surveyed_at = _NEVER

    async def look(self, log_end: int | None = None) -> Surveyed:
        """What the destination holds. Changes nothing. Raises `KvshimError`."""
        await self.probe()
        return await self._read(log_end)

    async def locate(self, surveyed: Surveyed | None = None, *, at_once: bool = False) -> None:
        """Find the position, or prepare a new timeline. Raises `KvshimError`.

        `surveyed` is the result of a recent `look`.
        """
        progress = self._progress
        async with self._locating:
            if progress.position or progress.next_timeline:
                return
            if not at_once and self._backoff.pause_left(progress.clock.now()):
                return
            if surveyed is None:
                await self.probe()
            try:
                surveyed = surveyed or await self._read(None)
                resumed = await self._resume(surveyed)
            except KvshimError:
                self._backoff.fail(self._progress.clock.now())
                raise
            self._backoff.succeed()
            if resumed.position is not None and progress.can_continue(resumed.position):
                assert resumed.found is not None
                time_ms = resumed.found.recorded_ms or resumed.position.time_ms
                progress.move_to(replace(resumed.position, time_ms=time_ms))
            elif progress.position is None:
                begun_ms = None if resumed.found is None else resumed.found.begun_ms
                progress.next_timeline = NextTimeline(surveyed.next_number, begun_ms)

    async def read_keys(self) -> None:
        """Reload the key file.

        All members do, so that any can continue a timeline with a new key.
        """
        if (now := self._clock.now()) >= self._keys_read_at + CHECK_SECONDS:
            self._keys_read_at = now
            with suppress(OSError):  # the file is being replaced
                await self._progress.destination.read_keys()

    async def step(self, *, refreshes: bool) -> None:
        """Run the tasks that are due. Only the sender calls this. See `SurveyJob.refreshes`."""
        progress, now = self._progress, self._clock.now()
        if progress.history is None and progress.position is None:
            return
        if progress.destination.id != self._destination_id:  # another disk lacks what was sent
            self._destination_id = progress.destination.id
            self.survey_soon()
        try:
            if now >= self._checked_at + CHECK_SECONDS:
                self._checked_at = now
                await self._check()
            retention = self._host.retention()
            pause = self._recheck_seconds if self.left_behind else SURVEY_SECONDS
            if retention != self._retention or now >= self._surveyed_at + pause:
                self._recheck_seconds = min(SURVEY_SECONDS, 2 * self._recheck_seconds)
                self._retention, self._surveyed_at = retention, now
                waits = bool(retention.unpublished)
                self._unpublished_since = (self._unpublished_since or now) if waits else None
                await self._survey(dry_run=False, refreshes=refreshes)
                destination = await progress.destination.open()
                await delete_old_ballots(destination, self._host.predecessors())
                self._failure = ""
        except NotCaughtUp:
            self._surveyed_at = now - SURVEY_SECONDS + min(RETRY_SECONDS, SURVEY_SECONDS)
        except Exception as error:  # a backup failure must not affect the node
            reason = progress.reason_for(error)
            if reason != self._failure:
                self._host.logger.warn(LogEvent.BACKUPS_KEPT, reason=reason)
            self._failure = reason
            pause = RETRY_SECONDS if is_shortage(error) else SURVEY_SECONDS / 2
            self._surveyed_at = min(self._surveyed_at, now - SURVEY_SECONDS + pause)

    async def prune(self, *, dry_run: bool) -> PruneReply:
        """Apply the retention now. Raises `KvshimError`."""
        await self._host.caught_up()
        if (retention := self._host.retention()).unpublished:
            raise KvshimError(f"nothing was deleted: {_unpublished(retention)}")
        result = await self._survey(dry_run=dry_run)
        if not dry_run:
            self._failure = ""
        applied = result.find(RetentionApplied)
        done = Pruned() if applied is None else applied.pruned
        return PruneReply(
            full_backups=done.full_backups,
            changes=done.changes,
            size=done.size,
            keep_ms=retention.keep_ms,
            keep_daily_ms=retention.keep_daily_ms,
        )

    async def dismiss(self) -> list[str]:
        """End the warnings about other histories, and return their labels. Raises `KvshimError`."""
        await self._survey(dry_run=True)
        destination = await self._progress.destination.open()
        dismissed = {other.head.label: other.head.dismissal for other in self.left_behind}
        dismissed = dismissed or dict(self.other_clusters)  # until then, status may hide these
        for marker in dismissed.values():
            await destination.put(marker, b"")
        await self._survey(dry_run=True)
        return list(dismissed)

    async def _check(self) -> None:
        """Ask for a survey if the newest full backup has disappeared."""
        progress = self._progress
        if (position := progress.position) is not None and position.manifest:
            destination = await progress.destination.open()
            try:
                if await destination.exists(
                    position.folder(self._host.cluster_id) + position.manifest
                ):
                    return
            except DestinationError:
                return  # the next upload reports the error
            self.survey_soon()

    async def probe(self) -> None:
        """Raise `DestinationError` if the destination is down, without starting a child process."""
        destination = await self._progress.destination.open()
        await destination.exists(cluster_folder(self._host.cluster_id) + PREDECESSOR)

    async def _survey(self, *, dry_run: bool, refreshes: bool = False) -> JobResult:
        progress = self._progress
        async with self._pruning:
            await self.probe()
            if progress.history is None:
                await self._resume(await self._read(None))
            await self._host.caught_up()  # the retention may have been raised
            retention, before = self._host.retention(), progress.position
            job = SurveyJob(progress.job(), dry_run=dry_run, refreshes=refreshes)
            if not retention.unpublished:
                job = replace(job, retention=(retention.keep_ms, retention.keep_daily_ms))
                job = replace(job, scratch=self._scratch())
            result = await self._run(job)
            if result.find(OpensOldTimelines):
                self._opened_old_at = self._clock.now()
            resumed = await self._resume(result.require(Surveyed))
            if before is not None:
                self._correct(before, resumed)
            if result.find(Failed):
                raise KvshimError(result.error)
            return result

    async def _read(self, log_end: int | None) -> Surveyed:
        job = SurveyJob(self._progress.job(), log_end=log_end)
        return (await self._run(job)).require(Surveyed)

    async def _run(self, job: SurveyJob) -> JobResult:
        job = replace(job, all_clusters=self._reads_all_clusters)
        return await self._progress.run_job(job, lambda _: None)

    def _scratch(self) -> str:
        """A temporary file for opening timelines written by 0.2.0; empty except once a day."""
        if self._clock.now() < self._opened_old_at + OLD_TIMELINES_SECONDS:
            return ""
        return str(self._host.log_path.parent / OLD_COPY_NAME)

    async def _resume(self, surveyed: Surveyed) -> Resumed:
        """Update the state from a survey's report. Raises `KvshimError`."""
        progress, histories = self._progress, surveyed.histories
        resumed = await resume(self._host, histories, progress.history)
        await self._host.compared([label_of(self._host, stored) for stored in resumed.left])
        if resumed.lost_revision is not None:  # before any backup of the new history
            await self._host.rolled_back(resumed.lost_revision)
        own = resumed.found
        progress.history = resumed.history
        progress.observe_stamp(0 if own is None else own.stamp_ms)
        self._keys_needed = () if own is None else own.keys
        lineage = [found for found in histories if found is own or self._has_replaced(found)]
        known = {label for found in lineage for label in (found.label, *found.replaced)}
        self.other_clusters = {
            history.label: history.dismissal
            for history in histories
            if history.position and history.label not in known and not history.is_dismissed
        }
        lost = list(left_behind(surveyed.heads, self._host, resumed, self._clock.wall_ms()))
        reported = {other.head.label for other in self.left_behind}
        for label in {other.head.label for other in lost} - reported:
            self._host.logger.warn(
                LogEvent.BACKUPS_LEFT_BEHIND,
                cluster=label,
                advice="kvshim status shows how to compare them, and what to do",
            )
        self.left_behind = lost
        # A cluster that this one replaced may return at any time.
        self._reads_all_clusters = bool(lost or self._host.predecessors())
        return resumed

    def _has_replaced(self, other: FoundHistory) -> bool:
        """Asks the store, since the destination records that only with the first backup."""
        return other.newest is not None and any(
            link.refers_to(self._host.cluster_id, other.history)
            and not link.was_outlived_by(other.newest)
            for link in self._host.predecessors()
        )

    def _correct(self, before: Position, resumed: Resumed) -> None:
        """Compare the survey with what had been sent `before` it began."""
        progress = self._progress
        stored = None if resumed.found is None else resumed.found.position
        position = progress.position
        if position is None or position.timeline != before.timeline:
            return
        if stored and _has_changes_of(stored, before):
            if stored.full_backup_index >= position.full_backup_index:
                progress.move_to(_with_full_backup_of(stored, position))
                return
            if stored.full_backup_index >= before.full_backup_index:
                return
        if stored and stored.timeline > before.timeline:
            progress.move_to(None)  # never continue an older one: 0.2.0 restores the newest
        elif before.full_backup_index:
            self._host.logger.warn(
                LogEvent.BACKUP_FAILED,
                place=progress.destination.shown,
                reason="files have disappeared from the backup destination; uploading them again",
            )
            progress.move_to(None)
            progress.restorable = stored


def _has_changes_of(stored: Position, sent: Position) -> bool:
    return stored.timeline == sent.timeline and stored.at.index >= sent.at.index


def _with_full_backup_of(stored: Position, position: Position) -> Position:
    """The position with the stored full backup, which another member may have made."""
    return replace(
        position,
        full_backup_index=stored.full_backup_index,
        full_backup_ms=stored.full_backup_ms,
        verified_ms=max(stored.verified_ms, position.verified_ms),
        manifest=stored.manifest,
    )


def _unpublished(retention: ClusterRetention) -> str:
    return (
        f"the retention flags of {', '.join(retention.unpublished)} are unknown; start all members "
        "with this version of kvshim, or remove members that no longer exist"
    )
