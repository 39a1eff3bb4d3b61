"""A member's part in a pair with a tie-breaker: it claims, renews, and reports. Event loop."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from kvshim.base.component import first_of
from kvshim.base.launch import boot_id
from kvshim.base.text import name_or_id
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import PARTNER_STOPS, VOTER_REPORT
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.membership.tie_breaker_messages import BallotState, ReportRequest, VoterReport
from kvshim.cluster.tie_breaker.ballots import BallotBox
from kvshim.cluster.tie_breaker.claimant import Claimant, Rival
from kvshim.cluster.tie_breaker.old_images import OldImages
from kvshim.cluster.tie_breaker.pair import PairView
from kvshim.cluster.tie_breaker.renewal import Renewal
from kvshim.cluster.tie_breaker.reports import CHECK_SECONDS, REPORT_SECONDS, PairState
from raft.interface import LogError, MemberId
from raft.transport import CallRefused

RENEW_SECONDS_MAX: Final = 8.0
"""For the renewal before a stop, which takes about 30 syncs. With the rest of the stop, this must
fit into the unit's `TimeoutStopSec`."""

STOP_SECONDS: Final = 1.5
"""For the claim of the partner of a member that stops."""


@dataclass(frozen=True, slots=True)
class TieBreakerHooks:
    """What the tie-breaker needs from the rest of the node."""

    open_box: Callable[[], Awaitable[BallotBox]]
    report_won: Callable[[frozenset[int]], None]
    damage: Callable[[], str]
    """What is wrong with this member's disk, log or store, as a clause; empty if nothing is."""
    concede: Callable[[int, str], None]
    has_ca_key: Callable[[], bool]


class TieBreaker:
    """Runs the claimant and the renewal. Idle in a cluster that has not turned it on."""

    def __init__(self, context: MemberContext, peers: Peers, hooks: TieBreakerHooks) -> None:
        self._context = context
        self._peers = peers
        self._damage = hooks.damage
        self._has_ca_key = hooks.has_ca_key
        self._not_running = "it is starting"
        self.pair = PairView(context, hooks.open_box)
        self.renewal = Renewal(context, peers, self.pair, self._survey)
        images = OldImages(context, peers, self.pair, hooks.concede)
        self._claimant = Claimant(context, self.pair, images, self, hooks.report_won)
        peers.calls.answer(VOTER_REPORT, self.report)
        peers.calls.answer(PARTNER_STOPS, self._claimant.on_partner_stops)

    @property
    def enabled(self) -> bool:
        """Is it turned on? It acts only while there are two voters."""
        return self.pair.enabled

    @property
    def is_alone(self) -> bool:
        """Is this voter of two a quorum by itself, so that new writes may have one copy?"""
        return self._claimant.is_alone

    async def run(self) -> None:
        """Claim and renew until cancelled."""
        self._not_running = ""
        try:
            await first_of(self._claimant.run(), self.renewal.run())
        finally:
            self._not_running = "it is stopping"

    @property
    def _has_partner(self) -> bool:
        return bool(self.pair.ballots) and self.pair.partner in self._peers.reached()

    async def renew_before_stop(self) -> None:
        """A partner that has just returned needs a new ballot to continue alone."""
        with suppress(TimeoutError):
            async with asyncio.timeout(RENEW_SECONDS_MAX):
                while self._has_partner and await self.renewal.step():
                    pass

    async def resign(self) -> None:
        """Transfer leadership before a stop, and let the partner continue alone."""
        await self._context.log.resign()
        if self._has_partner:
            with suppress(OSError, CallRefused, LogError):
                await self._peers.calls.ask(self.pair.partner, PARTNER_STOPS, None, STOP_SECONDS)

    async def status(self, age_seconds_max: float = CHECK_SECONDS) -> PairState:
        """Ask the voters. No reports if it is off, or if there are more than two."""
        voters = self.pair.voters
        applies = (self.enabled or self.pair.ballots) and len(voters) <= 2
        return await self._survey(voters if applies else (), ReportRequest(age_seconds_max))

    async def report(self, request: ReportRequest) -> VoterReport:
        """This member's own report."""
        if request.trial:
            check = await self.pair.check_now((request.trial,))
        else:
            check = await self.pair.check(request.age_seconds_max)
            if check.state is BallotState.OPEN and self._claimant.has_tried:
                check = replace(check, state=BallotState.CLAIMED)
        registry, rival = self._context.registry, self.rival()
        return VoterReport(
            member_id=registry.own_id,
            name=name_or_id(registry.own.name if registry.own else "", registry.own_id),
            machine=boot_id(),
            check=check,
            obstacle=self.obstacle() if rival is None else rival.value,
            is_alone=self.is_alone,
            renewal_failure=self.renewal.failure if self._context.leadership.leads else "",
            has_ca_key=self._has_ca_key(),
        )

    async def _survey(self, members: Sequence[int], request: ReportRequest) -> PairState:
        """Collect these members' reports, and discard this voter's copy of a split ballot.

        Both voters of a pair get here every few seconds, through `status`.
        """

        async def ask(member: int) -> VoterReport | None:
            if member == self._context.registry.own_id:
                return await self.report(request)
            if member in self._peers.reached():
                with suppress(OSError, CallRefused, LogError):
                    return await self._peers.calls.ask(
                        member, VOTER_REPORT, request, REPORT_SECONDS
                    )
            return None

        reports = await asyncio.gather(*map(ask, members))
        state = PairState([report for report in reports if report is not None])
        for report in state.reports:
            if state.is_split and report.member_id == self._context.registry.own_id:
                await self.pair.discard_copy(report.check)
        return state

    def rival(self) -> Rival | None:
        """Why the partner may accept writes of its own, if it may."""
        link = self._peers.transport.status().get(MemberId(self.pair.partner))
        if link is not None and link.recovered_into:
            return Rival.RECOVERED
        if not self._not_running and self._context.log.status().has_rival:
            return Rival.FORKED
        return None

    def obstacle(self) -> str:
        """Why this member could not serve alone; empty if it could."""
        return self._not_running or self._damage()
