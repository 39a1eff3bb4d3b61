"""Owns a member's peer transport, and the connection state of the other members.

Event loop.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from kvshim.base.component import first_of
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.duplicate_member import DuplicateMember
from kvshim.cluster.membership.log_handle import LogLink
from kvshim.cluster.membership.member_calls import CLUSTER_INFO, OTHER_RUN, RUNS_TWICE, MemberCalls
from kvshim.cluster.membership.newer_members import NewerMembers
from kvshim.cluster.membership.other_run import OtherRunAnswers
from kvshim.cluster.membership.own_address import OwnAddress
from kvshim.cluster.membership.peer_addresses import PeerAddresses
from kvshim.cluster.membership.peer_events import PeerEvents
from kvshim.cluster.membership.peer_hosts import PeerHosts
from kvshim.cluster.membership.peer_listener import PeerListener
from kvshim.cluster.membership.peer_times import PeerTimes
from kvshim.cluster.membership.reconfiguration import PeerConnections, keeps_majority
from kvshim.cluster.membership.removal import MemberRemoval
from kvshim.cluster.membership.spare_registry import SpareRegistry
from kvshim.config.url import Url
from kvshim.logs import LogEvent
from kvshim.pb.kvshim.member_pb2 import ClusterInfo, ClusterInfoRequest, Member, Members
from kvshim.store.backend.member_file import read_member
from raft.interface import MemberId, StateMachine
from raft.transport import Founding, Identity, PeerTransport, TransportOptions

ONE_WAY_SECONDS: Final = 3.0
"""Report a one-way connection after this many seconds. Both directions connect at once."""

CAUGHT_UP_ENTRIES: Final = 100
"""A learner that lags no more than this may get a vote; the core refuses one that lags over 256."""


class Peers:
    """The transport of one member, and what the transport knows of the others."""

    def __init__(
        self,
        context: MemberContext,
        link: LogLink,
        removal: MemberRemoval,
        options: TransportOptions,
        *,
        listen_urls: Callable[[], Sequence[Url]],
        founding: Callable[[], int | None],
        times: PeerTimes,
    ) -> None:
        """`listen_urls` returns where to listen unless flags specify it, `founding` the id of the
        bootstrap that this data descends from. Raises `StartupError`."""
        self._context = context
        self._registry, self._logger = context.registry, context.logger
        self._log, self._link, self._removal = context.log, link, removal
        self._spares: SpareRegistry | None = None
        self._reported_leader: Callable[[], int] = _no_leader
        self._split_brain_logged: set[MemberId] = set()
        self.founding_listeners: list[Callable[[int], None]] = []
        """Called at each refusal of a member whose data is from another bootstrap."""
        note = read_member(context.data_dir)
        self._founders = dict(note.founders) if note is not None else {}
        registry = context.registry
        self.own_address = own_address = OwnAddress(context.data_dir, context.config, registry)
        self._addresses = PeerAddresses(
            context.config,
            own_address,
            registry,
            context.leadership,
            reached=self._with_good_address,
            found=lambda: self.set_members(registry.members),
            logger=context.logger,
        )
        self.duplicates = DuplicateMember(
            context.data_dir, registry, self._notify_of_copy, context.logger
        )
        self.events = PeerEvents(context.logger, removal, self._addresses, self.duplicates, times)
        self.transport = PeerTransport(
            Identity(context.cluster_id, registry.own_id),
            link,
            options=replace(
                options,
                is_removed=removal.is_removed,
                announce=own_address.announcement,
                founding=Founding(founding, self._on_split_brain),
            ),
            hooks=self.events,
        )
        self.listener = PeerListener(context, self.transport, own_address, listen_urls)
        self._hosts = PeerHosts(
            context.data_dir, self.transport.whereabouts, lambda: (m.id for m in registry.members)
        )
        self.calls = MemberCalls(self.transport, registry.own_id, self.leader_id)
        self.calls.answer(CLUSTER_INFO, self._cluster_info)
        self.calls.answer(RUNS_TWICE, self.duplicates.handle)
        other_run = OtherRunAnswers(context, self.transport, self._addresses)
        self.calls.answer(OTHER_RUN, other_run.answer)
        self._newer = NewerMembers(context, self, self._addresses, removal)
        registry.listeners.append(self.set_members)
        registry.connections = self.connections
        context.proposer.connected_since = self.connected_since
        self.set_members(registry.members)

    def connect(self, machine: StateMachine) -> None:
        """Connect the log to what applies its entries. Called before `start`."""
        self._link.connect(machine, self.transport)

    def set_spares(self, spares: SpareRegistry, reported_leader: Callable[[], int]) -> None:
        """`spares` knows the present spares; `reported_leader` returns the leader that others have
        reported to a spare.
        """
        self._spares = spares
        self._reported_leader = reported_leader

    def bind(self) -> None:
        """Bind the peer addresses, if there can be any peers. Raises `StartupError`."""
        self._link.listens(self.listener.start())

    async def start(self) -> None:
        """Connect to the other members, and answer them."""
        await self._link.start()
        await self.transport.start()

    async def run(self) -> None:
        """Look for members that moved, until cancelled.

        Returns when this member was removed from its cluster. Raises `MemberRetired` when it
        continues in another process, on a copy of its data.
        """
        await first_of(
            self._removal.run(),
            self.duplicates.run(),
            self._addresses.run(self.transport),
            self._newer.run(),
            self._hosts.run(),
            self.listener.run(on_move=self._addresses.check),
        )

    async def stop(self) -> None:
        """Close every connection."""
        await self._link.stop()
        await self.transport.stop()

    def leader_id(self) -> int:
        """The leader, from the log or, on a spare, from other members; 0 for none."""
        return self._context.leadership.leader_id or self._reported_leader()

    def holders(self) -> list[Member]:
        """The members that get the log, including voters that only other members list."""
        members = self._newer.added_to(self._registry.members)
        return [member for member in members if not member.spare]

    async def ping(self, member: int) -> None:
        """Return when a member has answered a call. Raises `OSError`, `CallRefused`, `LogError`."""
        await self.calls.ask(member, CLUSTER_INFO, ClusterInfoRequest())

    def connections(self) -> PeerConnections:
        """The members that are connected to this one in both directions."""
        since = {
            int(member): max(link.connected_since, link.heard_since)
            for member, link in self.transport.status().items()
            if link.connected_since is not None and link.heard_since is not None
        }
        return PeerConnections(self._registry.own_id, asyncio.get_running_loop().time(), since)

    def connected_since(self, moment: float) -> bool:
        """Has this member been connected to its leader, or as leader to a majority, since then?"""
        began = self.connections().since.items()
        steady = {self._registry.own_id} | {member for member, since in began if since <= moment}
        leadership = self._context.leadership
        if not leadership.leads:
            return leadership.leader_id in steady
        return keeps_majority((m.id for m in self._registry.members if not m.learner), steady)

    def reached(self) -> set[int]:
        """This member, those connected to it in both directions, and the spares that poll and
        answer calls.
        """
        spares = self._spares.reached() if self._spares is not None else set()
        return {self._registry.own_id} | self.connections().since.keys() | spares

    def one_way(self) -> dict[int, str | None]:
        """Members that are connected in one direction only, with the reason why this member does
        not reach them; None for those that it reaches, and that do not reach it.
        """
        found: dict[int, str | None] = {}
        if self._spares is not None:
            found.update(self._spares.failures())
        long_ago = asyncio.get_running_loop().time() - ONE_WAY_SECONDS
        for member, link in self.transport.status().items():
            outbound, inbound = link.connected_since, link.heard_since
            if outbound is None and inbound is not None and inbound < long_ago:
                if not self.transport.is_silent(member):
                    found[member] = link.failure
            elif inbound is None and outbound is not None and outbound < long_ago:
                found[member] = None
        return found

    def _with_good_address(self) -> set[int]:
        """Members whose addresses are good. A spare needs only one member that answers."""
        own = self._registry.own
        if own is not None and own.spare and self._reported_leader():
            return {member.id for member in self._registry.members}
        links = self.transport.status().items()
        spares = self._spares.reached() if self._spares is not None else set()
        return spares | {int(member) for member, link in links if link.connected}

    def announced(self) -> dict[int, int]:
        """By connected member, the newest cluster version that its binary supports."""
        others = self.transport.status().items()
        connected = {int(member): link.format_version for member, link in others if link.connected}
        return {**(self._spares.announced() if self._spares is not None else {}), **connected}

    def caught_up(self) -> set[int]:
        """Members that are close to the end of the log; empty unless this member leads."""
        status = self._log.status()
        return {
            member
            for member, match in status.matches
            if match and status.last_index - match <= CAUGHT_UP_ENTRIES
        }

    def set_members(self, members: Sequence[Member]) -> None:
        """Connect to these members. A spare gets no messages, and sends none but calls."""
        own = self._registry.own
        is_spare = own is not None and own.spare
        peers: dict[MemberId, tuple[str, ...]] = {}
        known: dict[MemberId, tuple[str, ...]] = {}
        for member in self._newer.added_to(members):
            if member.id != self._registry.own_id:
                chosen = known if is_spare or member.spare else peers
                chosen[MemberId(member.id)] = self._addresses.of(member)
        self.transport.set_peers(peers)
        self.transport.set_known(known)

    def _on_split_brain(self, member: MemberId) -> None:
        """Log it only once, although both sides keep retrying."""
        for listener in self.founding_listeners:
            listener(member)
        if member not in self._split_brain_logged:
            self._split_brain_logged.add(member)
            self._logger.error(LogEvent.BEGUN_APART, member_id=f"{member:x}")

    async def _notify_of_copy(self, member: int, address: str) -> None:
        await self.calls.ask(member, RUNS_TWICE, address)

    async def _cluster_info(self, _request: ClusterInfoRequest) -> ClusterInfo:
        return ClusterInfo(
            cluster_id=self._context.cluster_id,
            members=Members(members=self._registry.members),
            member_id=self._registry.own_id,
            founders=self._founders,
            leader_id=self.leader_id() if self._context.config.peers_by_flags else None,
        )


def _no_leader() -> int:
    return 0
