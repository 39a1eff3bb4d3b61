"""Passes events of the peer transport on to the logger and the components.

Event loop.
"""

from collections.abc import Callable
from typing import Final

from kvshim.cluster.membership.duplicate_member import DuplicateMember
from kvshim.cluster.membership.peer_addresses import PeerAddresses
from kvshim.cluster.membership.peer_times import PeerTimes
from kvshim.cluster.membership.removal import MemberRemoval
from kvshim.logs import LogEvent, Logger
from raft.interface import MemberId
from raft.transport import Announcement, Purpose, Timed, TransportHooks
from raft.transport.handshake import OTHER_CLUSTER, OTHER_MEMBER

REFUSED_IN_ETCD: Final = "rejected connection on peer endpoint"
CONNECTED_IN_ETCD: Final = "established TCP streaming connection with remote peer"
OTHER_MEMBER_IN_ETCD: Final = "ignored streaming request; ID mismatch"
OTHER_CLUSTER_IN_ETCD: Final = "cluster ID mismatch"
"""The texts in etcd's log that scripts wait for. Bitnami's image uses the last three to decide
whether a restarted node is still a member."""


class PeerEvents(TransportHooks):
    """The hooks of one member's transport."""

    def __init__(
        self,
        logger: Logger,
        removal: MemberRemoval,
        addresses: PeerAddresses,
        twice: DuplicateMember,
        times: PeerTimes,
    ) -> None:
        self._logger = logger
        self._removal = removal
        self._addresses = addresses
        self._twice = twice
        self._times = times
        self.met: set[MemberId] = set()
        """The members to which this run has been connected."""
        self.on_unreachable: list[Callable[[MemberId], None]] = []
        """Called when a member is unreachable for a new reason."""

    def runs_twice(self, member: MemberId, first: str, second: str) -> None:
        self._twice.seen(member, first, second)

    def is_second(self, reason: str) -> None:
        self._twice.is_second()

    def timed(self, member: MemberId, what: Timed, seconds: float) -> None:
        self._times.timed(member, what, seconds)

    def announces(self, member: MemberId, announcement: Announcement) -> None:
        self._addresses.announces(member, announcement)

    def removed(self, reported_by: MemberId) -> None:
        self._removal.refused()

    def connected(self, member: MemberId, purpose: Purpose, address: str) -> None:
        if purpose is Purpose.URGENT:
            self.met.add(member)
            self._logger.info(
                LogEvent.PEER_CONNECTED,
                etcd=CONNECTED_IN_ETCD,
                member_id=f"{member:x}",
                address=address,
            )

    def disconnected(self, member: MemberId, purpose: Purpose, reason: str) -> None:
        if purpose is Purpose.URGENT:
            self._times.disconnected(member)
            self._logger.warn(LogEvent.PEER_LOST, member_id=f"{member:x}", reason=reason)
            self._addresses.check()

    def unreachable(self, member: MemberId, address: str, reason: str) -> None:
        self._logger.warn(
            LogEvent.PEER_UNREACHABLE,
            member_id=f"{member:x}",
            address=address,
            reason=reason,
            **({"error": OTHER_CLUSTER_IN_ETCD} if OTHER_CLUSTER.match(reason) else {}),
        )
        self._addresses.check()
        for listener in self.on_unreachable:
            listener(member)

    def refused(self, address: str, reason: str) -> None:
        self._logger.warn(
            LogEvent.PEER_REFUSED,
            etcd=REFUSED_IN_ETCD,
            address=address,
            reason=reason,
            **({"error": OTHER_MEMBER_IN_ETCD} if OTHER_MEMBER.match(reason) else {}),
        )
