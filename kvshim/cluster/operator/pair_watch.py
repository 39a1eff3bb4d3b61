"""Caches the state of a pair, so that no probe or scrape uses the destination. Event loop."""

import asyncio
from contextlib import suppress
from typing import Final

from kvshim.admin.status import PairMode
from kvshim.base.periodic import next_tick
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.tie_breaker.component import TieBreaker
from kvshim.cluster.tie_breaker.reports import CHECK_SECONDS, PairState

POLL_SECONDS: Final = 2.0
SURVEY_SECONDS_MAX: Final = 4.0

REUSE_SECONDS: Final = CHECK_SECONDS + 5
"""The leader has each check repeated before it is this old, so reusing it costs no request."""


class PairWatch:
    """Sleeps while the tie-breaker is off. Any thread may read `last_mode`."""

    def __init__(self, context: MemberContext, tie_breaker: TieBreaker) -> None:
        self._context = context
        self._tie_breaker = tie_breaker
        self.last = PairState(())
        self.last_mode: PairMode | None = None
        self._wake = asyncio.Event()
        context.registry.listeners.append(lambda _: self._wake.set())
        context.leadership.on_change(self._note_mode)

    async def run(self) -> None:
        """Poll the voters until cancelled."""
        while True:
            self._wake.clear()
            self.last = await self._tie_breaker.status(REUSE_SECONDS)
            self._note_mode()
            await (next_tick(POLL_SECONDS) if self.last_mode else self._wake.wait())

    async def survey(self, age_seconds_max: float) -> PairState:
        """The voters' reports. If they are late, only earlier bad news still counts."""
        with suppress(TimeoutError):
            async with asyncio.timeout(SURVEY_SECONDS_MAX):
                self.last = await self._tie_breaker.status(age_seconds_max)
                self._note_mode()
                return self.last
        return PairState(()) if self.last.is_ready else self.last

    def mode(self, found: PairState) -> PairMode | None:
        """None if the tie-breaker is off."""
        pair, own_id = self._tie_breaker.pair, self._context.registry.own_id
        if not pair.enabled and not pair.ballots:
            return None
        cannot_open = any(each.renewal_failure for each in found.reports)
        if len(pair.voters) != 2:
            return PairMode.NOT_READY if cannot_open else PairMode.UNUSED
        others = (each.is_alone for each in found.reports if each.member_id != own_id)
        if self._tie_breaker.is_alone or any(others):
            return PairMode.ALONE
        is_ready = found.is_ready and not cannot_open and self._context.leadership.has_leader
        return PairMode.READY if is_ready else PairMode.NOT_READY

    def _note_mode(self) -> None:
        self.last_mode = self.mode(self.last)
