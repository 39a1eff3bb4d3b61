"""What the voters of a pair tell each other, and `kvshim status`. Pure values."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from kvshim.cluster.membership.member_calls import NOTHING, MemberCall, report_codec
from kvshim.cluster.tie_breaker.ballots import BallotState

CHECK_SECONDS: Final = 60.0
"""How often each voter checks the destination."""

_SPLIT: Final = (
    "the voters see different copies of the backup destination: give both the same share or bucket"
)


@dataclass(frozen=True, slots=True)
class ReportRequest:
    """Asks about the open ballots, or about a `trial` ballot that is not open."""

    age_seconds_max: float = CHECK_SECONDS
    trial: int = 0


@dataclass(frozen=True, slots=True)
class BallotCheck:
    """What a member has found at the destination."""

    ballots: tuple[int, ...]
    state: BallotState
    """The worst state of these ballots."""
    failure: str = ""
    """Why the state is UNKNOWN."""
    is_local: bool = False
    """True if the member's machine serves the destination."""
    mark: int = 0
    """What it wrote into the newest ballot: a counter that begins at a random number."""
    seen: int = 0
    """The partner's mark, read after that."""

    def has_seen(self, other: BallotCheck) -> bool:
        return 0 <= self.seen - other.mark < 1 << 32


@dataclass(frozen=True, slots=True)
class VoterReport:
    """Whether a member could continue alone."""

    member_id: int
    name: str
    machine: str
    check: BallotCheck
    obstacle: str = ""
    """Why it would not claim, as a clause such as "its disk is full"."""
    is_alone: bool = False
    """True if it has won all open ballots."""
    renewal_failure: str = ""
    """On the leader: why it cannot open a new ballot."""


@dataclass(frozen=True, slots=True)
class PairState:
    """The reports of the one or two voters that have answered."""

    reports: Sequence[VoterReport]

    @property
    def is_ready(self) -> bool:
        """Could either voter continue alone?"""
        reports = self.reports
        has_ballots = len(reports) == 2 and all(each.check.ballots for each in reports)
        is_open = all(each.check.state is BallotState.OPEN for each in reports)
        return has_ballots and is_open and not self.problem

    @property
    def is_split(self) -> bool:
        """Does each have its own copy of a ballot? Otherwise the later check saw the earlier."""
        written = (BallotState.OPEN, BallotState.CLAIMED)
        match [each.check for each in self.reports if each.check.state in written]:
            case [one, other] if one.mark and one.ballots and one.ballots == other.ballots:
                return not one.has_seen(other) and not other.has_seen(one)
        return False

    @property
    def problem(self) -> str:
        """Why even a new ballot would not make the pair ready; empty if nothing is known."""
        obstacles = (f"{r.name} cannot take over: {r.obstacle}" for r in self.reports if r.obstacle)
        return self.destination_problem or next(obstacles, "")

    @property
    def destination_problem(self) -> str:
        """Members on one machine may use a destination there, for trials."""
        machines = {each.machine for each in self.reports}
        for each in self.reports:
            if each.check.failure:
                return f"{each.name} cannot use the backup destination: {each.check.failure}"
            if each.check.is_local and len(machines) > 1:
                return (
                    f"the backup destination is on the machine of {each.name}, and would fail with "
                    "it: set --backup-to to a share or a bucket on a third machine"
                )
        return _SPLIT if self.is_split else ""


VOTER_REPORT: Final = MemberCall(
    "tie-breaker/report", report_codec(ReportRequest), report_codec(VoterReport)
)

PARTNER_STOPS: Final = MemberCall("tie-breaker/stops", NOTHING, NOTHING)
"""The caller is stopping. The reply comes when the called member has tried to claim."""
