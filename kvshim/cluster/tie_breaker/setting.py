"""`kvshim roles`: turns the tie-breaker on and off, and sets the numbers of roles. Event loop."""

import asyncio
from contextlib import suppress
from typing import Final

from kvshim.admin.calls import RolesReply, RolesRequest
from kvshim.base.errors import KvshimError
from kvshim.base.text import name_or_id
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.membership.roles import RoleNumbersSetting
from kvshim.cluster.tie_breaker.component import TieBreaker
from kvshim.cluster.tie_breaker.reports import PairState
from kvshim.pb.kvshim.command_pb2 import ClusterVersionRequest, ClusterVersionResponse
from kvshim.pb.kvshim.member_pb2 import MembersResponse, TieBreakerRequest
from kvshim.store.apply.commands import Command
from kvshim.store.apply.versions import TIE_BREAKER_VERSION

TRIAL_SECONDS: Final = 5.0
"""A failed trial is repeated this long: a script may run it right after a join or a restart."""

EFFECT_SECONDS: Final = 15.0
RETRY_SECONDS: Final = 0.5
POLL_SECONDS: Final = 0.1


class TieBreakerSetting:
    """Answers the operator's call."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        tie_breaker: TieBreaker,
        numbers: RoleNumbersSetting,
    ) -> None:
        self._context, self._registry = context, context.registry
        self._peers = peers
        self._tie_breaker, self._pair = tie_breaker, tie_breaker.pair
        self._numbers = numbers

    async def admin(self, request: RolesRequest) -> RolesReply:
        """Change what is given, and return all settings. Raises `KvshimError`, `RequestError`."""
        wanted = request.tie_breaker
        try:
            await self._check(request)
        except (KvshimError, OSError) as error:
            raise KvshimError(f"nothing was changed: {error}") from None
        numbers = await self._numbers.admin(request)
        proposer = self._context.proposer
        if wanted:
            version = ClusterVersionRequest(version=TIE_BREAKER_VERSION)
            await proposer.propose(Command("cluster_version", version), ClusterVersionResponse)
        if wanted is not None and self._context.version.current >= TIE_BREAKER_VERSION:
            command = Command("tie_breaker", TieBreakerRequest(enabled=wanted))
            await proposer.propose(command, MembersResponse)
            await self._wait_for_effect()
        has_pair = len(self._pair.voters) == 2
        return RolesReply(numbers.voters, numbers.standbys, self._pair.enabled, has_pair)

    async def _check(self, request: RolesRequest) -> None:
        pair = self._pair
        turns_on = request.tie_breaker is True
        turns_off = request.tie_breaker is False
        stays_on = request.tie_breaker is None and pair.enabled
        if turns_on or (stays_on and request.voters):
            held = await self._numbers.admin(RolesRequest())
            if (request.voters or held.voters) == 1:
                raise KvshimError(
                    "a tie-breaker needs two voters, which --voters 1 forbids: pass --voters 3, "
                    "or --tie-breaker none"
                )
        if turns_on:
            await self._try_everywhere()
        elif turns_off and pair.ballots:
            for absent in set(pair.voters) - self._peers.reached():
                raise KvshimError(
                    f"without the tie-breaker the cluster would stop, since voter {absent:x} is "
                    f"not connected: start it, or run `kvshim remove-node {absent:x}`"
                )

    async def _try_everywhere(self) -> None:
        if self._context.config.datastore_endpoint:
            raise KvshimError("front ends need no tie-breaker: any one of them can continue alone")
        now = asyncio.get_running_loop().time
        until = now() + TRIAL_SECONDS
        while True:
            try:
                self._check_members()
                holders = [member.id for member in self._registry.holders]
                trial = await self._tie_breaker.renewal.prepare(holders)
            except KvshimError:
                if now() >= until:
                    raise
                await asyncio.sleep(RETRY_SECONDS)
            else:
                return await (await self._pair.box()).delete(trial)

    def _check_members(self) -> None:
        versions = {**self._peers.announced(), self._registry.own_id: TIE_BREAKER_VERSION}
        for member in self._registry.members:
            name = name_or_id(member.name, member.id)
            if member.id not in versions:
                advice = "run this on the leader" if member.spare else "try again"
                raise KvshimError(f"{name} is not connected: start or remove it, and {advice}")
            if versions[member.id] < TIE_BREAKER_VERSION:
                raise KvshimError(f"{name} does not support a tie-breaker: upgrade kvshim there")

    async def _wait_for_effect(self) -> None:
        """Wait until the ballots are opened or closed, and a new voter has the CA key."""
        problem = ""
        with suppress(TimeoutError):
            async with asyncio.timeout(EFFECT_SECONDS):
                while True:
                    state = await self._tie_breaker.status()
                    if self._has_taken_effect(state):
                        return
                    problem = _delay_of(state)
                    await asyncio.sleep(POLL_SECONDS)
        raise KvshimError(
            "the setting is saved, but has not taken effect yet: "
            f"{problem or 'watch `kvshim status`'}"
        )

    def _has_taken_effect(self, state: PairState) -> bool:
        if self._expects_pair():
            return state.is_ready and state.awaiting_ca_key is None
        return not self._pair.ballots

    def _expects_pair(self) -> bool:
        voters = len(self._pair.voters)
        has_standby = any(member.learner and member.managed for member in self._registry.holders)
        return self._pair.enabled and (voters == 2 or (voters == 1 and has_standby))


def _delay_of(state: PairState) -> str:
    """Why the setting has no effect yet; empty if that is unknown."""
    if state.is_ready and (voter := state.awaiting_ca_key) is not None:
        return f"{voter.name} has not received the CA key: check its log, and run this again"
    return state.problem or "".join(report.renewal_failure for report in state.reports)
