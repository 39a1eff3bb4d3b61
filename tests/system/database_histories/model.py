"""What is true of the databases, and what each front end can know of it. Pure."""

from dataclasses import dataclass, field
from enum import Enum, StrEnum, auto

NAMES = ("a", "b", "c")
FIRST_LOG = 1
"""The cluster's own log. Any other was begun by a new front end in an emptied database."""
LEFT = 1 << 32
"""Above every timeline of a system."""


class Violation(AssertionError):
    """A check failed. `check` is its name in the docstring of `checks.py`."""

    def __init__(self, check: str, text: str) -> None:
        super().__init__(f"{check}: {text}")
        self.check = check


class Route(StrEnum):
    """How front ends reach the primary."""

    HOSTS = "hosts"
    PROXY = "proxy"
    PGBOUNCER = "pgbouncer"


class Standby(StrEnum):
    SYNC = "sync"
    ASYNC = "async"
    LAGGING = "lagging"


class Outage(Enum):
    STANDBY_AWAY = auto()
    REVOKED = auto()
    MISROUTED = auto()
    """Only the old primary can be reached."""


class Expect(Enum):
    SERVES = auto()
    REFUSES = auto()
    EITHER = auto()


@dataclass(frozen=True, slots=True)
class Timeline:
    system: int
    number: int

    def is_before(self, seen: dict[int, int]) -> bool:
        return self.number < seen.get(self.system, 0)

    def note_in(self, seen: dict[int, int]) -> None:
        """Remember it. The cluster has left all other systems."""
        number = max(self.number, seen.get(self.system, 0))
        seen.update(dict.fromkeys(seen, LEFT) | {self.system: number})


class Request(StrEnum):
    PUT = "put"
    READ = "read"
    PROBE = "probe"
    """`/readyz`, and after a 200 a serializable read."""


@dataclass(slots=True)
class Call:
    front_end: str
    request: Request
    begin: float
    end: float = 0.0
    revision: int = 0
    """0 if the call failed."""
    key: bytes = b""
    """The newest write at that revision."""
    error: str = ""
    timeline: Timeline | None = None
    """Where a put was committed, if that is certain."""


@dataclass(slots=True)
class OldPrimary:
    timeline: Timeline
    synchronous: bool
    """It waits for the standby that was promoted, so it confirms no commit."""
    running: bool


@dataclass(frozen=True, slots=True)
class Backup:
    step: int
    keys: frozenset[bytes]
    """The acknowledged writes that it certainly holds."""


@dataclass(slots=True)
class Knowledge:
    """What the front end on one data directory knows."""

    wanted: bool = False
    """Is it meant to run?"""
    log: int | None = None
    seen: dict[int, int] = field(default_factory=dict)
    """For each system, the highest timeline on which it acknowledged a write."""
    reached: dict[int, int] = field(default_factory=dict)
    """For each system, the highest timeline that it could connect to."""
    served_step: int = -1
    """The last step in which it served the cluster's log on the primary."""
    astray: bool = False
    """It may serve an old primary or another log, and cannot know better."""
    keys: frozenset[bytes] = frozenset()
    """The keys that it last listed."""
    highest: Call | None = None
    """Its answer with the highest revision."""
    copies: tuple[str, ...] = ()
    """The caches that it has set aside, oldest first."""


@dataclass(slots=True)
class Model:
    route: Route
    timeline: Timeline
    """Of the primary."""
    step: int = 0
    log: int | None = None
    """The log in the primary; None if the database is empty."""
    logs_begun: int = 0
    standby: Standby | None = None
    old: OldPrimary | None = None
    outage: Outage | None = None
    backups: list[Backup] = field(default_factory=list)
    front_ends: dict[str, Knowledge] = field(
        default_factory=lambda: {name: Knowledge() for name in NAMES}
    )
    promised: set[bytes] = field(default_factory=set)
    """The acknowledged writes that the primary must hold."""
    replicated: frozenset[bytes] = frozenset()
    """Those that a lagging standby holds."""
    silent_restore: Backup | None = None
    """A disk was put back, and no front end that knows more has served since."""

    @property
    def wanted(self) -> list[str]:
        return [name for name, known in self.front_ends.items() if known.wanted]

    @property
    def healthy(self) -> bool:
        """Is the cluster's log usable, and served by all front ends that run?"""
        expected = {self.expect(name) for name in self.wanted}
        return self.log == FIRST_LOG and expected == {Expect.SERVES}

    @property
    def distrustful(self) -> list[str]:
        """The running front ends that may take the primary for an old one."""
        ours = [name for name in self.wanted if not self.is_foreign(name)]
        return [name for name in ours if self.timeline.is_before(self.front_ends[name].reached)]

    @property
    def looks_new(self) -> bool:
        """Is there no log on any server that front ends reach? Only then may one begin a log."""
        has_stale_log = self.standby is Standby.LAGGING or (self.old and self.old.running)
        return self.log is None and not (self.route is Route.HOSTS and has_stale_log)

    def is_foreign(self, name: str) -> bool:
        return self.front_ends[name].log not in (None, self.log)

    def expect(self, name: str) -> Expect:
        known = self.front_ends[name]
        if self.log is None or self.is_foreign(name) or self.outage is Outage.STANDBY_AWAY:
            return Expect.REFUSES
        if self.outage is Outage.MISROUTED:
            assert self.old is not None
            refuses = self.old.synchronous or self.old.timeline.is_before(known.seen)
            return Expect.REFUSES if refuses else Expect.EITHER
        if self.timeline.is_before(known.seen):
            return Expect.REFUSES
        if self.outage is Outage.REVOKED or self.timeline.is_before(known.reached):
            return Expect.EITHER
        return Expect.SERVES

    def knows_of_restore(self, name: str) -> bool:
        """Does this front end's cache hold entries that the restored disk lacks?"""
        assert self.silent_restore is not None
        return self.front_ends[name].served_step >= self.silent_restore.step
