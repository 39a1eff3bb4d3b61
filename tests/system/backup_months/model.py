"""What really happened to one cluster, in true time. It uses none of the product's code."""

from bisect import bisect_right
from dataclasses import dataclass, field

from tests.system.backup_months.virtual_time import DAY_MS, SECOND_MS, true_ms

PRECISION_MS = 1100
ELECTION_PRECISION_MS = 6 * SECOND_MS
CLOCK_SLACK_MS = 90 * SECOND_MS
FOR_EVER = float("inf")


class Violation(AssertionError):
    """`check` names the promise that was broken."""

    def __init__(self, check, detail):
        super().__init__(f"{check}: {detail}")
        self.check = check


def require(condition, check, detail):
    if not condition:
        raise Violation(check, detail)


@dataclass
class Period:
    """A period of true time in which a clock was `offset_ms` ahead."""

    offset_ms: int
    from_ms: int
    to_ms: float = FOR_EVER


@dataclass(eq=False)
class Family:
    """Clusters that restores and recoveries connect."""

    revisions: set = field(default_factory=set)
    clocks_were_right: bool = True


@dataclass(eq=False, repr=False)
class Life:
    """One history."""

    name: str
    family: Family
    states: list
    """(true time, content), the oldest first."""
    keep_ms: int = 7 * DAY_MS
    daily_ms: int = 31 * DAY_MS
    retentions: list = field(default_factory=list)
    """(true time, `keep_ms`, `daily_ms`) of each change."""
    replaces: list = field(default_factory=list)
    """(life, since when, whether the product can be sure of that time)."""
    is_rehearsal: bool = False
    clocks: list = field(default_factory=list)
    clock_steps: list = field(default_factory=list)
    """The periods before and after each step of one member's clock."""
    elections: list = field(default_factory=list)
    owed: list = field(default_factory=list)
    """Periods in which nothing excuses a gap."""
    is_owing: bool = False
    """Does the last of them go on?"""
    is_steady: bool = False
    """Were its backups complete at the end of the last step, or of its life?"""
    settled_ms: int = 0
    last_put_ms: int = 0
    expired_ms: float = 0
    """Moments before this true time may be gone."""
    daily_expired_ms: float = 0
    offered: dict = field(default_factory=dict)
    """True times by the clock readings that `list` has offered."""
    pins: dict = field(default_factory=dict)
    """Contents by name."""

    def __repr__(self):
        return self.name

    @property
    def content(self):
        return self.states[-1][1]

    def put(self, key, value):
        self.states.append((true_ms(), {**self.content, key: value}))

    def age(self):
        """Call before the retention changes, and before a check, while the cluster runs."""
        self.expired_ms = max(self.expired_ms, true_ms() - self.keep_ms)
        self.daily_expired_ms = max(self.daily_expired_ms, true_ms() - self.daily_ms)

    def retention_at(self, content):
        """The shortest retention that was in force while the cluster held this."""
        times = [time_ms for time_ms, _ in self.states]
        at = [each for _, each in self.states].index(content)
        from_ms, to_ms = times[at], (*times, FOR_EVER)[at + 1]
        earlier = [each for each in self.retentions if each[0] <= from_ms][-1:]
        during = [each for each in self.retentions if from_ms <= each[0] <= to_ms]
        _, keeps, dailies = zip(*earlier, *during, strict=True)
        return min(keeps), min(dailies)

    def excuse_gap(self):
        """Something happened that may cost the moments since the backups were last complete."""
        self.is_owing = False

    def settle(self, offset_ms):
        """The backups are complete. `offset_ms` is None unless the members are all alike."""
        self.is_steady, self.settled_ms = True, true_ms()
        until_ms = true_ms() - ELECTION_PRECISION_MS
        if self.is_owing:
            self.owed[-1].to_ms = until_ms
        elif offset_ms is not None:
            # A clock that was a little ahead has used up the readings of up to a minute.
            used = (each.to_ms + CLOCK_SLACK_MS for each in self.clocks if each.to_ms != FOR_EVER)
            self.owed.append(Period(offset_ms, max([true_ms(), *used]), until_ms))
            self.is_owing = True

    def contents_between(self, from_ms, to_ms):
        first, last = (
            bisect_right(self.states, each, key=lambda state: state[0]) for each in (from_ms, to_ms)
        )
        return [content for _, content in self.states[max(0, first - 1) : last]]

    def is_near_an_election(self, time_ms):
        """Or near a change of members or clocks, which may change the sender too."""
        return any(abs(time_ms - each) <= 2 * ELECTION_PRECISION_MS for each in self.elections)

    def precedes_a_change(self, time_ms):
        return any(-SECOND_MS <= each - time_ms <= ELECTION_PRECISION_MS for each in self.elections)

    def times_of(self, reading_ms, content):
        """The true times at which a member's clock read this, and the cluster held this."""
        found = []
        for clock in self.clocks:
            at_ms, slack_ms = reading_ms - clock.offset_ms, ELECTION_PRECISION_MS
            if not clock.from_ms - slack_ms <= at_ms <= clock.to_ms + slack_ms:
                continue
            is_rough = self.is_near_an_election(at_ms)
            early_ms = slack_ms if is_rough else PRECISION_MS
            late_ms = PRECISION_MS
            if is_rough and any(each.offset_ms != clock.offset_ms for each in self.clocks):
                late_ms = 2 * slack_ms  # two senders may give different times to one file's entries
            if content in self.contents_between(at_ms - early_ms, at_ms + late_ms):
                found.append(at_ms)
        return found

    def replaced(self, *, surely):
        """The lives that had ended when this one, or one that it replaced, took their place.

        A life that could send nothing afterwards may have ended, for all that anybody knows.
        """
        line = [self]
        for successor in line:
            for old, since_ms, is_sure in successor.replaces:
                has_ended = old.settled_ms <= since_ms
                if surely:
                    has_ended = is_sure and old.last_put_ms <= since_ms
                if has_ended and old not in line:
                    line.append(old)
        return line[1:]
