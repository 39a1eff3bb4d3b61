"""The leader keeps one unspent ballot open while the cluster is a pair with a tie-breaker.

It opens the new ballot before it closes the old one. So the old loser cannot act alone until it has
the closing entry, and with it all that the winner wrote. Event loop.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from kvshim.base.errors import KvshimError, MemberRefused, RequestError
from kvshim.base.periodic import next_tick
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.membership.tie_breaker_messages import BallotState, ReportRequest
from kvshim.cluster.tie_breaker.ballots import issue
from kvshim.cluster.tie_breaker.pair import PairView
from kvshim.cluster.tie_breaker.reports import CHECK_SECONDS, PairState
from kvshim.logs import LogEvent
from kvshim.store.apply.versions import TIE_BREAKER_VERSION
from raft.types import ChangeKind, MemberId

STEP_SECONDS: Final = 1.0
SOON_SECONDS: Final = 0.1
RETRY_SECONDS: Final = 10.0

BALLOT_SECONDS: Final = 3600.0
"""An older disk image than this has a ballot that no longer exists."""

RESIZE_SECONDS: Final = 3.0
"""After the last ballot was closed, a change of voters has this long before the next one opens."""

CATCH_UP_SECONDS: Final = 2.0
"""A partner that lags by more would delay the clients' writes for that long."""

type Survey = Callable[[Sequence[int], ReportRequest], Awaitable[PairState]]
"""Asks these members for their reports."""


class Renewal:
    """Opens, closes and deletes ballots while this member leads.

    It takes one step at a time, so that a new leader continues where the last one stopped.
    """

    def __init__(
        self, context: MemberContext, peers: Peers, pair: PairView, survey: Survey
    ) -> None:
        self._context, self._registry = context, context.registry
        self._peers = peers
        self._pair = pair
        self._survey = survey
        self._now = asyncio.get_running_loop().time
        self._ballots, self._changed_at = pair.ballots, self._now()
        self._settled: tuple[int, ...] | None = None
        """The ballots that were open when all others were last deleted."""
        self._announced: tuple[int, ...] = ()
        self._open_after = self._settle_after = 0.0
        self.failure = ""
        """Why the last attempt to open a ballot failed."""
        self._wake = asyncio.Event()
        context.leadership.on_change(self._wake.set)
        context.registry.listeners.append(lambda _: self._wake.set())

    async def run(self) -> None:
        """Renew until cancelled. Sleeps in a cluster that never had a tie-breaker."""
        while True:
            self._wake.clear()
            if await self.step():
                continue
            has_work = self._pair.enabled or self._ballots or self._settled or self._settle_after
            if self._context.leadership.leads and has_work:
                await next_tick(STEP_SECONDS, self._wake.wait)
            else:
                await self._wake.wait()

    async def step(self) -> bool:
        """Take the next step, if one is due; True if another may follow at once."""
        context, ballots = self._context, self._pair.ballots
        if ballots != self._ballots:
            self._ballots, self._changed_at = ballots, self._now()
            self.failure = ""
            self._open_after = 0.0 if ballots else self._now() + RESIZE_SECONDS
        if not context.leadership.leads or context.version.current < TIE_BREAKER_VERSION:
            return False
        try:
            if partner := self._pair.partner:
                return await self._keep_pair(partner, ballots)
            await self._settle(ballots)
            return await self._form_pair()
        except RequestError:  # this member no longer leads, or another change came first
            return False

    async def prepare(self, members: Sequence[int]) -> int:
        """Create a ballot, and have these members confirm their tickets. Raises `KvshimError`."""
        await self._confirm(members, ReportRequest(0.0))
        ballot = int.from_bytes(os.urandom(8)) | (1 << 63)
        box = await self._pair.box()
        try:
            await box.add(ballot)
            async with box.open(ballot) as files:
                await issue(files, members)
            await self._confirm(members, ReportRequest(trial=ballot))
        except KvshimError:
            with suppress(KvshimError):
                await box.delete(ballot)
            raise
        return ballot

    async def _confirm(self, members: Sequence[int], request: ReportRequest) -> None:
        state = await self._survey(members, request)
        if state.destination_problem:
            raise KvshimError(state.destination_problem)
        if len(state.reports) < len(members):
            raise KvshimError("a member did not answer: check `kvshim status`")
        for report in state.reports:
            if request.trial and report.check.state is not BallotState.OPEN:
                raise KvshimError(
                    f"{report.name} does not see a new file at the backup destination: give all "
                    "members the same --backup-to, and check that it is mounted"
                )

    async def _keep_pair(self, partner: int, ballots: tuple[int, ...]) -> bool:
        """Take the next step for two voters; True if another may follow at once."""
        if partner not in self._peers.reached():
            return False
        state = await self._survey((self._registry.own_id, partner), ReportRequest(CHECK_SECONDS))
        if len(state.reports) < 2 or ballots != self._pair.ballots:
            return False
        own_report, partner_report = state.reports
        own, other = own_report.check, partner_report.check
        if partner_report.obstacle and own.state is BallotState.CLAIMED:
            return False  # it could not take over, and may be about to hold up the writes again
        ballots_wanted = 1 if self._pair.enabled else 0
        if len(ballots) > ballots_wanted:
            return await self._close(partner, ballots[0])
        if other.ballots != ballots:
            # A partner with a damaged store may never apply the change.
            return not partner_report.obstacle and await self._soon(partner)
        unspent = (BallotState.OPEN, BallotState.UNKNOWN)
        is_spent = own.state not in unspent or other.state not in unspent
        is_old = self._now() - self._changed_at > BALLOT_SECONDS
        if self._pair.enabled and (is_spent or is_old or not ballots):
            if not state.destination_problem:
                return await self._open(partner)
            self._note_failure(state.destination_problem)
            return False
        self.failure = ""
        if state.is_ready and ballots != self._announced:
            self._announced = ballots
            self._context.logger.info(LogEvent.TIE_BREAKER_READY)
        if not state.destination_problem or not ballots:
            await self._settle(ballots)
        return False

    async def _form_pair(self) -> bool:
        """Make a standby the second voter, if one is ready.

        A second voter without a ballot would lower the availability, so the tickets go first.
        """
        if self._pair.enabled and self._registry.is_sole_voter:
            ready = self._peers.caught_up() & self._peers.reached()
            for member in self._registry.holders:
                if member.managed and member.id in ready:
                    return await self._open(member.id)
        self.failure = ""
        return False

    async def _open(self, partner: int) -> bool:
        """Open a new ballot, and promote the partner if it is a standby. True if that was done."""
        if self._now() < self._open_after or not await self._keeps_up(partner):
            return False
        try:
            ballot = await self.prepare((self._registry.own_id, partner))
        except (KvshimError, OSError) as error:
            self._open_after = self._now() + (RETRY_SECONDS if self.failure else 0)
            self._note_failure(str(error))
            return False
        if self._registry.is_sole_voter:
            await self._registry.promote(partner)
        await self._change(ChangeKind.OPEN_BALLOT, ballot, partner)
        return True

    def _note_failure(self, reason: str) -> None:
        if not self.failure:
            self._context.logger.warn(LogEvent.RENEWAL_FAILED, reason=reason)
        self.failure = reason

    async def _close(self, partner: int, ballot: int) -> bool:
        if not await self._keeps_up(partner):
            return False
        await self._change(ChangeKind.CLOSE_BALLOT, ballot, partner)
        own, other = map(self._registry.find, (self._registry.own_id, partner))
        if not self._pair.ballots and own.managed and not other.managed:
            await self._context.log.resign()  # only the first node can make this one a standby
        return True

    async def _change(self, kind: ChangeKind, ballot: int, partner: int) -> None:
        def check(_ballot: object) -> None:
            is_same = (self._pair.partner, self._pair.ballots) == (partner, self._ballots)
            if not is_same or not self._context.leadership.leads:
                raise MemberRefused("the pair has changed")

        await self._registry.change_ballot(kind, ballot, check)

    async def _soon(self, partner: int) -> bool:
        await asyncio.sleep(SOON_SECONDS)
        return await self._keeps_up(partner)

    async def _keeps_up(self, partner: int) -> bool:
        """Does the partner get all that is committed now within `CATCH_UP_SECONDS`?"""
        log = self._context.log
        wanted, until = log.status().commit_index, self._now() + CATCH_UP_SECONDS
        while dict(log.status().matches).get(MemberId(partner), 0) < wanted:
            if self._now() >= until:
                return False
            await asyncio.sleep(SOON_SECONDS)
        return True

    async def _may_be_old_image(self) -> bool:
        """Is this a sole voter that no standby follows? One of them may hold a later ballot."""
        registry = self._registry
        standbys = [member.id for member in registry.holders if member.id != registry.own_id]
        if not registry.is_sole_voter or not standbys:
            return False
        return not any(await asyncio.gather(*map(self._keeps_up, standbys)))

    async def _settle(self, ballots: tuple[int, ...]) -> None:
        """Delete the other ballots, so that no older copy of a member can win one."""
        if ballots == self._settled or self._now() < self._settle_after:
            return
        if self._context.config.backup is None:
            return
        if await self._may_be_old_image():
            return
        try:
            box = await self._pair.box()
            listed = await box.ballots()
            await self._context.reader.confirmed()  # so no later leader has created one of them
            if self._context.leadership.leads and ballots == self._pair.ballots:
                for ballot in sorted(set(listed) - set(ballots)):
                    await box.delete(ballot)
        except (KvshimError, OSError) as error:
            self._context.logger.warn(LogEvent.RENEWAL_FAILED, reason=str(error))
            self._settle_after = self._now() + CHECK_SECONDS
        else:
            self._settled = ballots
