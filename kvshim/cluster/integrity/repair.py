"""`kvshim repair`: a member replaces its store, and the leader then compares it with the others.

If they are equal, the leader clears the member's alarm. The comparison also follows each automatic
resync. The operator may ask any node to repair any member. Event loop.
"""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from kvshim.admin.calls import MemberRequest, RepairReply
from kvshim.base.errors import ClusterHasNoLeader, KvshimError, RequestError
from kvshim.base.text import name_or_id
from kvshim.cluster.integrity.divergence import Divergence
from kvshim.cluster.integrity.polled_job import POLL_SECONDS, PolledJob
from kvshim.cluster.integrity.resync import RepairError, Resync, SharedDamage
from kvshim.cluster.integrity.store_merge import StoreMerge
from kvshim.cluster.joining.admission import AdmissionRefused, find_member
from kvshim.cluster.membership.integrity_messages import (
    CompareReply,
    CompareRequest,
    RepairFailure,
    RepairRequest,
)
from kvshim.cluster.membership.member_calls import COMPARE, REPAIR, MemberCalls
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.pb.kvshim.member_pb2 import Member

COMPARE_SECONDS_MAX: Final = 3600.0
SILENT_SECONDS_MAX: Final = 60.0
"""How long the other member may fail to answer."""

FIRST_ANSWER_SECONDS_MAX: Final = 1.0
"""The same before the member to be repaired has answered at all: it is probably stopped."""


class Repair:
    """Repairs this member's store, or asks another member to repair its own."""

    def __init__(
        self,
        resync: Resync,
        merge: StoreMerge,
        divergence: Divergence,
        registry: MemberRegistry,
        leadership: Leadership,
        *,
        calls: MemberCalls,
    ) -> None:
        self._resync = resync
        self._merge = merge
        self._divergence = divergence
        self._registry = registry
        self._leadership = leadership
        self._calls = calls
        self._running = PolledJob[RepairReply]()

    async def admin(self, request: MemberRequest) -> RepairReply:
        """The operator's call; an empty name means this member. Raises `RepairError`."""
        member = self._find(request.member)
        if member.id == self._registry.own_id:
            return await self._repair()
        outcome = await _until_done(
            f"member {name_or_id(member.name, member.id)}",
            lambda attempt: self._calls.ask(member.id, REPAIR, RepairRequest(attempt)),
            FIRST_ANSWER_SECONDS_MAX,
        )
        if isinstance(outcome, RepairFailure):
            raise RepairError(outcome.reason)
        return outcome

    async def handle(self, request: RepairRequest) -> RepairReply | RepairFailure | None:
        """Repair this member for another one, which the operator has called. None until done."""
        try:
            return await self._running.poll(request.attempt, self._repair)
        except (KvshimError, RequestError) as error:
            return RepairFailure(str(error))

    async def compare(self, *, automatic: bool = False) -> CompareReply:
        """Ask the leader to compare this member with the others. Raises `RepairError`."""
        return await _until_done(
            "the leader", partial(self._ask_leader, automatic=automatic), SILENT_SECONDS_MAX
        )

    async def _repair(self) -> RepairReply:
        is_damaged = await self._merge.repairs_damage()
        try:
            await self._resync.run("kvshim repair", any_source=is_damaged)
        except SharedDamage:
            if not is_damaged:
                raise
            return RepairReply(self._registry.own_id, await self._merge.run(), merged=True)
        compared = await self.compare()
        return RepairReply(
            member=self._registry.own_id,
            revision=compared.revision,
            equal=compared.equal,
            differing=compared.differing,
            unanswered=compared.unanswered,
            alone=len(self._registry.holders) == 1 or None,
        )

    async def _ask_leader(self, attempt: str, *, automatic: bool) -> CompareReply | None:
        request = CompareRequest(self._registry.own_id, attempt, automatic or None)
        if self._leadership.leads:
            return await self._divergence.handle_compare(request)
        if not self._leadership.has_leader:
            raise ClusterHasNoLeader
        return await self._calls.ask(self._leadership.leader_id, COMPARE, request)

    def _find(self, id_or_name: str) -> Member:
        try:
            member = find_member(self._registry.members, id_or_name or f"{self._registry.own_id:x}")
        except AdmissionRefused as refusal:
            raise RepairError(f"{refusal}; run `kvshim status` to list the members") from None
        if member.spare:
            name = name_or_id(member.name, member.id)
            raise RepairError(
                f"{name} is a spare, so it has no store to repair: run `kvshim status` for advice"
            )
        return member


async def _until_done[Reply](
    name: str, ask: Callable[[str], Awaitable[Reply | None]], first_seconds: float
) -> Reply:
    """Repeat a call to the member `name` until it has a result. `ask` gets the attempt's id."""
    attempt = secrets.token_hex(8)
    loop = asyncio.get_running_loop()
    until = loop.time() + COMPARE_SECONDS_MAX
    silent_until = loop.time() + first_seconds
    while loop.time() < until:
        try:
            reply = await ask(attempt)
        except Exception as error:  # of the network or the other member, or a leader change
            if loop.time() > silent_until:
                reason = str(error) or "timed out"
                raise RepairError(
                    f"{name} is not responding ({reason}): check that it is running"
                ) from None
        else:
            silent_until = loop.time() + SILENT_SECONDS_MAX
            if reply is not None:
                return reply
        await asyncio.sleep(POLL_SECONDS)
    raise RepairError("the store was replaced, but comparing it with the other members timed out")
