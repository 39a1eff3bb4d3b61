"""Sends a running member's backups: changes every few seconds, and full backups (`pacing`).

The leader assigns one sender among the members with `--backup-to` (`sender_assignment`). Failures
are reported and retried; the node never waits for backups. Each of the four steps that `run`
repeats has a task of its own, so an unresponsive destination blocks only the step that waits for
it. Event loop.
"""

import asyncio
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from kvshim.admin.calls import PruneReply
from kvshim.admin.status import BackupReport
from kvshim.backup.layout.position import Position
from kvshim.backup.sending.access_check import AccessCheck
from kvshim.backup.sending.change_sender import FRESH_SECONDS_MAX, ChangeSender
from kvshim.backup.sending.configured_destination import ConfiguredDestination
from kvshim.backup.sending.full_backups import FullBackups, UploadResult
from kvshim.backup.sending.host import BackupHost, Clock, NotCaughtUp
from kvshim.backup.sending.housekeeping import Housekeeping
from kvshim.backup.sending.moments import CLOCK_MS_MAX, GAP_MS
from kvshim.backup.sending.newer_backups import LastRun, proof_of_newer_data
from kvshim.backup.sending.progress import SenderState
from kvshim.backup.sending.sender_assignment import AssignmentRequest
from kvshim.backup.work.copier import Copier
from kvshim.backup.work.job_reports import Surveyed
from kvshim.backup.work.jobs import JobRunner
from kvshim.base.component import first_of
from kvshim.base.errors import KvshimError
from kvshim.base.periodic import run_periodically
from kvshim.base.shortage import outlast_shortage
from kvshim.config.model import BackupConfig
from kvshim.logs import LogEvent
from kvshim.store.backend.member_file import WaitNote

TICK_SECONDS: Final = 1.0

NO_LEADER_SECONDS: Final = 3.0
"""A member that gets no answer from a leader for this long sends without an assignment."""

RETRY_SECONDS: Final = 2.0
FAILURE_SECONDS: Final = 60.0
"""A member reports a failure for this long; then the leader may assign it again."""

START_SECONDS_MAX: Final = 5.0
"""How long a sole voter waits for its backup destination before it serves clients."""

OPEN_SECONDS: Final = 12.0
"""The leader is told of a destination that takes longer to open. Less than `KNOWN_SECONDS`."""

TIMELINE_SECONDS_MAX: Final = 20.0
"""How long `backup now` waits for the sender's timeline before it begins its own."""

FLUSH_SECONDS_MAX: Final = 2.5
"""How long a shutdown waits for the last changes to be sent."""


class BackupSender:
    """The sender of one member."""

    def __init__(
        self, config: BackupConfig, host: BackupHost, copier: Copier, clock: Clock, run: JobRunner
    ) -> None:
        self._host = host
        self._clock = clock
        self._copier = copier
        self._destination = ConfiguredDestination(config, host)
        self.progress = SenderState(
            config=config, host=host, clock=clock, run_job=run, destination=self._destination
        )
        self.housekeeping = Housekeeping(self.progress)
        self.full_backups = FullBackups(self.progress, copier, self.housekeeping)
        self.changes = ChangeSender(self.progress)
        self.access = AccessCheck(self.progress)
        self._assigned = asyncio.Event()
        self._answered_at = clock.now()
        self._failed_at = self._tried_at = float("-inf")
        self._send_failure = ""
        self._has_failed_since_send = False
        self._is_failure_transient = False
        self._was_late = False
        self._opening_since = float("inf")
        self.sends = False
        self.failure = ""
        self._failures_total = 0

    # -- state

    @property
    def failures_total(self) -> int:
        return self._failures_total + self.full_backups.failures_total

    @property
    def is_comparison_overdue(self) -> bool:
        """True from a timeout of `look_for_rollback` until there is a result or a failure."""
        return self._was_late and self.progress.history is None and not self.failure

    def report(self) -> BackupReport:
        """This member's backup status, for the leader and `kvshim status`."""
        known, position = self.progress.restorable, self.progress.position
        housekeeping = self.housekeeping
        has_full_backup = position is not None and position.full_backup_index != 0
        return BackupReport(
            member_id=self._host.member_id,
            url=self._destination.shown,
            destination_id=self._destination.id,
            sends=self.sends,
            key=self._destination.key,
            interval_seconds=self.progress.config.send_interval_s,
            lag_seconds=round(self.lag_seconds(), 1),
            sent_ms=0 if known is None else known.restore_point_ms,
            full_backup_ms=0 if known is None else known.full_backup_ms,
            verified_ms=0 if known is None else known.verified_ms,
            awaits_full_backup=known is not None and not has_full_backup,
            unverified=self.full_backups.unverified,
            error=self.failure,
            not_deleted=housekeeping.not_deleted if self.sends else "",
            key_problem=housekeeping.key_problem if self.sends else "",
            other_clusters=tuple(housekeeping.other_clusters) if self.sends else (),
        )

    def lag_seconds(self) -> float:
        """Age of the oldest change that cannot be restored; 0 for a member that does not send.

        Changes are restorable once the first full backup of their timeline is sent.
        """
        position, now_ms = self.progress.position, self._clock.wall_ms()
        if not self.sends:
            return 0.0
        if position is not None and not position.full_backup_index:
            return max(0.0, (now_ms - position.timeline.begun_ms) / 1000)
        oldest = self.progress.moments.first_after(0 if position is None else position.at.index)
        return 0.0 if oldest is None else max(0.0, (now_ms - oldest.time_ms) / 1000)

    # -- running

    async def look_for_rollback(
        self, last_run: LastRun, spent_seconds: float = 0
    ) -> WaitNote | None:
        """Compare the log with the backups, before `run`, which retries and reports a failure.

        Returns the proof if the node must not serve; it has then changed nothing. This start has
        already waited `spent_seconds` for the destination.
        """

        async def look() -> Surveyed:
            async with asyncio.timeout(START_SECONDS_MAX - spent_seconds):
                return await self.housekeeping.look(
                    last_run.log_end if last_run.had_power_cut else None
                )

        if not self._host.can_send():
            return None
        try:
            surveyed = await look()
            if proof := await proof_of_newer_data(self.progress, surveyed, last_run, look):
                return proof
            await self.housekeeping.locate(surveyed)
        except Exception as error:  # a backup failure must not affect the node
            self._was_late = isinstance(error, TimeoutError)
            reason = "no answer in time" if self._was_late else self.progress.reason_for(error)
            self._host.logger.warn(
                LogEvent.ROLLBACK_UNCHECKED, place=self._destination.shown, reason=reason
            )
        return None

    async def run(self) -> None:
        """Send until cancelled."""
        await outlast_shortage(self._copier.clean)
        if self.progress.config.key_file is None:
            self._host.logger.warn(LogEvent.BACKUP_IN_THE_CLEAR, place=self._destination.shown)
        try:
            await first_of(
                run_periodically(partial(self.changes.record_moment, GAP_MS / 1000), TICK_SECONDS),
                run_periodically(self.ask_for_assignment, TICK_SECONDS),
                run_periodically(self.send, TICK_SECONDS, wake=self._assigned.wait),
                run_periodically(self.run_housekeeping, TICK_SECONDS),
            )
        finally:
            await self.full_backups.cancel()

    async def ask_for_assignment(self) -> None:
        """Report to the leader, and learn which member sends and how far it has got."""
        progress, host = self.progress, self._host
        if not host.can_send():
            self.sends = False
            return
        if not (self._destination.id or self.failure):
            await self._report_slow_opening()
            return  # assignment needs the destination's id, which the next send reads
        is_in_touch = progress.moments.reach(self._clock.wall_ms())
        position = progress.position if is_in_touch else None  # others may have sent more
        request = AssignmentRequest(
            self.report(),
            first_index=host.log_status().first_index,
            position=position,
            clock_ms=self._clock.wall_ms(),
            stamp_ms=progress.uptime.stamp_ms,
            mount_point=self._destination.disk.mount_point,
            allows_pacing=self.full_backups.pacing.is_allowed,
        )
        try:
            answer = await host.ask_leader(request)
        except Exception:  # a network error, or no leader
            has_no_leader = self._clock.now() > self._answered_at + NO_LEADER_SECONDS
            self._set_sending(sends=self.sends or has_no_leader)
            return
        self._answered_at = self._clock.now()
        progress.observe_stamp(answer.stamp_ms)
        self.full_backups.pacing.is_allowed_by_all = answer.allows_pacing
        keeps_sending = self.sends and answer.may_send
        if answer.position is not None and not keeps_sending:
            self._follow(answer.position, answer.clock_ms)
        self._set_sending(sends=answer.may_send)

    async def send(self) -> None:
        """Send what is due, if this member is the sender."""
        self._assigned.clear()
        if self._clock.now() >= self._failed_at + RETRY_SECONDS:
            try:
                await self._send()
            except Exception as error:  # a backup failure must not affect the node
                self._send_failure = self.progress.reason_for(error)
                self._is_failure_transient = isinstance(error, NotCaughtUp)
                self._failed_at, self._has_failed_since_send = self._clock.now(), True
                self._failures_total += 1
        self._record_failure(self._send_failure or self.full_backups.failure)

    async def run_housekeeping(self) -> None:
        """Apply retention, even while uploads fail: the destination may be full."""
        if self._destination.id:
            await self.housekeeping.read_keys()
            await self.full_backups.pacing.look_for_repair()
            if self.sends:
                # Monitoring may go by the age of the newest file, so a failure must not be hidden.
                await self.housekeeping.step(refreshes=not self.failure)
            else:
                await self.access.step()

    async def flush(self) -> None:
        """Send the remaining changes after `run` ends, on any member: the sender may be down."""
        if not self._host.can_send():
            return
        try:
            async with asyncio.timeout(FLUSH_SECONDS_MAX):
                destination = await self._destination.open()
                await self.changes.record_moment(FRESH_SECONDS_MAX)  # may drop the position
                await self.housekeeping.locate()
                await self.changes.send(destination, final=True)
            position = self.progress.position
            if position is not None and position.full_backup_index:
                return
            reason = "a full backup is required first"
        except TimeoutError:
            reason = "the backup destination did not respond in time"
        except Exception as error:
            reason = self.progress.reason_for(error)
        if self.sends:
            reason = f"the last changes before shutdown were not backed up: {reason}"
            self._host.logger.warn(
                LogEvent.BACKUP_FAILED, place=self._destination.shown, reason=reason
            )

    # -- admin socket calls; they raise `KvshimError`

    async def back_up_now(self, pin: str = "") -> UploadResult:
        """Take, upload and verify a full backup, even if another member is the sender."""
        self._require_data()
        if pin and (members := self._host.retention().unpublished):
            raise KvshimError(
                f"cannot pin a backup: {', '.join(members)} may run an older kvshim, which would"
                " delete it; finish the upgrade first"
            )
        if self.progress.position is None:
            await self._destination.open()
            await self._wait_for_timeline()
        done = await self.full_backups.make(pin)
        if done.verified and not self.sends:  # no later send will show that the destination works
            self._send_failure = ""
        return done

    async def prune(self, *, dry_run: bool) -> PruneReply:
        """Apply the retention now."""
        self._require_data()
        return await self.housekeeping.prune(dry_run=dry_run)

    async def dismiss(self) -> list[str]:
        """End the warnings about backups that were left behind, and return their labels."""
        self._require_data()
        labels = await self.housekeeping.dismiss()
        await self.ask_for_assignment()  # status shows the report that the leader has
        return labels

    # -- helpers

    def _require_data(self) -> None:
        if not self._host.can_send():
            raise KvshimError("this member has no valid copy of the data: use a healthy voter")

    async def _wait_for_timeline(self) -> None:
        """Wait for the sender's position, or to become the sender.

        Otherwise this member would begin a second timeline, if it has just joined and cannot find
        that position in its own log, or if the sender is just beginning the first.
        """
        deadline = self._clock.now() + TIMELINE_SECONDS_MAX
        await self.ask_for_assignment()
        while not (self.progress.position or self.sends) and self._clock.now() < deadline:
            await asyncio.sleep(TICK_SECONDS)
            await self.ask_for_assignment()

    async def _report_slow_opening(self) -> None:
        """Tell the leader if the destination is slow to open.

        The leader takes a member that stays silent for one without --backup-to.
        """
        self._opening_since = min(self._opening_since, self._clock.now())
        if self._clock.now() >= self._opening_since + OPEN_SECONDS:
            error = f"{self._destination.shown} is still being opened: check its server"
            with suppress(Exception):  # a network error, or no leader
                await self._host.ask_leader(AssignmentRequest(replace(self.report(), error=error)))

    def _set_sending(self, *, sends: bool) -> None:
        if sends and not self.sends:
            self._assigned.set()
            self.housekeeping.survey_soon()
        self.sends = sends

    def _follow(self, position: Position, senders_now_ms: int) -> None:
        """Adopt the sender's position, to continue from it if the sender fails."""
        progress, known = self.progress, self.progress.position
        progress.history = position.history or progress.history
        if (
            known is not None
            and known.timeline == position.timeline
            and (known.at.index, known.time_ms) >= (position.at.index, position.time_ms)
        ):  # this member may have sent more, and going back would record that time as a gap
            progress.move_to(replace(position, at=known.at, time_ms=known.time_ms))
            return
        progress.move_to(position)
        # If this clock is ahead of the sender's, the time in between must become a gap.
        now_ms, moments = self._clock.wall_ms(), progress.moments
        times = [
            position.time_ms,
            *(moment.time_ms for moment in moments.between(0, position.at.index)),
        ]
        is_far_ahead = now_ms > senders_now_ms + CLOCK_MS_MAX
        moments.forget(position.at.index, now_ms if is_far_ahead else min(now_ms, max(times)))

    async def _send(self) -> None:
        progress = self.progress
        destination = await self._destination.open()
        if not self.sends:
            self._forget_failures()
            return
        self._tried_at = self._clock.now()
        progress.check_position()
        await self.housekeeping.locate()
        if progress.next_timeline is not None:
            self._send_failure = ""
        self.full_backups.start_if_due(self._send_failure)
        position = progress.position
        if position is None:
            return
        is_awaited = self.full_backups.awaited_index > position.at.index
        if (is_awaited or self.changes.is_due(position)) and await self.changes.send(destination):
            if self._has_failed_since_send:
                self.full_backups.end_pause()
            self._send_failure, self._has_failed_since_send = "", False

    def _forget_failures(self) -> None:
        """Drop the outdated failures of a member that does not send.

        A leader has relieved this member, so a failure for lack of one is already over.
        """
        is_old = self._clock.now() > self._tried_at + FAILURE_SECONDS
        if is_old or self._is_failure_transient:
            self._send_failure = ""
        if is_old or self.full_backups.is_failure_transient:
            self.full_backups.failure = ""

    def _record_failure(self, reason: str) -> None:
        if reason == self.failure:
            return
        shown = self._destination.shown
        if reason:
            self._host.logger.warn(LogEvent.BACKUP_FAILED, place=shown, reason=reason)
        elif self.sends:  # another member only stops reporting; it has not tried again
            self._host.logger.info(LogEvent.BACKUP_WELL, place=shown)
        keeps_failing = bool(reason and self.failure)
        if not keeps_failing:
            self.housekeeping.survey_soon()
        self.failure = reason
