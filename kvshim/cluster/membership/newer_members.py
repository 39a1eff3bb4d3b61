"""Finds the members that were added after the disk image to which this member was rolled back.

Its refill needs answers from the current voters (ADR 0028), but its store may not list them. Event
loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final

from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import CLUSTER_INFO, MemberCalls
from kvshim.pb.kvshim.member_pb2 import ClusterInfoRequest, Member
from raft.interface import LogError
from raft.transport import CallRefused

RETRY_SECONDS: Final = 1.0


class NewerMembers:
    """The voters that other members list, until this member's own list has caught up."""

    def __init__(self, context: MemberContext, calls: MemberCalls) -> None:
        self._context = context
        self._calls = calls
        self._found: dict[int, Member] = {}
        self._leader_changed = asyncio.Event()
        context.leadership.on_change(self._leader_changed.set)

    def added_to(self, listed: Sequence[Member]) -> list[Member]:
        """The listed members, and the voters that they lack or have as spares."""
        spares = {member.id: member for member in listed if member.spare}
        others = {member.id: member for member in listed if not member.spare}
        return list((spares | self._found | others).values())

    async def run(self, reached: Callable[[], Iterable[int]], changed: Callable[[], None]) -> None:
        """Ask the reached members while the log awaits a refill, until cancelled."""
        context = self._context
        while True:
            await asyncio.sleep(RETRY_SECONDS)
            status = context.log.status()
            if status.awaits_refill:
                for member in reached():
                    await self._ask(member)
                changed()
            elif self._found:
                if context.store.applied_term >= status.term:
                    self._found = {}
                    changed()
            elif context.leadership.leader_id:
                self._leader_changed.clear()
                await self._leader_changed.wait()

    async def _ask(self, member: int) -> None:
        with suppress(OSError, CallRefused, LogError):
            info = await self._calls.ask(member, CLUSTER_INFO, ClusterInfoRequest())
            self._found |= {each.id: each for each in info.members.members if not each.learner}
