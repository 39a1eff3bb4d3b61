"""Handles a corrupt store on a front end: the node exits, and rebuilds it at the next start.

No alarm is raised, since nothing is lost: the log in PostgreSQL holds all data. Event loop; damage
may be found on any thread.
"""

from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from typing import Final

from kvshim.admin.calls import REPAIR, AdminHandler, MemberRequest, RepairReply
from kvshim.admin.status import Cause
from kvshim.base.component import Job
from kvshim.base.errors import CorruptStore
from kvshim.cluster.integrity.corruption_handler import CorruptionHandler
from kvshim.cluster.integrity.divergence import Divergence
from kvshim.cluster.integrity.majority import UNKNOWN_MEMBER
from kvshim.cluster.integrity.store_survey import StoreSurvey
from kvshim.cluster.joining.admission import find_member
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import DISCARD_CACHE
from kvshim.cluster.membership.peers import Peers
from kvshim.store.apply.rolling_hash import RollingHash
from raft.transport.options import CallRefused
from raft.types import LogError

REASON_CHARACTERS_MAX: Final = 200

DIFFERS: Final = "its data differs from that of the other front ends"
"""The one reason that no check of the cache can confirm. Released versions send these words too."""


class CacheDiscard(CorruptionHandler):
    """`kvshim.cluster.integrity.corruption_handler.CorruptionHandler` for a front end.

    `discard` stops the node with the given reason, and makes the next start rebuild the store. Any
    thread.
    """

    is_replacing = False
    has_failed = False
    is_damaged = False
    replaced_total = 0

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        rolling: RollingHash,
        discard: Callable[[str], None],
    ) -> None:
        self._registry = context.registry
        self._calls = peers.calls
        self._stop_node = discard
        self.survey = StoreSurvey(context, peers, rolling, self)
        self.divergence = Divergence(context, self.survey, self)
        self._calls.answer(DISCARD_CACHE, self._handle_discard)

    def corrupt_members(self) -> AbstractSet[int]:
        """See `CorruptionHandler.corrupt_members`: a front end with a corrupt store exits."""
        return frozenset()

    async def set_corrupt(self, member_id: int, wrong: bool) -> None:  # noqa: FBT001
        """Make a front end rebuild its store; for `UNKNOWN_MEMBER`, all except the writer."""
        others = {each.id for each in self._registry.members} - {self._registry.own_id}
        for named in others if member_id == UNKNOWN_MEMBER else {member_id}:
            if wrong:
                with suppress(OSError, CallRefused, LogError):  # retried after the next comparison
                    await self._discard_of(named, DIFFERS)

    def on_corrupt(self, error: CorruptStore) -> bool:
        self._discard(str(error))
        return False

    async def on_scrub_damage(self, reason: str) -> None:
        self._discard(reason)

    def causes(self) -> Sequence[Cause]:
        return ()

    def jobs(self) -> Sequence[Job]:
        return ()

    def starting_jobs(self) -> Sequence[Job]:
        return ()

    async def stop(self) -> None:
        """See `CorruptionHandler.stop`: nothing runs in the background."""

    def admin_handlers(self) -> Sequence[AdminHandler]:
        return (REPAIR.answered_by(self._repair),)

    async def _handle_discard(self, reason: str) -> None:
        self._discard(reason[:REASON_CHARACTERS_MAX])

    async def _repair(self, request: MemberRequest) -> RepairReply:
        asked = request.member or f"{self._registry.own_id:x}"
        member = find_member(self._registry.members, asked)
        await self._discard_of(member.id, "kvshim repair")
        # As for a member, "equal" means verified, and the rebuilt cache does not exist yet.
        return RepairReply(member.id, equal=False)

    def _discard(self, reason: str) -> None:
        self.is_damaged = True
        self._stop_node(reason)

    async def _discard_of(self, member_id: int, reason: str) -> None:
        if member_id == self._registry.own_id:
            self._discard(reason)
        else:
            await self._calls.ask(member_id, DISCARD_CACHE, reason)
