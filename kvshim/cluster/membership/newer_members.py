"""Finds the voters that were added, or have moved, since this member's list was written.

The list arrives through the log, but to get the log a member must answer a leader that it may not
list, or first vote for one. A refill needs the current voters too. So a member that is
lost asks for the list at every address that it knows. Event loop.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, Protocol

from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import CALL_SECONDS, CLUSTER_INFO, ask_address
from kvshim.cluster.membership.peer_addresses import PeerAddresses
from kvshim.cluster.membership.removal import MemberRemoval
from kvshim.pb.kvshim.member_pb2 import ClusterInfoRequest, Member
from raft.interface import LogError
from raft.transport import CallRefused, PeerTransport

LOST_SECONDS: Final = 1.0
"""Ask only after being lost for this long, so that an ordinary election causes no calls."""

RETRY_SECONDS: Final = 3.0


class MemberConnections(Protocol):
    """The owner of this member's connections."""

    transport: PeerTransport

    def leader_id(self) -> int:
        """The leader, from the log or, on a spare, from other members; 0 for none."""

    def set_members(self, members: Sequence[Member]) -> None:
        """Connect to these members, and to those that `NewerMembers` adds."""


class NewerMembers:
    """The voters that other members list, until this member's own list has caught up."""

    def __init__(
        self,
        context: MemberContext,
        peers: MemberConnections,
        addresses: PeerAddresses,
        removal: MemberRemoval,
    ) -> None:
        self._context = context
        self._registry = context.registry
        self._peers = peers
        self._addresses = addresses
        self._removal = removal
        self._found: dict[int, Member] = {}
        self._wake = asyncio.Event()
        context.leadership.on_change(self._wake.set)
        context.registry.listeners.append(lambda _: self._wake.set())

    def added_to(self, listed: Sequence[Member]) -> list[Member]:
        """The listed members, and the voters that they lack or have as spares."""
        spares = {member.id: member for member in listed if member.spare}
        others = {member.id: member for member in listed if not member.spare}
        found = {m.id: m for m in self._found.values() if not self._removal.is_removed(m.id)}
        return list((spares | found | others).values())

    async def run(self) -> None:
        """Ask while this member is lost, until cancelled."""
        while True:
            self._wake.clear()
            was_lost = self._is_lost()
            await asyncio.sleep(LOST_SECONDS)
            if self._is_lost():
                if was_lost:
                    await asyncio.gather(*map(self._ask, self._urls()))
            elif self._found and self._has_caught_up():
                self._found = {}
                self._peers.set_members(self._registry.members)
            polls = self._found or self._is_spare() or self._is_lost()
            with suppress(TimeoutError):
                async with asyncio.timeout(RETRY_SECONDS if polls else None):
                    await self._wake.wait()

    def _is_lost(self) -> bool:
        """Does this member await a refill, or lack a leader that it lists?"""
        context = self._context
        if context.config.datastore_endpoint:
            return False  # front ends are listed in PostgreSQL
        leader = self._peers.leader_id() if self._is_spare() else context.leadership.leader_id
        is_listed = any(member.id == leader for member in self._registry.holders)
        return not is_listed or context.log.status().awaits_refill

    def _has_caught_up(self) -> bool:
        """A spare gets the current list together with its leader."""
        context = self._context
        return self._is_spare() or context.store.applied_term >= context.log.status().term

    def _is_spare(self) -> bool:
        return self._registry.own is not None and self._registry.own.spare

    def _urls(self) -> set[str]:
        return self._addresses.all_known(self.added_to(self._registry.members))

    async def _ask(self, url: str) -> None:
        """The handshake verifies that a member of this cluster answers, and not a removed one."""
        transport, request = self._peers.transport, ClusterInfoRequest()
        try:
            info = await ask_address(transport, url, CLUSTER_INFO, request, CALL_SECONDS)
        except OSError, CallRefused, LogError:
            return
        for member in info.members.members:
            if member.learner or member.id == self._registry.own_id:
                continue
            self._found.setdefault(member.id, member)
            self._addresses.suggest(member.id, member.peer_urls)
            if member.id == info.member_id:
                self._addresses.answered_at(member.id, url)
        self._peers.set_members(self._registry.members)
