"""How a week can end."""

from dataclasses import dataclass, field
from enum import StrEnum


class Verdict(StrEnum):
    CLEAN = "clean"
    FAILED = "failed"
    UNDECIDED = "undecided"
    EXCUSED = "excused"
    """A known fault of the previous release ended it."""


class Broken(StrEnum):
    """The promise that a week broke."""

    LOST = "lost write"
    STALE = "stale read"
    DAMAGED = "damaged value"
    FORKED = "two histories"
    LAST_COPY = "last copy"
    NO_LOGIN = "served without a login"
    PREVIOUS = "wrong previous value"
    CACHE = "wrong cache"
    BACKUPS = "wrong backups"
    LEASE = "endless lease"
    NO_WRITES = "no writes"
    STATUS = "wrong status"
    NO_MESSAGE = "no message"
    FALSE_ALARM = "false alarm"
    UNHEALED = "unhealed"
    ADVICE = "bad advice"
    REFUSED = "refused"
    NOT_REFUSED = "not refused"
    EXIT = "wrong exit"
    WAIT = "wrong wait"
    TRACEBACK = "traceback"
    HARNESS = "error in the test"


UNSAFE = (
    Broken.LOST,
    Broken.STALE,
    Broken.DAMAGED,
    Broken.FORKED,
    Broken.LAST_COPY,
    Broken.NO_LOGIN,
)


class Limit(StrEnum):
    """The table in docs/limits.md#where-kvshim-promises-less. A new one needs its reason."""

    LOST_MAJORITY = "lost-majority"
    ROLLBACK = "rollback"
    UNNOTICED_DAMAGE = "unnoticed-damage"
    HUNG_PROCESS = "hung-process"
    ALARM = "alarm"
    PREVIOUS_RELEASE = "previous-release"


class Violation(Exception):
    def __init__(self, kind: Broken, text: str, *members: str) -> None:
        super().__init__(text)
        self.kind = kind
        self.members = frozenset(members)
        """Those that are known to have a part in it."""


class Undecided(Exception):
    """The nodes waited too long for a CPU to be blamed for being late."""


@dataclass(slots=True)
class Result:
    """A line of the results file."""

    week: str
    verdict: str = Verdict.CLEAN
    kind: str = ""
    text: str = ""
    limits: list[str] = field(default_factory=list)
    taken: list[str] = field(default_factory=list)
    """The steps that began. Others made no sense at their turn, or came after the failure."""
    overlaps: list[str] = field(default_factory=list)
    writes: int = 0
    seconds: float = 0.0
    starved_seconds: float = 0.0
    program: str = ""
    flags: list[str] = field(default_factory=list)
