"""Whether a pair is ready, by its voters' reports. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from kvshim.cluster.membership.tie_breaker_messages import BallotState, VoterReport

CHECK_SECONDS: Final = 60.0
"""How often each voter checks the destination."""

REPORT_SECONDS: Final = 15.0
"""How long a voter may take to report: a check may wait twice for a dead name server."""

_SPLIT: Final = (
    "the voters see different copies of the backup destination: give both the same share or bucket"
)


@dataclass(frozen=True, slots=True)
class PairState:
    """The reports of the one or two voters that have answered."""

    reports: Sequence[VoterReport]

    @property
    def is_ready(self) -> bool:
        """Could either voter continue alone?"""
        reports = self.reports
        has_ballots = len(reports) == 2 and all(report.check.ballots for report in reports)
        is_open = all(report.check.state is BallotState.OPEN for report in reports)
        return has_ballots and is_open and not self.problem

    @property
    def awaiting_ca_key(self) -> VoterReport | None:
        """The voter that has yet to fetch it, and so could not replace a lost partner."""
        if not any(report.has_ca_key for report in self.reports):
            return None
        return next((report for report in self.reports if not report.has_ca_key), None)

    @property
    def is_split(self) -> bool:
        """Does each have its own copy of a ballot? Otherwise the later check saw the earlier."""
        written = (BallotState.OPEN, BallotState.CLAIMED)
        match [report.check for report in self.reports if report.check.state in written]:
            case [one, other] if one.mark and one.ballots and one.ballots == other.ballots:
                return not one.has_seen(other) and not other.has_seen(one)
        return False

    @property
    def problem(self) -> str:
        """Why even a new ballot would not make the pair ready; empty if nothing is known."""
        if self.destination_problem:
            return self.destination_problem
        for report in self.reports:
            if report.obstacle:
                return f"{report.name} cannot take over: {report.obstacle}"
        return ""

    @property
    def destination_problem(self) -> str:
        """Why the destination cannot break a tie; empty if nothing is known.

        Members on one machine may use a destination there, for trials.
        """
        machines = {report.machine for report in self.reports}
        for report in self.reports:
            if report.check.failure:
                return f"{report.name} cannot use the backup destination: {report.check.failure}"
            if report.check.is_local and len(machines) > 1:
                return (
                    f"the backup destination is on the machine of {report.name}, and would fail "
                    "with it: set --backup-to to a share or a bucket on a third machine"
                )
        return _SPLIT if self.is_split else ""
