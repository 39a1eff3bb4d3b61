"""etcdserverpb.Maintenance: status, alarms, hashes, snapshots, and defragmentation."""

import asyncio
import re
import time
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from functools import partial

from kvshim.admin.space import LOW_DISK
from kvshim.base.errors import (
    BadTransferee,
    InvalidDowngradeTarget,
    MemberIsNotLeader,
    TransferTimedOut,
    UnknownAction,
    WrongDowngradeFormat,
)
from kvshim.base.rpc import Call, Method, Reply, ServerStream, Unary
from kvshim.base.version import ETCD_VERSION, etcd_cluster_version
from kvshim.cluster.membership.cluster_version import ClusterVersion
from kvshim.cluster.reads.reader import Reader
from kvshim.cluster.upkeep.alarms import Alarms, alarm_name
from kvshim.cluster.upkeep.physical_compaction import PhysicalCompaction
from kvshim.cluster.upkeep.reserve import Reserve
from kvshim.metrics.storage import MvccMetrics
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.api.client_proposals import ClientProposals
from kvshim.serving.api.header import Headers
from kvshim.serving.api.snapshots import Snapshots
from kvshim.store.apply.commands import Command
from kvshim.store.backend.backend import Sizes
from kvshim.store.mvcc.store import Store
from kvshim.store.mvcc.store_hash import hash_everything, hash_store
from raft.interface import MemberId, ProposalDropped, ReplicatedLog

_NUMBER = r"0*(\d{1,19})"
_IDENTIFIER = r"(?:[0-9A-Za-z-]+(?:\.[0-9A-Za-z-]+)*)?"
_VERSION = re.compile(
    rf"{_NUMBER}\.{_NUMBER}(?:\.{_NUMBER}(?:-{_IDENTIFIER})?(?:\+{_IDENTIFIER})?)?", re.ASCII
)
"""The version syntax that Downgrade accepts: three numbers with semver's suffixes, or two."""

SNAPSHOT_PIECE_BYTES = 32 * 1024
"""etcd's size. For a client that reads slowly, this much is buffered."""


class MaintenanceService:
    """Handlers of Maintenance. Event loop."""

    def __init__(
        self,
        *,
        store: Store,
        log: ReplicatedLog,
        changes: ClientProposals,
        reader: Reader,
        alarms: Alarms,
        headers: Headers,
        snapshots: Snapshots,
        version: ClusterVersion,
        sizes: Callable[[], Sizes],
        quota_bytes: int,
        reserve: Reserve,
        physical: PhysicalCompaction,
        metrics: MvccMetrics,
    ) -> None:
        self._store = store
        self._log = log
        self._proposals = changes
        self._reader = reader
        self._alarms = alarms
        self._headers = headers
        self._snapshots = snapshots
        self._version = version
        self._sizes = sizes
        self._quota_bytes = quota_bytes
        self._reserve = reserve
        self._physical = physical
        self._metrics = metrics

    def methods(self) -> list[Method]:
        """The service's table."""
        maintenance = "/etcdserverpb.Maintenance/"
        return [
            Unary(maintenance + "Status", rpc_pb2.StatusRequest, self.status),
            Unary(maintenance + "Alarm", rpc_pb2.AlarmRequest, self.alarm),
            Unary(maintenance + "Defragment", rpc_pb2.DefragmentRequest, self.defragment),
            Unary(maintenance + "Hash", rpc_pb2.HashRequest, self.hash),
            Unary(maintenance + "HashKV", rpc_pb2.HashKVRequest, self.hash_kv),
            ServerStream(maintenance + "Snapshot", rpc_pb2.SnapshotRequest, self.snapshot),
            Unary(maintenance + "MoveLeader", rpc_pb2.MoveLeaderRequest, self.move_leader),
            Unary(maintenance + "Downgrade", rpc_pb2.DowngradeRequest, self.downgrade),
        ]

    async def status(self, _request: rpc_pb2.StatusRequest, _call: Call) -> Reply:
        """This member's own view, whether or not it leads."""
        log, sizes = self._log.status(), self._sizes()
        errors = [] if log.leader_id else ["etcdserver: no leader"]
        errors += [_alarm_text(member, alarm) for member, alarm in self._alarms.active]
        if self._reserve.state().disk_is_low:
            errors.append(LOW_DISK)
        return rpc_pb2.StatusResponse(
            header=self._headers.make(),
            version=ETCD_VERSION,
            dbSize=sizes.db_bytes,
            leader=log.leader_id,
            raftIndex=log.commit_index,
            raftTerm=log.term,
            raftAppliedIndex=self._store.applied_index,
            errors=errors,
            dbSizeInUse=sizes.db_bytes_in_use,
            isLearner=log.member_id in log.membership.learners,
            storageVersion=etcd_cluster_version(self._version.current),
            dbSizeQuota=self._quota_bytes,
            downgradeInfo=rpc_pb2.DowngradeInfo(enabled=False),
        )

    async def alarm(self, request: rpc_pb2.AlarmRequest, call: Call) -> Reply:
        """List, raise or clear alarms. Listing goes through the log too, so it is never stale."""
        return await self._proposals.propose(Command("alarm", request), rpc_pb2.AlarmResponse, call)

    async def defragment(self, _request: rpc_pb2.DefragmentRequest, _call: Call) -> Reply:
        """Return all free pages to the disk. Requests are served meanwhile."""
        await self._physical.unless_stuck(asyncio.wrap_future(self._store.vacuum.request(0)))
        return rpc_pb2.DefragmentResponse()

    async def hash(self, _request: rpc_pb2.HashRequest, _call: Call) -> Reply:
        """A hash of the complete store, to compare members of one version."""
        began = time.perf_counter()
        revision, value = await self._reader.on_thread(partial(hash_everything, self._store))
        self._metrics.hash_seconds.observe(time.perf_counter() - began)
        return rpc_pb2.HashResponse(header=self._headers.make(revision), hash=value)

    async def hash_kv(self, request: rpc_pb2.HashKVRequest, _call: Call) -> Reply:
        """etcd's hash of the key space at a revision; equal histories give equal values."""
        began = time.perf_counter()
        revision, (value, compacted, hashed) = await self._reader.on_thread(
            partial(hash_store, self._store, request.revision)
        )
        self._metrics.hash_revision_seconds.observe(time.perf_counter() - began)
        return rpc_pb2.HashKVResponse(
            header=self._headers.make(revision),
            hash=value,
            compact_revision=compacted,
            hash_revision=hashed,
        )

    async def snapshot(
        self, _request: rpc_pb2.SnapshotRequest, call: Call
    ) -> AsyncIterator[rpc_pb2.SnapshotResponse]:
        """This member's store as etcd's database file. The last message has its SHA-256."""
        sent = self._snapshots.send(SNAPSHOT_PIECE_BYTES, call.peer, call.deadline_seconds())
        async with aclosing(sent) as pieces:
            async for blob, remaining in pieces:
                yield rpc_pb2.SnapshotResponse(
                    remaining_bytes=remaining,
                    blob=blob,
                    version=etcd_cluster_version(self._version.current),
                )

    async def move_leader(self, request: rpc_pb2.MoveLeaderRequest, _call: Call) -> Reply:
        """Transfer leadership to a voter. Only the leader can. etcd answers without a header."""
        status = self._log.status()
        if not status.leads:
            raise MemberIsNotLeader
        if request.targetID not in status.membership.voters:
            raise BadTransferee
        try:
            await self._log.transfer_leadership(MemberId(request.targetID))
        except TimeoutError:
            raise TransferTimedOut from None
        except ProposalDropped:
            raise MemberIsNotLeader from None
        return rpc_pb2.MoveLeaderResponse()

    async def downgrade(self, request: rpc_pb2.DowngradeRequest, _call: Call) -> Reply:
        """Refuse every target: a cluster cannot go back to a lower version.

        There is never a downgrade to cancel, and etcd answers that with success.
        """
        match request.action:
            case request.VALIDATE | request.ENABLE:
                if not _is_version(request.version):
                    raise WrongDowngradeFormat
                await self._reader.linearizable()
                raise InvalidDowngradeTarget
            case request.CANCEL:
                await self._reader.linearizable()
            case _:
                raise UnknownAction
        return rpc_pb2.DowngradeResponse(
            header=self._headers.make(),
            version=etcd_cluster_version(self._version.current).rpartition(".")[0],
        )


def _alarm_text(member: int, alarm: int) -> str:
    """An alarm in the text form of protobuf's AlarmMember, which leaves out zero values."""
    parts = [f"memberID:{member}"] if member else []
    if alarm:
        parts.append(f"alarm:{alarm_name(alarm)}")
    return " ".join(parts)


def _is_version(text: str) -> bool:
    found = _VERSION.fullmatch(text)
    return found is not None and all(int(number) < 1 << 63 for number in found.groups("0"))
