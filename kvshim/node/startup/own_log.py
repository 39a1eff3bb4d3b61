"""The interface that a node uses for either kind of log: Raft, or PostgreSQL.

Components see only `raft.interface.ReplicatedLog`. Whatever else a log needs, such as files and
connections, is in an `OwnLog`. `kvshim.node.startup.raft_log` implements it for a Raft member, and
`kvshim.node.front_ends.own_log` for a front end.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from kvshim.admin.status import Cause
from kvshim.base.types import ClusterID
from kvshim.cluster.integrity.corruption_handler import CorruptionHandler
from kvshim.cluster.membership.cluster_version import ClusterVersion
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.log_handle import LogHandle, LogLink
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.operator.database_causes import database_unavailable
from kvshim.cluster.operator.outage import Outage
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.config.model import Config
from kvshim.store.apply.generations import Generations
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.datadir import DataDir
from kvshim.store.mvcc.store import Store
from raft.interface import Index
from raft.options import NodeHooks
from raft.transport import TransportOptions
from raft.types import MemberId


class OwnStorage(Protocol):
    """A node's files."""

    store: Store
    generations: Generations
    data_dir: DataDir

    @property
    def backend(self) -> Backend:
        """The store's database in use; a snapshot replaces it."""
        ...

    def log_bytes_written(self) -> int:
        """Bytes written to the log since the start; any thread."""
        ...

    def founding_id(self) -> int | None:
        """The id of the bootstrap that the data descends from; None without data."""
        ...

    def was_just_repaired(self) -> bool:
        """True if clients may still hold data of a store that was replaced as unusable."""
        ...

    def record_stop(self) -> None:
        """Record a clean stop; all files are closed."""
        ...


class PeerChecks:
    """A front end's connectivity checks. The defaults are for Raft members, which need none."""

    async def first_result(self) -> None:
        """Wait until it is known whether writes reach the writer."""

    def obstacle(self) -> Cause | None:
        """Why writes do not reach the writer; None if they do."""
        return None

    def causes(self) -> Sequence[Cause]:
        """The causes for `kvshim status`, including the obstacle."""
        return ()


class OwnLog(Protocol):
    """A log that has not started yet, and its helpers. Implementations inherit from this class."""

    handle: LogHandle
    link: LogLink
    open_peers: type[Peers]
    """The class that connects members for this kind of log."""
    transport: TransportOptions | None
    """The transport's options; None if they come from flags or from the cluster's own CA."""
    outage: Outage
    peer_checks: PeerChecks

    def corruption_handler(
        self, context: MemberContext, peers: Peers, machine: ApplyMachine
    ) -> CorruptionHandler:
        """Create the handler for damaged or inconsistent stores."""
        ...

    async def first_index(self) -> Index:
        """The index that the store must have applied before this node serves clients."""
        ...

    def late_heartbeats(self) -> int:
        """The number of heartbeats that this member sent late as leader. Any thread."""
        ...

    async def debug_status(self) -> Mapping[str, object]:
        """The log's state for `/debug/vars`, with etcd's names."""
        ...

    def stalled_seconds(self) -> float:
        """How long the current write to the log has taken so far."""
        ...

    def awaits_refill(self) -> bool:
        """Was the log damaged, so that the member does not vote until a leader has refilled it?"""
        ...

    def report_won(self, ballots: frozenset[int]) -> None:
        """This member has won these ballots. Only Raft has any."""
        return

    def save_commit(self) -> None:
        """Write the commit index to the disk. PostgreSQL has only committed entries."""
        return

    def concede(self, to: int, reason: str) -> None:
        """A sole voter on outdated data stops serving, durably. Only Raft has voters."""
        return

    def follow_version(self, version: ClusterVersion) -> None:
        """Upgrade the log's format whenever the cluster version allows it."""
        ...

    def obstacle(self) -> Cause | None:
        """Why clients cannot write although a leader may be known; None if nothing is known."""
        if self.outage.reason:
            return database_unavailable(self.outage.reason)
        return self.peer_checks.obstacle()

    def peer_causes(self) -> Sequence[Cause]:
        """The causes of `peer_checks`, except during an outage, which explains them."""
        return () if self.outage.reason else self.peer_checks.causes()


@dataclass(frozen=True, slots=True)
class Bootstrapped:
    """A node whose data is open, with its identity."""

    storage: OwnStorage
    member_id: MemberId
    cluster_id: ClusterID
    config: Config
    """The given configuration, plus the settings that depend on the kind of log."""
    open_log: Callable[[NodeHooks], OwnLog]
    open_registry: Callable[[Proposer], MemberRegistry]
    alarm_id: int
    """The member id of the NOSPACE alarm that this node raises."""
