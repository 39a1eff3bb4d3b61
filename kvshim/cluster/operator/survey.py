"""Asks the members about themselves, for `kvshim status`. Event loop.

Disks, clocks and links have small calls of their own. A member answers those while its disk hangs,
and over a link that loses large packets.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from kvshim.admin.status import Cause
from kvshim.base.text import name_or_id
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import CLOCK, DISK_TIMES, LINK_FAULTS, MemberCall
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.operator.clock_causes import ClockFacts, ca_causes, clock_causes
from kvshim.cluster.operator.cluster_facts import DiskFacts
from kvshim.cluster.operator.link_causes import (
    DOWN,
    DOWN_SECONDS,
    STEADY,
    follower_causes,
    link_causes,
)
from kvshim.pb.kvshim.member_pb2 import DiskTimes
from kvshim.pki.certificates import PkiError
from kvshim.pki.files import Pki
from raft.transport.link_probe import LinkFault
from raft.transport.options import CallRefused
from raft.types import LogError

DISK_SECONDS_MAX: Final = 0.5
"""The probe waits for these answers, which decide its timeouts."""

ANSWER_SECONDS_MAX: Final = 2.0
"""An answer may wait in the queue of a slow link."""


class ClusterSurvey:
    """Answers `DISK_TIMES`, `CLOCK` and `LINK_FAULTS`, and asks the other members."""

    def __init__(
        self, context: MemberContext, peers: Peers, disk_times: Callable[[], DiskTimes]
    ) -> None:
        self._context = context
        self._peers = peers
        self._disk_times = disk_times
        self._answer(DISK_TIMES, disk_times)
        self._answer(CLOCK, _clock)
        self._answer(LINK_FAULTS, self._link_faults)

    async def ask[Request, Reply](
        self,
        members: Iterable[int],
        call: MemberCall[Request, Reply],
        request: Request,
        seconds: float = ANSWER_SECONDS_MAX,
    ) -> dict[int, Reply]:
        """The answers of those other members that know the call, and answer in time."""
        answers: dict[int, Reply] = {}

        async def ask_one(member: int) -> None:
            with suppress(OSError, CallRefused, LogError):
                async with asyncio.timeout(seconds):
                    answers[member] = await self._peers.calls.ask(member, call, request, seconds)

        await asyncio.gather(*map(ask_one, set(members) - {0, self._context.registry.own_id}))
        return dict(sorted(answers.items()))

    def names(self) -> dict[int, str]:
        """The members' names by id. A member without a name is called by its id."""
        return {m.id: name_or_id(m.name, m.id) for m in self._context.registry.members}

    async def disks(self) -> Sequence[DiskFacts]:
        """The disks of the members that hold a log."""
        if self._context.config.datastore_endpoint:
            return ()
        asked = self._peers.reached() & {m.id for m in self._context.registry.holders}
        answers = await self._gather(asked, DISK_TIMES, self._disk_times, DISK_SECONDS_MAX)
        return [
            DiskFacts(
                member,
                name,
                disk.write_seconds,
                disk.stalled_seconds,
                disk.awaits_refill,
                replaced=disk.replaced if disk.HasField("replaced") else None,
            )
            for member, name, disk in answers
        ]

    async def clocks(self) -> list[Cause]:
        """What is wrong with the clocks."""
        asked = self._peers.reached() | {self._peers.leader_id()}
        clocks = [ClockFacts(*each) for each in await self._gather(asked, CLOCK, _clock)]
        # Only clocks that look right may blame the CA.
        return list(clock_causes(clocks)) or self._ca_causes()

    async def links(self) -> list[Cause]:
        """The faults of links, which only their ends notice."""
        transport = self._peers.transport
        asked = transport.status().keys() & transport.link_times.members()
        registry = self._context.registry
        voters = {m.id: name_or_id(m.name, m.id) for m in registry.members if not m.learner}
        is_spare = registry.own is not None and registry.own.spare  # which has no links
        members = {registry.own_id, *(voters if is_spare else asked)}
        answers = await self._gather(members, LINK_FAULTS, self._link_faults)
        names = self.names()
        found = [
            (sender, to, fault)
            for sender, _, faults in answers
            for to in names
            for fault in LinkFault
            if faults.get(f"{to:x}") == fault
        ]
        by_sender, leader_id = {m: faults for m, _, faults in answers}, self._peers.leader_id()
        return [
            *link_causes(found, names, leader_id),
            *follower_causes(by_sender, voters, leader_id),
        ]

    async def _gather[Reply](
        self,
        members: set[int],
        call: MemberCall[None, Reply],
        own: Callable[[], Reply],
        seconds: float = ANSWER_SECONDS_MAX,
    ) -> list[tuple[int, str, Reply]]:
        """The id, the name and the answer of each of `members`, which may include this one."""
        answers: dict[int, Reply] = {m: own() for m in members & {self._context.registry.own_id}}
        answers |= await self.ask(members, call, None, seconds)
        return [(m, name, answers[m]) for m, name in self.names().items() if m in answers]

    def _answer[Reply](self, call: MemberCall[None, Reply], own: Callable[[], Reply]) -> None:
        async def answer(_request: None) -> Reply:
            return own()

        self._peers.calls.answer(call, answer)

    def _link_faults(self) -> Mapping[str, object]:
        links = self._peers.transport.status().items()
        long_ago = asyncio.get_running_loop().time() - DOWN_SECONDS
        found: dict[str, object] = {
            f"{member:x}": link.fault for member, link in links if link.fault
        }
        if down := {
            f"{member:x}": str(link.failure)
            for member, link in links
            if link.failing_since is not None and link.failing_since <= long_ago
            if link.fault is not LinkFault.LOSES_LARGE_PACKETS  # the answer must stay small
        }:
            found[DOWN] = down
        if self._context.leadership.leads:
            connected = self._peers.connections().since.items()
            found[STEADY] = [f"{member:x}" for member, since in connected if since <= long_ago]
        return found

    def _ca_causes(self) -> list[Cause]:
        pki = Pki.of(self._context.data_dir)
        with suppress(PkiError, OSError):  # the checks of certificates report that
            if pki.exists() and not self._context.config.datastore_endpoint:
                return list(ca_causes(pki.ca_validity(), time.time()))
        return []


def _clock() -> int:
    return int(time.time())
