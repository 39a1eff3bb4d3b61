"""Connects the tie-breaker to a node's log, its disk and its backup destination. Event loop."""

import os

from kvshim.backup.layout.names import REHEARSAL
from kvshim.base.errors import KvshimError
from kvshim.cluster.integrity.corruption_handler import CorruptionHandler
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.tie_breaker.ballots import BallotBox
from kvshim.cluster.tie_breaker.component import TieBreakerHooks
from kvshim.cluster.upkeep.disk_space import DiskSpace
from kvshim.node.startup.own_log import OwnLog
from kvshim.pki.files import Pki
from kvshim.store.apply.members import founding_of, members_of
from raft.stalls import HANG_SECONDS


def tie_breaker_hooks(
    context: MemberContext, log: OwnLog, disk: DiskSpace, store: CorruptionHandler
) -> TieBreakerHooks:
    """This node's hooks. Nothing is imported or opened until the tie-breaker is used."""

    async def open_box() -> BallotBox:
        from kvshim.backup.ballots.opening import open_ballot_box

        if (backup := context.config.backup) is None:
            raise KvshimError("it has none: restart it with the same --backup-to as its partner")
        with context.store.read_meta() as view:
            founding, is_rehearsal = founding_of(view), view.meta(REHEARSAL)
            has_data = bool(members_of(view))
        if is_rehearsal:
            raise KvshimError("a restore rehearsal never writes to it")
        if not has_data:
            raise KvshimError("it has not received the cluster's data yet")
        return await open_ballot_box(backup.url, context.data_dir, context.cluster_id, founding)

    def damage() -> str:
        if log.awaits_refill():
            return "its log has lost entries"
        if store.is_damaged or store.is_replacing or context.alarms.own_corrupt:
            return "its store needs repair"
        if log.stalled_seconds() >= HANG_SECONDS:
            return "its disk does not respond"
        return "its disk is full" if disk.is_critical else ""

    def has_ca_key() -> bool:
        return os.path.exists(Pki.of(context.data_dir).ca_key_file)

    return TieBreakerHooks(open_box, log.report_won, damage, log.concede, has_ca_key)
