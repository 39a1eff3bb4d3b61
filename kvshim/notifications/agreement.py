"""How members agree on who sends a message, without a leader or a quorum. Event loop.

A member with a message sets its claim, and then exchanges ledgers with all others. It sends only if
none of them has a claim, and if the message is still due. Of two that claim together, at least one
sees the other's claim; the higher id gives way. Members that cannot reach each other both send.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Final

from kvshim.base.json_values import JsonObject, from_json, to_json
from kvshim.cluster.membership.member_calls import NOTIFIED, MemberCalls
from kvshim.notifications.ledger import Ledger, shared
from kvshim.notifications.schedule import Schedule
from kvshim.store.backend.repairs import RepairRecord
from raft.transport.options import CallRefused
from raft.types import LogError

CLAIM_SECONDS_MAX: Final = 300.0
"""A member whose disk hangs must not silence the others."""

_ASK_SECONDS: Final = 3.0
_CLAIM_PAUSES: Final = (0.0, 0.2, _ASK_SECONDS)


@dataclass(frozen=True, slots=True)
class Notified:
    """The request and the reply of the call `NOTIFIED`."""

    ledger: Ledger = field(default_factory=dict)
    seen: Sequence[str] = ()
    """The keys of the problems in its last status."""
    claims: bool = False
    repairs: Sequence[RepairRecord] = ()
    is_ending_own: bool = False
    """See `Schedule.is_ending_own`."""


class Agreement:
    """Keeps a schedule's ledger equal to those of the other members."""

    def __init__(
        self,
        schedule: Schedule,
        calls: MemberCalls,
        own_id: int,
        members: Callable[[], Sequence[int]],
    ) -> None:
        self._schedule = schedule
        self._calls = calls
        self._own_id = own_id
        self._members = members
        self._now = asyncio.get_running_loop().time
        self._claim_ends = 0.0

    def answer(self, request: Mapping[str, Any]) -> JsonObject:
        """Take another member's ledger, and return this one's."""
        with suppress(ValueError):
            self._learn(from_json(Notified, request))
        return self._own()

    async def exchange(self) -> dict[int, Notified]:
        """Merge ledgers with the members that answer. Returns their replies."""
        others = [member for member in self._members() if member != self._own_id]
        replies = await asyncio.gather(*map(self._ask, others))
        return {member: reply for member, reply in zip(others, replies, strict=True) if reply}

    @asynccontextmanager
    async def claim(self) -> AsyncIterator[bool]:
        """Yields True if this member may send inside the block."""
        self._claim_ends = self._now() + CLAIM_SECONDS_MAX
        try:
            for pause in _CLAIM_PAUSES:
                await asyncio.sleep(pause)
                rivals = [member for member, said in (await self.exchange()).items() if said.claims]
                if not rivals or min(rivals) < self._own_id:
                    break
            yield not rivals
        finally:
            self._claim_ends = 0.0

    async def _ask(self, member: int) -> Notified | None:
        try:
            answer = await self._calls.ask(member, NOTIFIED, self._own(), _ASK_SECONDS)
            reply = from_json(Notified, answer)
        except OSError, CallRefused, LogError, ValueError:
            return None
        self._learn(reply)
        if reply.is_ending_own:
            self._schedule.leave_to(member)
        return reply

    def _learn(self, other: Notified) -> None:
        self._schedule.record(other.ledger)
        self._schedule.keep_open(other.seen)

    def _own(self) -> JsonObject:
        ledger, seen = shared(self._schedule.ledger), list(self._schedule.current.keys)
        claims = self._now() < self._claim_ends
        return to_json(Notified(ledger, seen, claims, is_ending_own=self._schedule.is_ending_own))
