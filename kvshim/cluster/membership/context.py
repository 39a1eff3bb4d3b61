"""What a member's components share: its data, its log, and what it knows of its cluster."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from kvshim.base.damaged_key import DamagedKey
from kvshim.cluster.membership.cluster_version import ClusterVersion
from kvshim.cluster.membership.log_handle import LogHandle
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.cluster.proposals.own_proposals import OwnProposals
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.cluster.proposals.write_gate import WriteGate
from kvshim.cluster.reads.reader import Reader
from kvshim.cluster.upkeep.alarms import Alarms
from kvshim.config.model import Config
from kvshim.limits import LimitHits
from kvshim.logs import Logger
from kvshim.pki.served import ServedCertificates
from kvshim.store.backend.disk_reserve import DiskUsage
from kvshim.store.backend.member_file import WaitNote
from kvshim.store.mvcc.store import Store


@dataclass(slots=True)
class OutdatedData:
    """Set once, when a member learns that its data is outdated. It then stops serving."""

    proof: WaitNote | None = None
    _found: asyncio.Event = field(default_factory=asyncio.Event)

    def set(self, proof: WaitNote) -> None:
        self.proof = self.proof or proof
        self._found.set()

    async def wait(self) -> None:
        await self._found.wait()


@dataclass(frozen=True, slots=True)
class MemberContext:
    """`kvshim.node.components` creates one for each node.

    A component takes it, plus whatever only that component needs.
    """

    config: Config
    data_dir: Path
    disk_usage: Callable[[], DiskUsage]
    cluster_id: int
    store: Store
    log: LogHandle
    leadership: Leadership
    proposer: Proposer
    proposals: OwnProposals
    reader: Reader
    registry: MemberRegistry
    version: ClusterVersion
    alarms: Alarms
    limit_hits: LimitHits
    logger: Logger
    served: ServedCertificates = field(default_factory=ServedCertificates)
    store_doubted: asyncio.Event = field(default_factory=asyncio.Event)
    """Set it to have the whole store checked soon."""
    withdrawn: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the member withdraws because of its damaged store; `node.withdrawal` clears it."""
    damaged_key: DamagedKey = field(default_factory=DamagedKey)
    write_gate: WriteGate = field(default_factory=WriteGate)
    outdated: OutdatedData = field(default_factory=OutdatedData)


def own_name(context: MemberContext) -> str:
    """The name by which the cluster lists this member. One that joined need not have `--name`."""
    own = context.registry.own
    return (own.name if own is not None else "") or context.config.name
