"""The operator's interface to a member: `kvshim status`, the admin socket, and log events about
leaders. Event loop."""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence

from kvshim.admin import calls
from kvshim.admin.calls import AdminHandler
from kvshim.admin.status import BackupReport, Cause
from kvshim.advice.detection import own_machine
from kvshim.advice.node_setup import NodeSetup
from kvshim.base.text import name_or_id
from kvshim.cluster.membership.component import ClusterMembership
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import STATUS
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.operator.admin_server import AdminServer
from kvshim.cluster.operator.admin_socket import SOCKET_NAME
from kvshim.cluster.operator.diagnosis import one_way, runs_twice
from kvshim.cluster.operator.leader_changes import LeaderChangeLog
from kvshim.cluster.operator.member_causes import address_gone, crash_loop
from kvshim.cluster.operator.membership_calls import handlers_without_ca, with_causes
from kvshim.cluster.operator.newcomers import Newcomers
from kvshim.cluster.operator.outage import Outage
from kvshim.cluster.operator.pair_watch import PairWatch
from kvshim.cluster.operator.space_watch import SpaceWatch
from kvshim.cluster.operator.status import ClusterStatus, Reporter
from kvshim.cluster.operator.survey import ClusterSurvey
from kvshim.pb.kvshim.member_pb2 import DiskTimes


class Operator:
    """Gathers the status, and creates the admin socket."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        membership: ClusterMembership,
        outage: Outage,
        backup_reports: Callable[[], Sequence[BackupReport]],
        *,
        pair: PairWatch,
        space: SpaceWatch,
        disk_times: Callable[[], DiskTimes],
        reporters: Iterable[Reporter],
    ) -> None:
        """Also registers the handlers of `STATUS`, and of the calls of `ClusterSurvey`.

        `reporters` return the causes that other components have found.
        """
        self._context = context
        self._peers = peers
        self.pair = pair
        self.space = space
        newcomers = Newcomers(context.registry.members, time.monotonic)
        context.registry.listeners.append(newcomers.update)
        reporters = (
            # A member that gets its first snapshot sees all others as new: only the leader knows.
            lambda: newcomers.causes(peers.reached()) if context.leadership.leads else (),
            lambda: [crash_loop(each.name, each.id) for each in membership.roles.crashing()],
            self._missing_addresses,
            self._one_way_connections,
            outage.causes,
            self._duplicates,
            *reporters,
        )
        self.status = ClusterStatus(
            context,
            peers,
            membership,
            reporters,
            backup_reports,
            survey=ClusterSurvey(context, peers, disk_times),
            pair=pair,
            space=space,
        )
        peers.calls.answer(STATUS, self.status.handle)
        LeaderChangeLog(context.leadership, context.logger, self.status.leaderless)

    def socket(self, handlers: Iterable[AdminHandler]) -> AdminServer:
        """The admin socket, not started yet. `handlers` answer the other components' calls."""
        context = self._context
        every = (
            calls.STATUS.answered_by(self.status.admin),
            *handlers_without_ca(
                context.registry, own_machine(context.data_dir, NodeSetup.of(context.config))
            ),
            calls.COMMIT.answered_by(self._commit),
            *handlers,
        )
        return AdminServer(
            context.data_dir / SOCKET_NAME, with_causes(every, self.status), context.logger
        )

    async def _commit(self, _request: calls.Empty) -> calls.CommitReply:
        context = self._context
        if context.store.backend.has_long_commit:
            await context.reader.on_thread(context.store.commit_pending)
        else:  # all reader threads may be busy
            context.store.commit_pending()
        own = context.registry.own
        return calls.CommitReply(own is not None and own.spare, context.leadership.has_leader)

    def _missing_addresses(self) -> list[Cause]:
        listener, own_id = self._peers.listener, self._context.registry.own_id
        name = name_or_id(self._names().get(own_id), own_id)
        return [
            address_gone(name, own_id, str(url), listener.advice(url)) for url in listener.missing
        ]

    def _one_way_connections(self) -> list[Cause]:
        names, own_id = self._names(), self._context.registry.own_id
        own_name = name_or_id(names.get(own_id), own_id)
        found = self._peers.one_way().items()
        return [one_way(names[m], m, own_name, failure) for m, failure in found if m in names]

    def _duplicates(self) -> list[Cause]:
        names = self._names()
        shown = self._peers.duplicates.shown(self._peers.connections().since)
        return [
            runs_twice(name_or_id(names[member], member), member, seen.first, seen.second)
            for member, seen in shown.items()
            if member in names
        ]

    def _names(self) -> Mapping[int, str]:
        return {member.id: member.name for member in self._context.registry.members}
