"""Whether the cluster can do without this member's store. Event loop."""

from contextlib import suppress

from kvshim.cluster.integrity.store_survey import StoreSurvey
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import VOTER_REPORT, MemberCalls
from kvshim.cluster.membership.tie_breaker_messages import ReportRequest
from kvshim.cluster.tie_breaker.reports import CHECK_SECONDS, REPORT_SECONDS
from raft.interface import LogError
from raft.transport import CallRefused


class OtherVoters:
    """Asks the voters other than this member."""

    def __init__(self, context: MemberContext, calls: MemberCalls, survey: StoreSurvey) -> None:
        self._context, self._calls, self._survey = context, calls, survey

    async def suffice(self) -> bool:
        """Do those that report intact stores form a quorum, or can one win the tie-breaker?

        They always do without a standby.
        """
        membership, own_id = self._context.log.status().membership, self._context.registry.own_id
        if own_id not in membership.voters:
            return True
        intact = await self._survey.intact(membership.voters - {own_id})
        if 2 * len(intact) > len(membership.voters):
            return True
        if membership.ballots and len(intact) == 1:
            (partner,) = intact
            with suppress(OSError, CallRefused, LogError):
                request = ReportRequest(CHECK_SECONDS)
                report = await self._calls.ask(partner, VOTER_REPORT, request, REPORT_SECONDS)
                return report.can_continue_alone
        return False
