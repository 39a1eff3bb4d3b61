"""Connects the backup sender to a running member. Event loop."""

import asyncio
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, Protocol

from kvshim.admin.status import Cause
from kvshim.advice.detection import own_machine
from kvshim.advice.node_setup import NodeSetup
from kvshim.backup.layout.markers import Predecessor
from kvshim.backup.layout.names import REHEARSAL
from kvshim.backup.layout.predecessors import predecessors_of, restored_from
from kvshim.backup.sending.host import NotCaughtUp, SystemClock
from kvshim.backup.sending.left_behind import LeftBehind, warning
from kvshim.backup.sending.newer_backups import LastRun
from kvshim.backup.sending.resuming import LEADER_SECONDS_MAX
from kvshim.backup.sending.sender import BackupSender
from kvshim.backup.sending.sender_assignment import Assignment, AssignmentRequest, SenderAssignment
from kvshim.backup.work.copier import Copier, HashSource
from kvshim.backup.work.job_reports import JobResult, OnReport, Verified
from kvshim.backup.work.jobs import AnyJob, UploadJob, run_in_child
from kvshim.base.errors import CorruptStore, KvshimError, RequestError, StorageError
from kvshim.base.json_values import from_json
from kvshim.cluster.integrity.content_hash import ContentHash
from kvshim.cluster.integrity.corruption_handler import CorruptionHandler
from kvshim.cluster.integrity.store_check import check_store
from kvshim.cluster.membership.context import MemberContext, own_name
from kvshim.cluster.membership.integrity_messages import (
    HashReply,
    HashRequest,
)
from kvshim.cluster.membership.member_calls import BACKUP_ASSIGNMENT, BACKUP_HASH
from kvshim.cluster.membership.peers import Peers
from kvshim.config.model import BackupConfig
from kvshim.logs import LogEvent
from kvshim.pb.kvshim.command_pb2 import HistoryLostRequest, HistoryLostResponse
from kvshim.store.apply.backup_retention import ClusterRetention, retention_of
from kvshim.store.apply.commands import Command
from kvshim.store.apply.members import founding_of
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.last_backup import BackupRecord, record_backup
from kvshim.store.backend.member_file import MemberNote, accept_newer, change_member, read_member
from kvshim.store.mvcc.revision_jump import first_revision
from raft.interface import Index, LogStatus, ProposalDropped

_ELECTION_POLL_SECONDS: Final = 0.1


class LogFiles(Protocol):
    """The part of a member's storage that backups read."""

    @property
    def data_dir(self) -> DataDir: ...

    def log_bytes_written(self) -> float: ...


class MemberHost:
    """The `BackupHost` of a running member."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        corruption_handler: CorruptionHandler,
        storage: LogFiles,
        assignment: SenderAssignment,
    ) -> None:
        self._context = context
        self._peers = peers
        self._corruption_handler = corruption_handler
        self._storage = storage
        self._assignment = assignment
        self.cluster_id = context.cluster_id
        self.member_id: int = context.registry.own_id
        self.log_path = storage.data_dir.raft_path
        self.logger = context.logger
        note = read_member(context.data_dir) or MemberNote()
        self._left = set(note.accepted)
        self.last_run = LastRun(
            context.log.status().last_index, note.had_power_cut, may_be_live_copy=note.is_unchecked
        )

    def make_sender(self, config: BackupConfig, contents: ContentHash) -> BackupSender:
        """This member's sender. `contents` hashes its store."""
        store = self._context.store
        copier = Copier(
            self._context.data_dir,
            self.log_path,
            store,
            store.bytes_in_use,
            lambda: [contents.at, *self._other_hash()],
        )
        return BackupSender(config, self, copier, SystemClock(), self._run_job)

    async def _run_job(self, job: AnyJob, on_report: OnReport) -> JobResult:
        """Run a job in a child process, and check the store after an unverified upload.

        A full backup that cannot be verified may be the faithful copy of a damaged store.
        """
        result = await run_in_child(job, on_report)
        if isinstance(job, UploadJob) and result.find(Verified) is None:
            backend = self._context.store.backend
            with suppress(StorageError):
                finding = await check_store(self._context)
                if finding and backend is self._context.store.backend:
                    self._corruption_handler.on_corrupt(CorruptStore(finding))
        return result

    def log_status(self) -> LogStatus:
        return self._context.log.status()

    def log_bytes_written(self) -> float:
        return self._storage.log_bytes_written()

    async def read_index(self) -> Index:
        """A sole voter that a standby's later term has deposed soon leads again, so it waits."""
        context = self._context
        while context.registry.is_sole_voter:
            with suppress(ProposalDropped):
                return await context.log.read_index()
            await asyncio.sleep(_ELECTION_POLL_SECONDS)
        return await context.log.read_index()

    def cluster_version(self) -> int:
        return self._context.version.current

    def founding(self) -> int:
        with self._context.store.read_meta() as view:
            return founding_of(view)

    def predecessors(self) -> Sequence[Predecessor]:
        with self._context.store.read_meta() as view:
            return predecessors_of(view)

    def restored_from(self) -> int:
        with self._context.store.read_meta() as view:
            return restored_from(view)

    def retention(self) -> ClusterRetention:
        """The cluster's retention. This member's flags count even before they are published."""
        with self._context.store.read_meta() as view:
            kept, own = retention_of(view), self._context.config.backup_retention
        return ClusterRetention(
            max(kept.keep_ms, own.keep_ms or 0),
            max(kept.keep_daily_ms, own.keep_daily_ms or 0),
            kept.unpublished,
        )

    async def caught_up(self) -> None:
        try:
            async with asyncio.timeout(LEADER_SECONDS_MAX):
                await self._context.reader.applied(await self.read_index())
        except ProposalDropped, RequestError, TimeoutError:
            raise NotCaughtUp(
                "the cluster has no leader, or this member has not caught up"
            ) from None

    async def extend_log(self) -> None:
        with suppress(Exception):  # a backup failure must not affect the node
            async with asyncio.timeout(LEADER_SECONDS_MAX):
                await self._context.proposals.list_alarms()

    def can_send(self) -> bool:
        """Is this member's data fit for a backup?

        A spare's store may be stale. A joining member learns late that this is a rehearsal.
        """
        context = self._context
        holds = any(member.id == context.registry.own_id for member in context.registry.holders)
        store = self._corruption_handler
        in_doubt = store.is_replacing or store.is_withdrawn or context.alarms.own_corrupt
        has_data = holds and context.store.applied_index != 0
        if not has_data or in_doubt or context.outdated.proof or self.log_status().refusal:
            return False
        with context.store.read_meta() as view:
            return not view.meta(REHEARSAL)

    async def ask_leader(self, request: AssignmentRequest) -> Assignment:
        if self._context.leadership.leads:
            return self._assignment.ask(request)
        answer = await self._peers.calls.ask_leader(BACKUP_ASSIGNMENT, request.to_json())
        return from_json(Assignment, answer)

    def left_histories(self) -> Collection[str]:
        return self._left

    async def compared(self, left: Sequence[str]) -> None:
        """Without the record, a restart before the first backup of a new history would wait."""
        data_dir = self._context.data_dir
        with suppress(KvshimError):  # a full disk is reported elsewhere
            if left and self._context.registry.is_sole_voter:
                await asyncio.to_thread(accept_newer, data_dir, left)
            if self.last_run.had_power_cut:
                await asyncio.to_thread(
                    change_member, data_dir, lambda note: replace(note, had_power_cut=False)
                )

    async def rolled_back(self, lost_revision: int) -> None:
        context = self._context
        await self.caught_up()
        if not context.registry.is_sole_voter and context.store.compact_revision > lost_revision:
            return  # no client can use a lost revision: normally, another member has raised it
        present = context.store.revision
        revision = first_revision(max(present, lost_revision), int(time.time() * 1000))
        command = Command("history_lost", HistoryLostRequest(revisions=revision - present))
        try:
            await context.proposer.propose(command, HistoryLostResponse)
        except RequestError as error:
            raise NotCaughtUp(f"cannot raise the revision after a rollback: {error}") from None
        self.logger.error(LogEvent.ROLLED_BACK, old_revision=present, revision=revision)

    def warning(self, other: LeftBehind) -> Cause:
        """The warning about backups that this cluster has left behind."""
        context, members = self._context, self._context.registry.members
        setup = NodeSetup.of(context.config)
        name = own_name(context) if len(members) > 1 else ""
        machine = own_machine(context.data_dir, setup, name=name)
        urls = [
            url for member in members if member.id == self.member_id for url in member.peer_urls
        ]
        return warning(other, self, machine, setup.restore_options(context.data_dir, urls))

    async def record_full_backup(self, revision: int, destination: str) -> None:
        record = BackupRecord(time.time(), "backup-to", destination, revision)
        with suppress(StorageError):
            await asyncio.to_thread(record_backup, self._context.data_dir, record)

    def _other_hash(self) -> list[HashSource]:
        """One other member that holds the data, if there is one."""
        registry = self._context.registry
        reached = self._peers.reached() - {registry.own_id}
        others = [member.id for member in registry.holders if member.id in reached]
        return [partial(self._hash_of, member) for member in others[:1]]

    async def _hash_of(self, member: int, revision: int) -> HashReply | None:
        try:
            return await self._peers.calls.ask(member, BACKUP_HASH, HashRequest(revision))
        except Exception:  # a network error or a refusal: skip this member
            return HashReply(refused="no answer")
