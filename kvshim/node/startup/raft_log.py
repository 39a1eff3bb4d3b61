"""Opens a Raft member's data and log, and connects the log to the transport. Event loop."""

import asyncio
from collections.abc import Mapping, Sequence
from enum import Enum
from functools import partial
from pathlib import Path

from kvshim.base.errors import DataLost, StartupError
from kvshim.cluster.integrity.copy_sources import CopySources
from kvshim.cluster.integrity.replacement import StoreReplacement
from kvshim.cluster.membership.cluster_version import ClusterVersion
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.membership.timing import node_options
from kvshim.cluster.operator.outage import Outage
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.config.model import Config
from kvshim.logs import Logger
from kvshim.node.startup.forming import form
from kvshim.node.startup.own_log import Bootstrapped, OwnLog, PeerChecks
from kvshim.node.startup.storage import Storage
from kvshim.recovery.repairs.log_damage import LogRepair
from kvshim.recovery.repairs.unused_stores import log_kept_stores, log_removed_stores
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.apply.versions import LOG_FORMATS
from kvshim.store.backend.datadir import DataDir
from raft.core.messages import InstallSnapshot, Message
from raft.interface import Index, MemberId, ProposalDropped, StateMachine
from raft.options import NodeHooks
from raft.raft_log import RaftLog
from raft.snapshots import SnapshotSender
from raft.transport import PeerTransport


async def open_or_repair(config: Config, data_dir: DataDir, logger: Logger) -> Storage:
    """Check and open a member's files, and replace an unusable store. Raises `StartupError`."""
    try:
        return Storage.open(data_dir, config)
    except StartupError as refusal:
        from kvshim.recovery.repairs.store_repair import NotRepaired, repair_store

        try:
            if not await repair_store(config, data_dir, logger):
                raise
        except NotRepaired as reason:
            kind = DataLost if isinstance(refusal, DataLost) else StartupError
            finding = f"cannot replace the store automatically ({reason}). {refusal.finding}"
            raise kind(finding).with_advice(refusal.steps) from None
    return Storage.open(data_dir, config)


async def found_or_join(storage: Storage, config: Config, logger: Logger) -> Bootstrapped:
    """Found or join a cluster, unless the data already belongs to one. Raises `StartupError`."""
    log_removed_stores(storage.removed_stores, logger)
    log_kept_stores(storage.data_dir.path, logger)
    log_repair = LogRepair(storage.log, logger, config.self_repair)
    log_repair.resume(storage.log_damage)
    formation = await form(storage, config, storage.data_dir.path, logger)

    def open_log(hooks: NodeHooks) -> OwnLog:
        options = node_options(
            config.heartbeat_ms,
            config.election_ms,
            given=config.election_given,
            backs_up=config.backup is not None,
        )
        node = RaftLog(
            storage.log,
            cluster_id=formation.cluster_id,
            member_id=formation.member_id,
            options=options,
            hooks=log_repair.added_to(hooks),
        )
        return RaftOwnLog(node, storage)

    def open_registry(proposer: Proposer) -> MemberRegistry:
        registry = MemberRegistry(
            formation.member_id,
            storage.members() or formation.others,
            proposer,
            strict=config.strict_reconfig_check,
            learners_max=config.max_learners,
        )
        registry.listeners.append(storage.record_peers)
        storage.record_peers(registry.members)
        return registry

    return Bootstrapped(
        storage=storage,
        member_id=formation.member_id,
        cluster_id=formation.cluster_id,
        config=config,
        open_log=open_log,
        open_registry=open_registry,
        alarm_id=formation.member_id,
    )


class RaftOwnLog(OwnLog):
    """The `OwnLog` of a Raft member."""

    def __init__(self, node: RaftLog, storage: Storage) -> None:
        self._node = node
        self._store = storage.store
        self.handle = node
        self.link = RaftLink(node, storage.data_dir.path)
        self.open_peers = Peers
        self.transport = None
        self.outage = Outage()
        self.peer_checks = PeerChecks()

    def corruption_handler(
        self, context: MemberContext, peers: Peers, machine: ApplyMachine
    ) -> StoreReplacement:
        rebuild = None
        if context.config.backup is not None:
            from kvshim.backup.work.store_source import rebuild_from_backups

            rebuild = partial(rebuild_from_backups, context.config.backup)
        sources = CopySources(context, peers, machine, self._node, rebuild)
        return StoreReplacement(context, peers, machine, self._node, sources)

    async def first_index(self) -> Index:
        return self._node.status().commit_index

    def late_heartbeats(self) -> int:
        return self._node.late_heartbeats

    async def debug_status(self) -> Mapping[str, object]:
        try:
            core = await self._node.core_status()
        except ProposalDropped:  # the log of a member without data does not run
            return {}
        progress = {
            f"{member:x}": {"match": one.match, "next": one.next, "state": _state(one.flow)}
            for member, one in core.followers.items()
        }
        return {
            "id": f"{core.member_id:x}",
            "term": core.term,
            "vote": f"{core.vote:x}",
            "commit": core.commit,
            "lead": f"{core.leader:x}",
            "raftState": _state(core.role),
            "applied": self._store.applied_index,
            "progress": progress,
            "leadtransferee": f"{core.transferee:x}",
        }

    def stalled_seconds(self) -> float:
        return self._node.stalled_seconds

    def awaits_refill(self) -> bool:
        return self._node.awaits_refill

    def report_won(self, ballots: frozenset[int]) -> None:
        self._node.report_won(ballots)

    def save_commit(self) -> None:
        self._node.save_commit()

    def concede(self, to: int, reason: str) -> None:
        self._node.concede(MemberId(to), reason)

    def follow_version(self, version: ClusterVersion) -> None:
        def upgrade() -> None:
            if formats := [
                number for least, number in LOG_FORMATS.items() if least <= version.current
            ]:
                self._node.upgrade_storage(max(formats))

        version.on_change(upgrade)
        upgrade()


class RaftLink:
    """`LogLink` for Raft: passes messages and snapshots between transport and log."""

    def __init__(self, node: RaftLog, directory: Path) -> None:
        self._node = node
        self._directory = directory
        self._snapshots: SnapshotSender | None = None

    def connect(self, machine: StateMachine, transport: PeerTransport) -> None:
        """Give the log its transport, and a sender of the machine's snapshots."""
        self._snapshots = SnapshotSender(machine, transport, self._node, self._directory)
        self._node.connect(transport, self._snapshots)

    def listens(self, addresses: Sequence[tuple[str, int]]) -> None:
        """Do nothing: the replicated list has the addresses."""

    async def start(self) -> None:
        """Remove snapshot files that an earlier run left."""
        if self._snapshots is not None:
            await asyncio.to_thread(self._snapshots.clean)

    async def stop(self) -> None:
        """Abort the snapshots that are being sent."""
        if self._snapshots is not None:
            await self._snapshots.stop()

    def received(self, messages: Sequence[Message]) -> None:
        """Pass on Raft's messages."""
        self._node.received(messages)

    def unreachable(self, member: MemberId) -> None:
        """Tell the log that a connection broke, or that its queue was full."""
        self._node.unreachable(member)

    async def snapshot_received(self, message: InstallSnapshot, path: Path) -> None:
        """Install a complete, verified snapshot."""
        assert self._snapshots is not None
        await self._snapshots.accept(message, path)


def _state(state: Enum) -> str:
    """etcd's names: `StateLeader`, `StatePreCandidate`, `StateReplicate`."""
    return "State" + state.name.title().replace("_", "")
