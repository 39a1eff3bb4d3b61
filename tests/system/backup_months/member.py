"""One member: the product's sender and log, with clocks that may be wrong."""

import asyncio
from contextlib import suppress
from contextvars import ContextVar
from types import SimpleNamespace

from kvshim.backup.layout.changes import TimeMark
from kvshim.backup.sending.member_host import MemberHost
from kvshim.backup.sending.sender import BackupSender
from kvshim.backup.sending.sender_assignment import SenderAssignment
from kvshim.backup.work.copier import Copier
from kvshim.backup.work.job_reports import Failed, JobResult
from kvshim.backup.work.jobs import decode_job, encode_job
from kvshim.backup.worker import run_job
from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.context import OutdatedData
from kvshim.config.model import BackupConfig
from raft.interface import Index, LogStatus, Membership, ProposalDropped, Term
from raft.storage.log_storage import LogStorage
from tests.system.backup_months.bucket import Connection, JobKilled
from tests.system.backup_months.model import Period
from tests.system.backup_months.virtual_time import true_ms

COPY_SECONDS = 3600.0
SEND_SECONDS = 4.0
LATENCY_SECONDS_MAX = 0.02

CONNECTION = ContextVar("connection")
"""What `open_destination` gives to the calling member."""


class Member(MemberHost):
    """The `BackupHost`, `Clock` and logger of a sender. Members share their cluster's store."""

    def __init__(self, cluster, number, flags, secret, offset_ms):
        self.cluster, self.number, self.flags = cluster, number, flags
        self.cluster_id, self.member_id, self.logger = cluster.id, number, self
        self.directory = cluster.world.new_directory()
        self.log_path = self.directory / "raft.db"
        self.log = self.task = self.sender = self.clock = None
        self.is_cut_off = False
        self.set_clock(offset_ms)
        self.set_key(secret)
        self.begin_log()
        self._corruption_handler = SimpleNamespace(is_replacing=False, is_withdrawn=False)
        self._context = SimpleNamespace(
            store=cluster.store,
            config=SimpleNamespace(backup_retention=flags),
            registry=SimpleNamespace(own_id=number, holders=[SimpleNamespace(id=number)]),
            alarms=SimpleNamespace(own_corrupt=False),
            outdated=OutdatedData(),
        )

    def __repr__(self):
        return f"{self.cluster.life}.{self.number % 1000}"

    @property
    def is_connected(self):
        return self.task is not None and not self.is_cut_off

    @property
    def has_leader(self):
        return self.is_connected and self.cluster.leader is not None

    # -- what happens to it

    def set_clock(self, offset_ms):
        before, self.clock = self.clock, Period(offset_ms, true_ms())
        if before is not None:
            before.to_ms = true_ms()
            self.cluster.life.clock_steps.append((before, self.clock))
        self.cluster.life.clocks.append(self.clock)

    def set_key(self, secret):
        self.secret = secret
        (self.directory / "key").touch(0o600)
        (self.directory / "key").write_text(secret or "")

    def begin_log(self):
        """As after a snapshot."""
        if self.log is not None:
            self.log.close()
        for path in self.directory.glob("raft*"):
            path.unlink()
        store = self.cluster.store
        index, term = Index(store.applied_index), Term(store.applied_term)
        self.log = LogStorage.open(self.log_path)
        self.log.bootstrap(
            self.cluster_id, self.number, compacted_index=index, compacted_term=term, term=term
        )

    def start(self):
        key_file = self.directory / "key" if self.secret else None
        config = BackupConfig("s3://unused", key_file, COPY_SECONDS, SEND_SECONDS)
        copier = Copier(self.directory, self.log_path, self.cluster.store, lambda: 0, list)
        self._booted_ms = true_ms() - self.cluster.world.chance.randrange(1, 10**8)
        self.assignment = SenderAssignment(self.number, asyncio.get_running_loop().time)
        self.sender = BackupSender(config, self, copier, self, self._run_job)
        self.task = self.call(self.sender.run())

    def call(self, coroutine):
        """Run it in this member's process."""
        CONNECTION.set(self._connection(is_job=False))
        return asyncio.create_task(coroutine)

    async def kill(self):
        task, self.task = self.task, None
        if task is not None:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task

    async def stop(self):
        self.task.cancel()
        with suppress(asyncio.CancelledError):
            await self.task
        await self.call(self.sender.flush())
        self.task = None

    def note_skipped(self, skipped_ms):
        """Fakes the moments of a skipped quiet stretch: each would only have replaced the last."""
        moments = self.sender.progress.moments
        if self.has_leader and (last := moments.newest) is not None:
            moments.newest = TimeMark(last.time_ms + skipped_ms, last.index)

    def _connection(self, *, is_job):
        return Connection(self.cluster.world.bucket, self, is_job=is_job)

    async def _run_job(self, job, on_report):
        reports = []

        def report(sent):
            reports.append(sent)
            on_report(sent)

        try:
            place = self._connection(is_job=True)
            await run_job(decode_job(encode_job(job)), place, report, self.now)
        except KvshimError as error:
            reports.append(Failed(str(error)))
        except JobKilled:
            reports.append(Failed("the backup process exited with code -9"))
        return JobResult(reports)

    # -- `Clock`

    def wall_ms(self):
        return true_ms() + self.clock.offset_ms

    def now(self):
        return (true_ms() - self._booted_ms) / 1000

    # -- `Logger`

    def info(self, event, **fields):
        self.cluster.world.trace(f"{self}: {event} {fields}")

    warn = info

    def error(self, event, **fields):
        self.cluster.world.errors.append(fields.get("exc_info") or AssertionError(event, fields))

    # -- the part of `BackupHost` that needs Raft or the network

    def log_status(self):
        log, own = self.log, self.number
        last = log.last_index
        return LogStatus(own, own, log.last_term, log.first_index, last, last, Membership())

    def log_bytes_written(self):
        return 0

    def cluster_version(self):
        return self.cluster.version

    async def read_index(self):
        await asyncio.sleep(self.cluster.world.bucket.chance.random() * LATENCY_SECONDS_MAX)
        if not self.has_leader:
            raise ProposalDropped("no leader")
        return Index(self.cluster.store.applied_index)

    async def caught_up(self):
        if not self.has_leader:
            raise KvshimError("the cluster has no leader")

    async def ask_leader(self, request):
        await self.read_index()
        return self.cluster.leader.assignment.ask(request)

    def left_histories(self):
        return ()

    async def compared(self, left):
        pass

    async def rolled_back(self, lost_revision):
        pass

    async def record_full_backup(self, revision, destination):
        pass
