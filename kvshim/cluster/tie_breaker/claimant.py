"""A voter of a pair claims the ballots when it knows no leader, or when its partner stops.

The delays only decide who is likely to win. Safety does not depend on them. Event loop.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from typing import Final, Protocol

from kvshim.base.component import first_of
from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.tie_breaker_messages import BallotState
from kvshim.cluster.tie_breaker.ballots import claim
from kvshim.cluster.tie_breaker.old_images import OldImages
from kvshim.cluster.tie_breaker.pair import PairView
from kvshim.cluster.tie_breaker.reports import CHECK_SECONDS
from kvshim.logs import LogEvent
from raft.waiters import Notifier

FOLLOWER_SECONDS: Final = 2.0
"""After a broken link the last leader should win, since it has the clients' pending writes."""

STARTED_SECONDS: Final = 30.0
"""After a power cut the partner may still be booting, or this node's network may not be up."""

REPEAT_SECONDS: Final = 10.0
"""A winner claims again, in case the destination was rolled back."""

RETRY_SECONDS: Final = 1.0


class Rival(Enum):
    """Why the partner may accept writes of its own. The values are clauses for the operator."""

    RECOVERED = "its partner was recovered into a new cluster"
    FORKED = "its partner leads with different data"


class ClaimChecks(Protocol):
    """What speaks against continuing alone."""

    def rival(self) -> Rival | None:
        """Why the partner may accept writes, if it may. That also ends a win."""

    def obstacle(self) -> str:
        """Why this member could not serve, or "". Its win would lock out a healthy partner."""


class Claimant:
    """Claims ballots, and reports the wins to the log, but none while there is a rival."""

    def __init__(
        self,
        context: MemberContext,
        pair: PairView,
        images: OldImages,
        checks: ClaimChecks,
        report_won: Callable[[frozenset[int]], None],
    ) -> None:
        self._context, self._leadership = context, context.leadership
        self._pair = pair
        self._images = images
        self._checks = checks
        self._report_won = report_won
        self._now = asyncio.get_running_loop().time
        self._results: dict[int, BallotState] = {}
        """In memory only: after a restart, the disk may be an older one."""
        self._given_up: tuple[int, ...] = ()
        """The ballots that were open at a fork. They count again if the partner is an old image."""
        self._has_claimed_all = asyncio.Event()
        self._led_term = -1
        self._partner_stops = False
        self._failure = ""
        self._wake = asyncio.Event()
        self._stepped = Notifier()
        context.leadership.on_change(self._on_leader)
        context.registry.listeners.append(lambda _: self._wake.set())

    @property
    def is_alone(self) -> bool:
        """Has this member won all open ballots?"""
        ballots = self._pair.ballots
        return bool(ballots) and self._won().issuperset(ballots)

    @property
    def has_tried(self) -> bool:
        """Has this member tried to claim an open ballot?

        A claim that got no answer may still arrive, so it spends its ballot too.
        """
        tried = {*self._results, *self._given_up}
        return any(ballot in tried for ballot in self._pair.ballots)

    async def run(self) -> None:
        """Claim whenever that is due, until cancelled."""
        await first_of(self._keep_claiming(), self._keep_announcing())

    async def _keep_announcing(self) -> None:
        """Tell the partner of wins. A separate task, so that no claim waits for a frozen one."""
        while True:
            await self._has_claimed_all.wait()
            self._has_claimed_all.clear()
            await self._images.announce_win()

    async def _keep_claiming(self) -> None:
        while True:
            self._wake.clear()
            seconds = await self._step()
            self._context.registry.has_won = self.is_alone
            self._stepped.notify()
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await self._wake.wait()

    async def on_partner_stops(self, _request: None) -> None:
        """Claim while the partner still answers, so that clients notice nothing."""
        if self._checks.rival() is None and not self._checks.obstacle():
            self._partner_stops = True
            self._wake.set()
            await self._stepped.wait()

    def _on_leader(self) -> None:
        if self._leadership.leads:
            self._led_term = self._leadership.term
        self._wake.set()

    async def _step(self) -> float | None:
        """Claim if that is due. Returns the seconds to the next step; None to await an event."""
        is_due = self._partner_stops or self.is_alone
        self._partner_stops = False
        if not self._pair.ballots or not self._pair.partner:
            return None
        has_met_fork = bool(self._given_up) or self._checks.rival() is Rival.FORKED
        if has_met_fork and self._context.log.status().refusal:
            is_due = True  # an old image accepts writes until it is stopped
        if not is_due and not self._has_inherited_ballot():
            delay = 0.0 if self._leadership.has_leader else await self._delay()
            if self._leadership.has_leader:
                return None
            if (left := self._leadership.since + delay - self._now()) > 0:
                return min(left, RETRY_SECONDS)
        was_alone = self.is_alone
        failure = await self._claim_all()
        if failure and failure != self._failure:
            self._context.logger.warn(LogEvent.CLAIM_FAILED, reason=failure)
        self._failure = failure
        if self.is_alone and not was_alone:
            self._context.logger.warn(LogEvent.CONTINUING_ALONE)
        return REPEAT_SECONDS if self.is_alone else RETRY_SECONDS

    def _has_inherited_ballot(self) -> bool:
        """Was this member elected alone, and has then committed its predecessor's opening?"""
        is_silent = (self._pair.partner, 0) in self._context.log.status().matches
        return is_silent and self._pair.ballots[0] in self._won()

    async def _delay(self) -> float:
        """How many seconds without a leader must pass before this member claims."""
        leadership = self._leadership
        if leadership.term == self._led_term:
            return 0.0  # it has stepped down after an election timeout without answers
        delay = max(FOLLOWER_SECONDS, 2 * leadership.election_seconds)
        if leadership.changes_seen:
            return delay
        has_claimed = (await self._pair.check(CHECK_SECONDS)).has_claimed
        return delay if has_claimed else max(delay, STARTED_SECONDS)

    async def _claim_all(self) -> str:
        """Claim the open ballots. Returns why that failed; empty if it did not.

        The oldest goes first: the loser of one ballot must not take the next.
        """
        ballots, partner = self._pair.ballots, self._pair.partner
        self._results = {
            ballot: state for ballot, state in self._results.items() if ballot in ballots
        }
        if (rival := await self._settle_rivalry(ballots)) is not None:
            return rival.value
        for ballot in ballots:
            if (obstacle := self._checks.obstacle()) and not await self._is_own(ballots[0]):
                return obstacle
            try:
                state = await self._claim(ballot, partner)
            except (KvshimError, OSError) as error:
                return str(error)
            if state is BallotState.LOST:
                return "the other voter has claimed it"
            if self._results[ballot] is not BallotState.CLAIMED:
                return "this member's ticket is missing at the backup destination"
        self._has_claimed_all.set()
        if self._given_up and self._checks.rival() is None:  # the old image has conceded
            self._given_up = ()
            self._report_won(self._won())
        return ""

    async def _settle_rivalry(self, ballots: tuple[int, ...]) -> Rival | None:
        """Give up the wins if there is a rival. Returns the rival that forbids a claim, if any.

        An old image forbids none, since a claim is what stops it.
        """
        rival = self._checks.rival()
        if rival is Rival.RECOVERED:
            self._results = dict.fromkeys(ballots, BallotState.LOST)
            self._report_won(frozenset())
            return rival
        if rival is Rival.FORKED:
            self._given_up = ballots
            self._report_won(frozenset())
        self._given_up = tuple(ballot for ballot in self._given_up if ballot in ballots)
        if self._given_up and not await self._images.is_partner_outdated():
            return Rival.FORKED
        return None

    async def _is_own(self, ballot: int) -> bool:
        """Has this member claimed the ballot before? Then its partner is locked out anyway."""
        if self._context.log.status().awaits_refill:
            return False
        if ballot in self._won():
            return True
        return (await self._pair.check(RETRY_SECONDS)).has_claimed

    async def _claim(self, ballot: int, partner: int) -> BallotState:
        before = self._results.setdefault(ballot, BallotState.UNKNOWN)
        if before is BallotState.LOST:
            return before  # only a destination that was rolled back could answer differently
        async with (await self._pair.box()).open(ballot) as files:
            state = await claim(files, self._context.registry.own_id, partner)
        if state is not BallotState.MISSING:
            self._results[ballot] = state
            self._report_won(self._won())
            if state is not before:
                self._pair.forget_check()
        return state

    def _won(self) -> frozenset[int]:
        """The ballots that this member has won, and has not given up."""
        claimed = (
            ballot for ballot, state in self._results.items() if state is BallotState.CLAIMED
        )
        return frozenset(claimed).difference(self._given_up)
