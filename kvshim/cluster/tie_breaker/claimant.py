"""A voter of a pair claims the ballots when it knows no leader, or when its partner stops.

The delays only decide who is likely to win. Safety does not depend on them. Event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.tie_breaker_messages import BallotState
from kvshim.cluster.tie_breaker.ballots import claim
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

RECOVERED: Final = "its partner was recovered into a new cluster"
FORKED: Final = "its partner leads with different data"
"""These two obstacles also end a win, since both nodes would accept writes."""


class Claimant:
    """`obstacle` says why this member could not serve: its win would lock out a healthy partner."""

    def __init__(
        self,
        context: MemberContext,
        pair: PairView,
        obstacle: Callable[[], str],
        report_won: Callable[[frozenset[int]], None],
    ) -> None:
        self._context, self._leadership = context, context.leadership
        self._pair = pair
        self._obstacle = obstacle
        self._report_won = report_won
        self._now = asyncio.get_running_loop().time
        self._results: dict[int, BallotState] = {}
        """In memory only: after a restart, the disk may be an older one."""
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
        """A claim that got no answer may still arrive, so it spends its ballot too."""
        return any(ballot in self._results for ballot in self._pair.ballots)

    async def run(self) -> None:
        """Claim whenever that is due, until cancelled."""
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
        if not self._obstacle():
            self._partner_stops = True
            self._wake.set()
            await self._stepped.wait()

    def _on_leader(self) -> None:
        if self._leadership.leads:
            self._led_term = self._leadership.term
        self._wake.set()

    async def _step(self) -> float | None:
        """Returns the seconds until the next step; None if only an event makes it due."""
        is_due, self._partner_stops = self._partner_stops or self.is_alone, False
        if not self._pair.ballots or not self._pair.partner:
            return None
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
        leadership = self._leadership
        if leadership.term == self._led_term:
            return 0.0  # it has stepped down after an election timeout without answers
        delay = max(FOLLOWER_SECONDS, 2 * leadership.election_seconds)
        if leadership.changes_seen:
            return delay
        has_claimed = (await self._pair.check(CHECK_SECONDS)).has_claimed
        return delay if has_claimed else max(delay, STARTED_SECONDS)

    async def _claim_all(self) -> str:
        """Returns why it failed. Oldest first: the loser of one ballot must not take the next."""
        ballots, partner = self._pair.ballots, self._pair.partner
        self._results = {b: result for b, result in self._results.items() if b in ballots}
        if (obstacle := self._obstacle()) in (RECOVERED, FORKED):
            self._results = dict.fromkeys(ballots, BallotState.LOST)
            self._report_won(frozenset())
            return obstacle
        for ballot in ballots:
            if (obstacle := self._obstacle()) and not await self._is_own(ballots[0]):
                return obstacle
            try:
                state = await self._claim(ballot, partner)
            except (KvshimError, OSError) as error:
                return str(error)
            if state is BallotState.LOST:
                return "the other voter has claimed it"
            if ballot not in self._won():
                return "this member's ticket is missing at the backup destination"
        return ""

    async def _is_own(self, ballot: int) -> bool:
        """Then the partner is locked out anyway, and this member does what a sole voter can."""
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
        return frozenset(b for b, state in self._results.items() if state is BallotState.CLAIMED)
