"""A disk image from when its node was the only voter concedes to the pair's winner.

Opening a ballot takes both voters. So of two histories, the one whose ballots changed later has
a membership that the other lacks, however much either has written or compacted. Event loop.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import COMPARE_BALLOTS
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.membership.tie_breaker_messages import BallotsReply, BallotsRequest
from kvshim.cluster.tie_breaker.pair import PairView
from kvshim.store.apply.members import ballots_changed_at
from raft.interface import LogError, MemberId
from raft.transport import CallPeer, CallRefused

ANSWER_SECONDS: Final = 2.0

EARLIEST_INDEX: Final = 1
"""Stands for the entry of a ballot that 0.4.0 opened: it outdates only data that never had one."""


class OldImages:
    """Both sides of `COMPARE_BALLOTS`."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        pair: PairView,
        concede: Callable[[int, str], None],
    ) -> None:
        self._context = context
        self._peers = peers
        self._pair = pair
        self._concede = concede
        peers.calls.answer_caller(COMPARE_BALLOTS, self._answer)

    async def is_partner_outdated(self) -> bool:
        """Does the partner say that it is a sole voter, and has never had the open ballots?"""
        return await self._ask(has_won=False)

    async def announce_win(self) -> None:
        """Stop the partner if it is outdated. Its log confirms that to this member's log."""
        partner = MemberId(self._pair.partner)
        link = self._peers.transport.status().get(partner)
        if link is not None and link.connected:
            await self._ask(has_won=True)

    async def _ask(self, *, has_won: bool) -> bool:
        partner = self._pair.partner
        if partner and self._pair.ballots:
            request = BallotsRequest(self._changed_index() or EARLIEST_INDEX, has_won)
            with suppress(OSError, CallRefused, LogError):
                reply = await self._peers.calls.ask(
                    partner, COMPARE_BALLOTS, request, ANSWER_SECONDS
                )
                return reply.is_outdated
        return False

    async def _answer(self, request: BallotsRequest, caller: CallPeer) -> BallotsReply:
        index = self._changed_index()
        is_older = index is not None and index < request.changed_index
        is_outdated = is_older and self._context.registry.is_sole_voter
        if is_outdated and request.has_won and caller.member_id:
            self._concede(
                caller.member_id,
                f"member {caller.member_id:x} has won a tie-breaker that this member does not know:"
                " this member runs on an old copy of its disk, and has stopped serving",
            )
        return BallotsReply(is_outdated)

    def _changed_index(self) -> int | None:
        with suppress(KvshimError), self._context.store.read_meta() as view:
            return ballots_changed_at(view)
        return None
