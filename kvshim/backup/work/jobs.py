"""The jobs that a node gives to a child process (`kvshim.backup.worker`), and running them.

The node writes the job, keys included, as one line of JSON to the child's stdin. The child answers
on stdout with the reports of `kvshim.backup.work.job_reports`. Event loop.
"""

import asyncio
import json
import logging
import signal
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Annotated

from kvshim.backup.destination.destinations import local_paths
from kvshim.backup.layout.markers import HistoryId
from kvshim.backup.layout.names import EntryName, FullBackupName
from kvshim.backup.work.job_reports import (
    Failed,
    JobReport,
    JobResult,
    OnReport,
    Uploaded,
    decode_report,
)
from kvshim.base.child import Child, running_child
from kvshim.base.child_process import python_command, python_replaced
from kvshim.base.heap import trim_heap
from kvshim.base.json_values import Key, from_json, to_json


@dataclass(frozen=True, slots=True)
class Uptime:
    """The highest running time that a member has seen stamped on a full backup, and when."""

    stamp_ms: int = 0
    seen_at: float | None = None
    """By the machine's monotonic clock."""

    def seeing(self, stamp_ms: int, now: float) -> Uptime:
        """The state after observing `stamp_ms`."""
        return Uptime(stamp_ms, now) if stamp_ms > self.stamp_ms else self

    def now_ms(self, newest_ms: int, now: float) -> int:
        """The cluster's running time, given the newest stamp in the destination.

        If another member has stamped a backup since, the time elapsed after that is unknown.
        """
        if self.seen_at is None or newest_ms > self.stamp_ms:
            return newest_ms
        return self.stamp_ms + int((now - self.seen_at) * 1000)


@dataclass(frozen=True, slots=True)
class Job:
    """The parameters that all jobs share."""

    url: str
    destination_id: Annotated[str, Key("place_id")]
    secrets: Sequence[str]
    """The first one is used for new backups."""
    cluster_id: int
    founding: int
    fork: int | None
    """None until the member knows which history is its own."""
    stamp_ms: int
    seen_at: float | None

    @property
    def uptime(self) -> Uptime:
        return Uptime(self.stamp_ms, self.seen_at)

    @property
    def history(self) -> HistoryId | None:
        return None if self.fork is None else HistoryId(self.founding, self.fork)


@dataclass(frozen=True, slots=True)
class UploadJob:
    """Upload and verify the full backup at `path`.

    `hashes` are the members' hashes at its revision, each with the compact revision that it covers.
    """

    job: Job
    cluster_version: int
    timeline: tuple[int, int]
    entry: tuple[int, int, int]
    time_ms: int
    path: str
    hashes: Sequence[tuple[int, int]]
    send_seconds: float = 0.0
    pin: str = ""
    not_compared: str = ""
    """Why no hash came in time. The backup then does not count as verified."""

    @property
    def name(self) -> FullBackupName:
        """The name of the full backup."""
        return FullBackupName(EntryName(*self.entry), self.time_ms)


@dataclass(frozen=True, slots=True)
class ReadBackJob:
    """Check a timeline's changes after its newest full backup, up to the entry `last_index`."""

    job: Job
    timeline: tuple[int, int]
    after: tuple[int, int, int] | None
    """The entry up to which they are checked already."""
    last_index: int


@dataclass(frozen=True, slots=True)
class SurveyJob:
    """Find the end of the cluster's backups and, given a `retention`, delete expired ones."""

    job: Job
    retention: tuple[int, int] | None = None
    dry_run: bool = False
    scratch: str = ""
    """A temporary file for opening a full backup of 0.2.0."""
    all_clusters: bool = False
    """Also read the backups of other cluster ids."""
    refreshes: bool = False
    """Keep the files that the cluster needs at any age from jobs that delete old files."""
    log_end: int | None = None
    """The member's last entry, if it asks for `FoundHistory.ahead_ms`."""


@dataclass(frozen=True, slots=True)
class RebuildJob:
    """Write the store to `target`, from the backups and the log up to the entry `committed`."""

    url: str
    key_file: str
    log_path: str
    cluster_id: int
    committed: int
    target: str


type SenderJob = UploadJob | ReadBackJob | SurveyJob
type AnyJob = SenderJob | RebuildJob
type JobRunner = Callable[[SenderJob, OnReport], Awaitable[JobResult]]


def encode_job(job: AnyJob) -> bytes:
    """The job as a line of JSON."""
    return json.dumps(to_json(job)).encode() + b"\n"


def decode_job(line: bytes) -> AnyJob:
    """The inverse of `encode_job`."""
    values = json.loads(line)
    if "target" in values:
        return from_json(RebuildJob, values)
    if "last_index" in values:
        return from_json(ReadBackJob, values)
    return from_json(UploadJob, values) if "path" in values else from_json(SurveyJob, values)


async def run_in_child(job: AnyJob, on_report: OnReport) -> JobResult:
    """Run a job in a child process, and pass each report to `on_report` as it arrives."""
    reports: list[JobReport] = []
    command = python_command("kvshim.backup.worker")
    url = job.url if isinstance(job, RebuildJob) else job.job.url
    if isinstance(job, UploadJob):
        # The copy has left free memory. A small backup is over before the node's timer returns it.
        trim_heap()
    try:
        # stdin stays open: the child exits when it closes.
        async with running_child(command, encode_job(job), *local_paths(url)) as child:
            code = await _follow(child, reports, on_report)
    except FileNotFoundError as error:
        return JobResult([Failed(python_replaced() or str(error))])
    if code or not reports:  # an error that the job reported itself comes first
        reports.append(Failed(python_replaced() or _exit_reason(code)))
    return JobResult(reports)


def _exit_reason(code: int | None) -> str:
    if code == -signal.SIGKILL:
        return (
            "the backup process was killed: check whether the machine or the container ran out of"
            " memory"
        )
    return f"the backup process exited with code {code}"


async def _follow(child: Child, reports: list[JobReport], on_report: OnReport) -> int | None:
    """Collect the child's reports until it ends. Returns its exit code, if it can exit."""
    logging_stderr = asyncio.create_task(_log_stderr(child.stderr))
    try:
        async for line in child.stdout:
            if (report := decode_report(line)) is not None:
                reports.append(report)
                on_report(report)
                if isinstance(report, Uploaded):  # the verification needs the most memory
                    trim_heap()
        await logging_stderr
        return await child.reap()
    finally:
        logging_stderr.cancel()


async def _log_stderr(stderr: asyncio.StreamReader) -> None:
    """Log what Python or a library prints in the child (`kvshim.node.python_output`)."""
    while text := await stderr.read(1 << 16):
        if not python_replaced():  # the traceback of a failed import would hide the cause
            logging.getLogger("backup uploader").warning(text.decode(errors="replace"))
