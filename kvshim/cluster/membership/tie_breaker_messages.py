"""What the voters of a pair tell each other (`cluster.tie_breaker`). Pure values."""

from dataclasses import dataclass
from enum import StrEnum


class BallotState(StrEnum):
    """A ballot as one voter sees it, from best to worst."""

    OPEN = "open"
    CLAIMED = "claimed"
    """By this voter."""
    UNKNOWN = "unknown"
    """The destination did not answer."""
    MISSING = "missing"
    LOST = "lost"


@dataclass(frozen=True, slots=True)
class ReportRequest:
    """Asks about the open ballots, or about a `trial` ballot that is not open."""

    age_seconds_max: float = 0.0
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
    has_claimed: bool = False
    """True if the state is CLAIMED, or was read as that before a write failed."""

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
    has_ca_key: bool = False

    @property
    def can_continue_alone(self) -> bool:
        """Has it won the open ballots, or could it win them?"""
        is_open = bool(self.check.ballots) and self.check.state is BallotState.OPEN
        return self.is_alone or (is_open and not self.obstacle)


@dataclass(frozen=True, slots=True)
class BallotsRequest:
    """The caller's open ballots date from the entry `changed_index`."""

    changed_index: int
    has_won: bool


@dataclass(frozen=True, slots=True)
class BallotsReply:
    """Is the called member a sole voter whose data is from before that entry?"""

    is_outdated: bool
