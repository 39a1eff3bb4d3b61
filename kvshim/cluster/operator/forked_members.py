"""Remembers which other members have recorded a fork, for the status while they are down.

Such a member may have the only copy of some writes, and must not pass for a lost one. Event loop.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from kvshim.admin.status import Cause
from kvshim.base.advice import Step, lines
from kvshim.base.errors import KvshimError
from kvshim.base.periodic import next_tick
from kvshim.base.text import name_or_id, printable
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import HAS_FORK, LOG_END, LogEndRequest
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.operator.member_causes import refused_leader
from kvshim.store.backend.member_file import MemberNote, change_member, read_member
from raft.interface import LogError
from raft.transport import CallPeer, CallRefused

CHECK_SECONDS: Final = 5.0
ADVICE_CHARACTERS_MAX: Final = 16_000

_SEPARATOR: Final = "; \n"
"""Between steps, in the call and in `member.json`. 0.5.0 stored a single line."""


class ForkedMembers:
    """Both sides of `HAS_FORK`."""

    def __init__(self, context: MemberContext, peers: Peers) -> None:
        """Raises `StartupError`."""
        self._context = context
        self._peers = peers
        self._advice = dict((read_member(context.data_dir) or MemberNote()).forked_members)
        self._reported = asyncio.Event()
        peers.calls.answer_caller(HAS_FORK, self._on_report)

    def causes(self) -> list[Cause]:
        """A member that is reachable reports its fork itself."""
        return [
            refused_leader(name_or_id(member.name, member.id), member.id, self._steps(member.id))
            for member in self._context.registry.members
            if member.id in self._advice and member.id not in self._peers.reached()
        ]

    def _steps(self, member_id: int) -> list[Step]:
        return [Step(line) for line in self._advice[member_id].split(_SEPARATOR) if line]

    async def report_own(self, steps: Sequence[Step]) -> None:
        """Tell the reachable members that this one has recorded a fork."""
        advice = _SEPARATOR.join(map(printable, lines(steps)))
        for member in self._peers.reached() - {self._context.registry.own_id}:
            with suppress(OSError, CallRefused, LogError):
                await self._peers.calls.ask(member, HAS_FORK, advice)

    async def run(self) -> None:
        """Forget the forks that have ended, until cancelled."""
        while True:
            if not self._advice:
                self._reported.clear()
                await self._reported.wait()
            await next_tick(CHECK_SECONDS)
            for member in list(self._advice):
                if await self._has_ended(member):
                    del self._advice[member]
                    await self._save()

    async def _on_report(self, advice: str, caller: CallPeer) -> None:
        if caller.member_id is not None and self._is_listed(caller.member_id):
            self._advice[caller.member_id] = advice if len(advice) <= ADVICE_CHARACTERS_MAX else ""
            self._reported.set()
            await self._save()

    async def _has_ended(self, member: int) -> bool:
        if member in self._peers.reached():
            with suppress(OSError, CallRefused, LogError):
                return not (await self._peers.calls.ask(member, LOG_END, LogEndRequest())).has_fork
        return not self._is_listed(member)

    def _is_listed(self, member_id: int) -> bool:
        return any(member.id == member_id for member in self._context.registry.members)

    async def _save(self) -> None:
        def change(note: MemberNote) -> MemberNote:
            return replace(note, forked_members=self._advice.copy())

        with suppress(KvshimError, OSError):  # a full disk is reported elsewhere
            await asyncio.to_thread(change_member, self._context.data_dir, change)
