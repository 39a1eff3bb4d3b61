"""What was done to the machines, and what the cluster must therefore be able to do. Pure."""

from dataclasses import dataclass, field, replace
from enum import Enum, auto

from tests.system.weeks.verdicts import Limit

EVERYONE, NOBODY = "*", ""
BACKUPS = "the backups"

SLOWING = frozenset({"slow-disk", "thin-link"})
"""Steps whose machine still stores every write, but late."""


class Effect(Enum):
    """What a step does to its machine while it lasts."""

    NONE = auto()
    WARNS = auto()
    """It must serve, but status may complain."""
    IMPAIRS = auto()
    """It may or may not serve."""
    BREAKS = auto()
    """It may also exit, at any moment."""
    ISOLATES = auto()
    """It runs, and certainly takes no part."""
    STOPS = auto()


class Harm(Enum):
    """What has happened to a machine's files since the cluster was last seen healthy."""

    STORE = auto()
    LOG = auto()
    FORGOT = auto()
    """Its votes are gone, so it must never serve again as the same member."""
    ROLLBACK = auto()
    OUTDATED = auto()
    """Beside another harm: backups or peers may prove its data old, and it then waits."""


@dataclass(frozen=True, slots=True)
class Condition:
    step: str
    machine: str
    effect: Effect
    holds: frozenset[str] = frozenset()


@dataclass(slots=True)
class Witness:
    """The last write before a limit was exceeded, and who certainly has it."""

    key: bytes
    holders: set[str]
    revision: int = 0
    """They also have all writes up to this one."""


@dataclass(slots=True)
class Model:
    DISABLING = frozenset({"frozen-disk", "read-only-disk", "dropped-disk", "mislaid-log"})
    """Steps whose machine may run, but stores no write."""

    HOLDS_LOG = True
    """Is the log on the members' disks?"""

    members: set[str] = field(default_factory=set)
    voters: set[str] = field(default_factory=set)
    """As the API last listed them, since roles change by themselves."""
    joining: set[str] = field(default_factory=set)
    leaving: set[str] = field(default_factory=set)
    """Like `joining`: the operator has begun the change, and has not seen it succeed."""
    retired: set[str] = field(default_factory=set)
    """Removed from the present cluster, with intact files."""
    wiped: set[str] = field(default_factory=set)
    """Of those that forgot their votes, the ones that may have joined again by themselves."""
    stuck: set[str] = field(default_factory=set)
    conditions: list[Condition] = field(default_factory=list)
    harms: dict[str, set[Harm]] = field(default_factory=dict)
    images: dict[str, int] = field(default_factory=dict)
    """The revision that each machine certainly kept at its last rollback."""
    had_tie_breaker: bool = False
    exceeded: set[Limit] = field(default_factory=set)
    """Since the cluster was last seen healthy."""
    witness: Witness | None = None

    def under(self, *effects: Effect) -> set[str]:
        names = {condition.machine for condition in self.conditions if condition.effect in effects}
        return set(self.members) if EVERYONE in names else names - {NOBODY}

    def hit_by(self, steps: frozenset[str]) -> set[str]:
        return {condition.machine for condition in self.conditions if condition.step in steps}

    def without(self, steps: frozenset[str]) -> Model:
        return replace(self, conditions=[c for c in self.conditions if c.step not in steps])

    def harmed(self, *harms: Harm) -> set[str]:
        harmed = self.harms.copy().items()  # other threads ask too
        return {name for name, suffered in harmed if suffered.intersection(harms)}

    def is_held(self, part: str) -> bool:
        return any(part in condition.holds for condition in self.conditions)

    @property
    def absent(self) -> set[str]:
        return self.under(Effect.STOPS, Effect.ISOLATES) | (self.harmed(Harm.FORGOT) - self.wiped)

    @property
    def doubtful(self) -> set[str]:
        unsteady = self.under(Effect.IMPAIRS, Effect.BREAKS) | self.stuck | self.harmed(*Harm)
        return (unsteady - self.absent) | self.joining | self.leaving

    @property
    def healthy(self) -> set[str]:
        return self.members - self.absent - self.doubtful

    @property
    def is_calm(self) -> bool:
        is_untouched = all(condition.effect is Effect.NONE for condition in self.conditions)
        return is_untouched and self.healthy == self.members and not self.doubtful

    @property
    def is_pair(self) -> bool:
        return self.had_tie_breaker and len(self.voters) == 2

    @property
    def is_exact(self) -> bool:
        """Does counting the healthy voters tell what the cluster can do?"""
        return not (self.doubtful or self.is_pair or self.exceeded & {Limit.ROLLBACK, Limit.ALARM})

    def majority(self, count: int) -> int:
        return count // 2 + 1

    def voters_wanted(self, count: int) -> int:
        """Of this many members, if the cluster chooses the roles."""
        return 3 if count >= 3 else 1

    def margin(self, voters: set[str]) -> int:
        """How many of these are healthy beyond their majority; negative without one."""
        return len(voters & self.healthy) - self.majority(len(voters))

    @property
    def must_write(self) -> bool:
        return self.margin(self.voters) >= 0 and not self.exceeded & {Limit.ROLLBACK, Limit.ALARM}

    @property
    def writers(self) -> set[str]:
        """The members through which a write must succeed."""
        if self.must_write:
            return self.healthy if self.is_exact else self.healthy & self.voters
        unplugged = [each for each in self.conditions if each.effect is Effect.ISOLATES]
        connected = self.without(frozenset(each.step for each in unplugged))
        needs_no_network = len(self.voters) == 1 and connected.must_write and connected.is_exact
        return self.voters - self.outvoted if needs_no_network else set()

    @property
    def uncounted(self) -> set[str]:
        """The voters that certainly store no write that another member could count."""
        return self.voters & (self.absent | self.hit_by(self.DISABLING))

    @property
    def may_fail(self) -> range:
        """What status on a healthy member may give as the number of voters that may fail."""
        needed = 1 if self.is_pair else self.majority(len(self.voters))
        most = max(0, len(self.voters - self.uncounted) - needed)
        return range(most if self.without(self.DISABLING).is_exact else 0, most + 1)

    @property
    def cannot_write(self) -> bool:
        is_exact = self.without(self.DISABLING).is_exact
        return is_exact and len(self.voters) > 1 and self.margin(self.voters) < 0

    @property
    def outvoted(self) -> set[str]:
        """The members that certainly reach no majority, however the doubtful ones fare."""
        if self.is_pair or self.joining or self.leaving or self.harmed(Harm.ROLLBACK):
            return set()
        majority, isolated = self.majority(len(self.voters)), self.under(Effect.ISOLATES)

        def reached_by(name: str) -> set[str]:
            return self.voters & {name} if name in isolated else self.voters - self.absent

        return {name for name in self.members if len(reached_by(name)) < majority}

    def revision_kept(self, harm: Harm) -> int:
        """Beyond a limit, the revision up to which no write may be lost after this harm."""
        kept = [self.images.get(name, 0) for name in self.harmed(Harm.ROLLBACK)]
        if harm is not Harm.ROLLBACK:
            kept.append(self.witness.revision if self.witness and self.witness.holders else 0)
        return 0 if Limit.UNNOTICED_DAMAGE in self.exceeded else min(kept)

    def may_exit(self, name: str) -> bool:
        if Limit.ROLLBACK in self.exceeded or name not in self.members:
            return True
        return name in self.under(Effect.BREAKS) | self.harmed(*Harm) | self.joining | self.leaving

    def may_wait(self, name: str) -> bool:
        """For the operator, because its data is outdated. No power cut or limit excuses that."""
        lacks_log = self.harmed(Harm.FORGOT, Harm.LOG) | self.hit_by(frozenset({"unmounted-disk"}))
        return name not in self.members or name in lacks_log | self.harmed(Harm.OUTDATED)

    def limit_of(self, name: str, harm: Harm) -> Limit | None:
        """The limit beyond which this further harm may lose acknowledged writes."""
        others = self.members - {name}
        if harm is Harm.ROLLBACK:
            is_outvoted = len(self.voters) >= 3 or name not in self.voters
            if not (is_outvoted and others <= self.healthy):
                return Limit.ROLLBACK
        intact = self.voters - set(self.harms) - {name}
        bad_logs = self.harmed(Harm.LOG, Harm.FORGOT, Harm.ROLLBACK)
        if harm is not Harm.STORE:
            bad_logs.add(name)
        if bad_logs & self.voters and len(intact) <= len(self.voters) // 2:
            return Limit.LOST_MAJORITY
        return None
