"""Callbacks for the lower components, which write log lines and metrics.

Each method says on which thread it runs. All are quick.
"""

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass, field

from kvshim.base.types import Revision
from kvshim.cluster.upkeep.alarms import alarm_name
from kvshim.logs import LogEvent, Logger
from kvshim.metrics.registry import Metrics
from kvshim.node.failed_snapshots import FailedSnapshots
from kvshim.node.slow_disk import SlowDisk
from kvshim.store.apply.generations import REJECTED
from kvshim.store.apply.hooks import BatchTiming
from kvshim.store.apply.outcome import AlarmChanged
from kvshim.store.mvcc.scrub import Damage
from raft.options import SlowLeadership


@dataclass(frozen=True, slots=True)
class Reports:
    """`slow_apply_seconds` is `--warning-apply-duration`; `disk` says where the log is."""

    logger: Logger
    metrics: Metrics
    slow_apply_seconds: float
    member_id: str = ""
    disk: str = ""
    slow_disk: SlowDisk = field(default_factory=SlowDisk)
    store_doubted: asyncio.Event = field(default_factory=asyncio.Event)
    failed_snapshots: FailedSnapshots = field(default_factory=FailedSnapshots)

    def fsynced(self, seconds: float) -> None:
        """The log thread made a batch durable."""
        self.metrics.disk.wal_fsync_seconds.observe(seconds)
        median = self.slow_disk.slow_median(seconds)
        if median is not None:
            self.logger.warn(
                LogEvent.SLOW_DISK,
                member_id=self.member_id,
                disk=self.disk,
                median_seconds=round(median, 3),
            )

    def sync_seconds(self) -> float:
        """How long the log's last write took; log thread."""
        return self.slow_disk.newest_seconds

    def snapshot_sent(self, member: int, index: int, reason: str) -> None:
        """A snapshot for another member arrived, or did not; event loop."""
        member_id = f"{member:x}"
        self.failed_snapshots.note(member, reason)
        if REJECTED in reason:
            self.store_doubted.set()
        if reason:
            self.logger.warn(LogEvent.SNAPSHOT_FAILED, member_id=member_id, reason=reason)
        else:
            self.logger.info(LogEvent.SNAPSHOT_SENT, member_id=member_id, index=index)

    def slow_fsync(self, seconds: float) -> None:
        """The log thread waited long for the disk."""
        self.logger.warn(LogEvent.SLOW_FSYNC, took_seconds=round(seconds, 3))

    def disk_hangs(self, seconds: float) -> None:
        """The log thread is still waiting for the disk; event loop."""
        self.logger.warn(
            LogEvent.DISK_HANGS,
            member_id=self.member_id,
            disk=self.disk,
            waited_seconds=round(seconds, 1),
        )

    def slow_leadership(self, ended: SlowLeadership) -> None:
        """A slow disk has cost this member its leadership; log thread."""
        self.slow_disk.note_lost_leadership(ended)
        self.logger.warn(
            LogEvent.SLOW_LEADER,
            disk=self.disk,
            write_seconds=round(ended.write_seconds, 3),
            others_seconds=round(ended.others_seconds, 3),
        )

    def log_conflict(self, reason: str) -> None:
        """The log thread found a leader that lacks committed entries."""
        self.logger.error(
            LogEvent.COMMITTED_LOST,
            reason=reason,
            advice="keep all data directories, and choose which side's data to continue with: see"
            ' "Split brain" in docs/recovery.md',
        )

    def log_refilled(self) -> None:
        """The log thread has restored the entries that were lost to damage."""
        self.logger.info(LogEvent.LOG_REFILLED)

    def gave_way(self) -> None:
        """This member has stepped down, because it could not commit."""
        self.logger.warn(LogEvent.GAVE_WAY)

    def applied(self, timing: BatchTiming) -> None:
        """A batch is applied; the thread that applied it."""
        self.metrics.apply.batch_seconds.observe(timing.seconds)
        self.metrics.apply.batch_size.observe(timing.entries)
        for seconds in timing.commit_seconds:
            self.metrics.disk.backend_commit_seconds.observe(seconds)
        if timing.seconds > self.slow_apply_seconds:
            self.metrics.server.slow_apply.total += 1
            took = round(timing.seconds, 3)
            self.logger.warn(LogEvent.SLOW_APPLY, took_seconds=took, entries=timing.entries)

    def entry_unreadable(self, index: int) -> None:
        """An entry could not be read, here as on every member; the thread that applied it."""
        self.logger.warn(LogEvent.ENTRY_UNREADABLE, index=index)

    def compacted(self, revision: Revision) -> None:
        """The apply thread removed the last row of a compaction."""
        self.logger.info(LogEvent.COMPACTION_FINISHED, compact_revision=revision)

    def compaction_failed(self, revision: Revision, reason: str) -> None:
        """An automatic compaction was refused; event loop."""
        self.logger.warn(LogEvent.AUTO_COMPACTION_FAILED, revision=revision, error=reason)

    def checkpointed(self, seconds: float) -> None:
        """The checkpoint thread finished a checkpoint, possibly a partial one."""
        self.metrics.disk.checkpoint_seconds.observe(seconds)

    def wal_pinned(self, seconds: float, wal_bytes: int) -> None:
        """The checkpoint thread cannot reset the WAL because of another program."""
        self.logger.warn(
            LogEvent.WAL_PINNED, file="kv.db", seconds=round(seconds, 1), wal_bytes=wal_bytes
        )

    def log_wal_pinned(self, wal_bytes: int) -> None:
        """The log thread cannot reset its WAL because of another program."""
        self.logger.warn(LogEvent.WAL_PINNED, file="raft.db", wal_bytes=wal_bytes)

    def log_wal_released(self) -> None:
        """The log thread can reset its WAL again."""
        self.logger.info(LogEvent.WAL_RELEASED, file="raft.db")

    def wal_released(self, seconds: float) -> None:
        """The checkpoint thread can reset the WAL again."""
        self.logger.info(LogEvent.WAL_RELEASED, file="kv.db", seconds=round(seconds, 1))

    def damaged(self, found: Iterable[Damage]) -> None:
        """The scrub found damage; event loop."""
        for damage in found:
            self.logger.error(LogEvent.DAMAGE_FOUND, place=damage.location, reason=damage.reason)

    def alarm_changed(self, change: AlarmChanged, advice: str) -> None:
        """An alarm was raised or cleared somewhere in the cluster; event loop."""
        fields = {"alarm": alarm_name(change.alarm), "member_id": f"{change.member:x}"}
        if change.raised:
            self.logger.warn(LogEvent.ALARM_RAISED, **fields, advice=advice)
        else:
            self.logger.warn(LogEvent.ALARM_CLEARED, **fields)
