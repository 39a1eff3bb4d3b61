"""Two members' senders on one log, with intervals of milliseconds instead of seconds."""

import asyncio
import random
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from kvshim.backup.destination.destinations import DestinationError, StoredFile
from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout import catalog
from kvshim.backup.sending import configured_destination
from kvshim.backup.sending.sender import BackupSender
from kvshim.backup.sending.sender_assignment import Assignment, AssignmentRequest, SenderAssignment
from kvshim.backup.work.copier import Copier
from kvshim.backup.work.job_reports import (
    Failed,
    JobReport,
    JobResult,
    OnReport,
    decode_report,
    encode_report,
)
from kvshim.backup.work.jobs import SurveyJob, UploadJob, decode_job, encode_job
from kvshim.backup.worker import run_job
from kvshim.base.errors import KvshimError, RevisionCompacted
from kvshim.cluster.membership.integrity_messages import (
    HashReply,
)
from kvshim.config.model import BackupConfig
from kvshim.store.apply.backup_retention import (
    KEEP_DAILY_MS_DEFAULT,
    KEEP_MS_DEFAULT,
    ClusterRetention,
)
from kvshim.store.mvcc.store_hash import hash_content
from raft.interface import Index, LogStatus, Membership, Term
from tests.support.backups import Source
from tests.support.waiting import async_wait_until

SETTLE_SECONDS_MAX = 30.0


class Flaky:
    """A place that fails at random, before or after it did its work."""

    def __init__(self, place: Folder, chance: random.Random) -> None:
        self._place = place
        self._chance = chance
        self.share = 0.0

    @property
    def id(self) -> str:
        return self._place.id

    async def pages(self, *arguments: str, **named: str) -> AsyncIterator[list[StoredFile]]:
        self._fail_at_random("503")
        async for page in self._place.pages(*arguments, **named):
            yield page
            self._fail_at_random("the connection was cut")

    def _fail_at_random(self, reason: str) -> None:
        if self.share and self._chance.random() < self.share:
            raise DestinationError(reason)

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._place, name)

        async def call(*arguments: Any, **named: Any) -> Any:
            self._fail_at_random("503")
            done = await method(*arguments, **named)
            self._fail_at_random("the connection was cut")
            return done

        return call


class KeptLog:
    """A logger that keeps (event, fields), and fails the test at a bug."""

    def __init__(self) -> None:
        self.lines: list[tuple[str, dict[str, Any]]] = []

    def info(self, event: str, **fields: Any) -> None:
        self.lines.append((event, fields))

    warn = info

    def error(self, event: str, **fields: Any) -> None:
        pytest.fail(f"{event}: {fields}")


class Member:
    """A member that may send: the `BackupHost` and `Clock` of its sender, on a `Source`."""

    def __init__(
        self, number: int, source: Source, place: Flaky, assignment: SenderAssignment
    ) -> None:
        self.number, self.source, self.place, self.assignment = number, source, place, assignment
        self.directory = source.directory / f"member-{number}"
        self.directory.mkdir()
        self.log_path = source.directory / "raft.db"
        self.cluster_id, self.member_id = source.cluster_id, number
        self.logger = KeptLog()
        self.copy_seconds = 0.3
        self.store_bytes = 0
        self.send_seconds = 0.01
        self.key_file: Path | None = None
        self.kept = ClusterRetention(KEEP_MS_DEFAULT, KEEP_DAILY_MS_DEFAULT, ())
        self.founding_id = 0xF1
        self.uptime_skipped = 0.0
        """Seconds that the monotonic clock is ahead."""
        self.uncommitted = 0
        self.hashes = [self._hashed]
        self.bytes_written = 0
        self.jobs: list[UploadJob | SurveyJob] = []
        self.sender: BackupSender | None = None
        self.task: asyncio.Task[None] | None = None

    def make_sender(self) -> BackupSender:
        config = BackupConfig("s3://unused", self.key_file, self.copy_seconds, self.send_seconds)
        store = self.source.store
        copier = Copier(
            self.directory, self.log_path, store, lambda: self.store_bytes, lambda: self.hashes
        )
        self.sender = BackupSender(config, self, copier, self, self._run_job)
        return self.sender

    def start(self) -> None:
        self.task = asyncio.create_task(self.make_sender().run())

    async def kill(self) -> None:
        if self.task is not None:
            self.task.cancel()
            with suppress(asyncio.CancelledError):
                await self.task
        self.task = None

    async def run_job(self, job: UploadJob | SurveyJob, on_report: OnReport) -> JobResult:
        """As the child process does."""
        self.jobs.append(job)
        reports: list[JobReport] = []

        def report(sent: JobReport) -> None:
            reports.append(decode_report(encode_report(sent)))
            on_report(reports[-1])

        try:
            await run_job(decode_job(encode_job(job)), self.place, report, self.now)
        except KvshimError as error:
            report(Failed(str(error)))
        return JobResult(reports)

    async def _run_job(self, job: UploadJob | SurveyJob, on_report: OnReport) -> JobResult:
        return await self.run_job(job, on_report)  # which a test may replace

    def _hashed(self, revision: int) -> HashReply:
        try:
            found = hash_content(self.source.store, revision)
        except RevisionCompacted:
            return HashReply(refused="compacted")
        return HashReply(found.hash, found.compact_revision)

    # -- `Clock`

    def wall_ms(self) -> int:
        return self.source.time_ms

    def now(self) -> float:
        return time.monotonic() + self.uptime_skipped

    # -- `BackupHost`

    def log_status(self) -> LogStatus:
        own, last = self.number, Index(self.source.index)
        first, committed = self.source.log.first_index, Index(last - self.uncommitted)
        return LogStatus(own, own, Term(2), first, last, committed, Membership())

    def log_bytes_written(self) -> float:
        return self.bytes_written

    async def read_index(self) -> Index:
        return Index(self.source.index)

    def cluster_version(self) -> int:
        return self.source.cluster_version

    def founding(self) -> int:
        return self.founding_id

    def predecessors(self) -> list:
        return []

    def restored_from(self) -> int:
        return 0

    def retention(self) -> ClusterRetention:
        return self.kept

    async def caught_up(self) -> None:
        pass

    async def extend_log(self) -> None:
        self.source.write(1)

    def can_send(self) -> bool:
        return True

    async def ask_leader(self, request: AssignmentRequest) -> Assignment:
        return self.assignment.ask(request)

    def left_histories(self):
        return ()

    async def compared(self, left):
        pass

    async def rolled_back(self, lost_revision: int) -> None:
        pass

    async def record_full_backup(self, revision: int, destination: str) -> None:
        pass


def send_to(place: Flaky, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make `place` the destination of all senders, and shorten their intervals to milliseconds."""

    async def opened(_url: str, **_node: Path) -> Flaky:
        return place

    monkeypatch.setattr(configured_destination, "open_destination", opened)
    for name, value in {
        "sending.sender.TICK_SECONDS": 0.002,
        "sending.sender.NO_LEADER_SECONDS": 0.05,
        "sending.sender.RETRY_SECONDS": 0.005,
        "sending.sender.FAILURE_SECONDS": 0.05,
        "sending.progress.RETRY_SECONDS": 0.005,
        "sending.progress.RETRY_SECONDS_MAX": 0.02,
        "sending.housekeeping.CHECK_SECONDS": 0.05,
        "sending.housekeeping.SURVEY_SECONDS": 0.2,
        "sending.pacing.REPAIR_CHECK_SECONDS": 0.05,
        "work.copier.SPARE_BYTES": 0,
        "work.copier._POLL_SECONDS": 0.002,
        "work.full_backup_upload._POLL_SECONDS": 0.005,
        "work.full_backup_upload.CHANGES_SECONDS_MAX": 1.0,
        "sending.sender_assignment.SILENT_SECONDS": 0.2,
        "sending.sender_assignment.GATHER_SECONDS": 0.01,
    }.items():
        monkeypatch.setattr(f"kvshim.backup.{name}", value)


async def settled(members: Iterable[Member], source: Source) -> None:
    """Wait until a restore of the newest state has all entries."""

    async def is_complete() -> bool:
        return await newest(source) == source.index

    def reports() -> object:
        return source.index, [member.sender.report() for member in members if member.sender]

    await async_wait_until(is_complete, SETTLE_SECONDS_MAX, reports, every=0.01)


async def newest(source: Source) -> int:
    """The last entry that the last timeline with a full backup can restore."""
    whole = [
        each
        for each in await catalog.timelines(source.place, source.cluster_id)
        if each.full_backups
    ]
    return whole[-1].end[0].index if whole else 0
