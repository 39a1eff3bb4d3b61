"""A member's view of its cluster's backups, shared by the parts of its sender. Event loop."""

from dataclasses import dataclass, field
from typing import Final

from kvshim.backup.layout.markers import HistoryId
from kvshim.backup.layout.position import Position
from kvshim.backup.sending.configured_destination import ConfiguredDestination
from kvshim.backup.sending.host import BackupHost, Clock
from kvshim.backup.sending.moments import CLOCK_MS_MAX, Moments
from kvshim.backup.work.jobs import Job, JobRunner, Uptime
from kvshim.base.child_process import python_replaced
from kvshim.base.errors import KvshimError
from kvshim.config.model import BackupConfig
from kvshim.logs import LogEvent
from raft.interface import LogError

RETRY_SECONDS: Final = 5.0
RETRY_SECONDS_MAX: Final = 60.0


@dataclass(frozen=True, slots=True)
class NextTimeline:
    """What a survey determined for the next timeline."""

    number: int
    history_begun_ms: int | None


@dataclass(slots=True)
class SenderState:
    """The sender's state. Without `position` or `next_timeline`, a survey must run first."""

    config: BackupConfig
    host: BackupHost
    clock: Clock
    run_job: JobRunner
    destination: ConfiguredDestination
    moments: Moments = field(default_factory=Moments)
    history: HistoryId | None = None
    position: Position | None = None
    next_timeline: NextTimeline | None = None
    uptime: Uptime = field(default_factory=Uptime)
    restorable: Position | None = None
    """The last position that had a full backup."""

    def move_to(self, position: Position | None) -> None:
        self.position, self.next_timeline = position, None
        if position is not None and position.full_backup_index:
            self.restorable = position

    def can_continue(self, position: Position) -> bool:
        """May this member add to the position's timeline?

        A timeline has one key, one cluster version, and increasing times.
        """
        return (
            position.key == self.destination.key
            and position.cluster_version >= self.host.cluster_version()
            and position.time_ms <= self.clock.wall_ms() + CLOCK_MS_MAX
        )

    def check_position(self) -> Position | None:
        """Drop the position if it cannot be continued, and return the current one."""
        if self.position is not None and not self.can_continue(self.position):
            self.move_to(None)
        return self.position

    def invalidate_position(self) -> None:
        """Drop the position after losing contact with the leader: others may have sent more.

        Continuing from the old position would record the period that they covered as a gap.
        """
        if self.position is not None and self.position.full_backup_index:
            self.move_to(None)

    def observe_stamp(self, stamp_ms: int) -> None:
        self.uptime = self.uptime.seeing(stamp_ms, self.clock.now())

    def job(self) -> Job:
        """The common parameters of a job for the child process."""
        destination = self.destination
        return Job(
            url=destination.url,
            destination_id=destination.id,
            secrets=[cipher.key for cipher in destination.ciphers],  # deriving one takes 64 MiB
            cluster_id=self.host.cluster_id,
            founding=self.host.founding(),
            fork=None if self.history is None else self.history.fork,
            stamp_ms=self.uptime.stamp_ms,
            seen_at=self.uptime.seen_at,
        )

    def reason_for(self, error: BaseException) -> str:
        """An error's message for `kvshim status`. A bug is logged with its traceback."""
        if isinstance(error, KvshimError | LogError | OSError):
            return str(error) or type(error).__name__
        if isinstance(error, ImportError) and (reason := python_replaced()):
            return reason
        self.host.logger.error(LogEvent.FAULT, where="backups", exc_info=error)
        return f"unexpected error: {error!r}"
