"""Which member of a cluster formed by joining changes its role next. Pure.

A voter counts in majorities, a standby holds the data without a vote, a spare holds no data. Only
managed members change roles: those that joined by `kvshim join`, and the first node once it is
lost (`with_lost_voters_managed`). One step is one committed change; then the rules are applied
again. Each rule brings the cluster nearer to a state in which none applies:

1. Voters are odd in number, so an even cluster is never made: two tolerate no more than one.
   With a tie-breaker two stay voters, until a standby can replace a lost one or make a third.
2. A lost voter is replaced by a standby that has caught up.
3. There are as many voters as wanted, or the next smaller odd number.
4. Voters are spread over failure domains, if a standby in a better domain has the data already.
5. As many members as wanted hold the data beside the voters; a lost one does not count.
6. Those are spread over failure domains too: a copy of the store is worth a better domain.

Members that named no domain share one. A swap happens only between domains whose numbers differ
by two or more, so it evens them out and is never reversed.

No step leaves less than a majority of the voters connected: of those that may lose their vote, one
that is not connected goes first.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from collections.abc import Set as AbstractSet
from copy import copy
from dataclasses import dataclass
from enum import Enum

from kvshim.cluster.membership.reconfiguration import keeps_majority
from kvshim.config.role_numbers import RoleNumbers
from kvshim.pb.kvshim.member_pb2 import Member


class MemberRole(Enum):
    """What a member does for the cluster; the values are what `kvshim status` shows."""

    VOTER = "voter"
    STANDBY = "standby"
    SPARE = "spare"


@dataclass(frozen=True, slots=True)
class RoleStep:
    """A member, and the role that it gets."""

    member_id: int
    role: MemberRole


def role_of(member: Member) -> MemberRole:
    """The role that the replicated list gives a member."""
    if member.spare:
        return MemberRole.SPARE
    return MemberRole.STANDBY if member.learner else MemberRole.VOTER


def next_step(
    members: Sequence[Member],
    leader_id: int,
    *,
    wanted: RoleNumbers,
    ready: AbstractSet[int],
    lost: AbstractSet[int],
    present: AbstractSet[int],
    has_tie_breaker: bool = False,
) -> RoleStep | None:
    """The next step; None if no rule applies.

    `ready` are learners that have caught up and are reachable; `lost` are members that have been
    unreachable for a long time, or keep crashing; `present` are the members that are reachable, the
    leader included.
    """
    snapshot = _Snapshot(members, leader_id, wanted, ready, lost, present)
    if has_tie_breaker and sum(not member.learner for member in members) == 2:
        return snapshot.pair_step() or snapshot.standbys_step()
    return snapshot.voters_step() or snapshot.spread_voters() or snapshot.standbys_step()


def with_lost_voters_managed(members: Sequence[Member], lost: AbstractSet[int]) -> list[Member]:
    """The members of a cluster formed by joining, as `next_step` should see them.

    The first node did not join, so it is not listed as managed. Its demotion changes that.
    """
    found = [copy(member) for member in members]
    for member in found:
        member.managed |= member.id in lost and role_of(member) is MemberRole.VOTER
    return found


def needs_standby(members: Sequence[Member], wanted: RoleNumbers) -> bool:
    """Does a member that joins now get the data?"""
    holders = sum(not member.spare for member in members)
    return holders < wanted.voters + wanted.standbys


class _Snapshot:
    """The cluster's members at one moment."""

    def __init__(  # noqa: PLR0917
        self,
        members: Sequence[Member],
        leader_id: int,
        wanted: RoleNumbers,
        ready: AbstractSet[int],
        lost: AbstractSet[int],
        present: AbstractSet[int],
    ) -> None:
        self._wanted = wanted
        self._lost = lost
        self._present = present
        self._voters = [m for m in members if role_of(m) is MemberRole.VOTER]
        self._movable = [m for m in self._voters if m.managed and m.id != leader_id]
        self._standbys = [m for m in members if role_of(m) is MemberRole.STANDBY and m.managed]
        self._alive = [m for m in self._standbys if m.id not in lost]
        self._ready = [m for m in self._standbys if m.id in ready]
        spares = (m for m in members if role_of(m) is MemberRole.SPARE)
        self._spares = [m for m in spares if m.id in present and m.id not in lost]
        self._voting = self._domains(self._voters)
        self._holding = self._domains([*self._voters, *self._standbys])

    def voters_step(self) -> RoleStep | None:
        """Rules 1 to 3."""
        voters, wanted = len(self._voters), self._wanted.voters
        lost = [m for m in self._movable if m.id in self._lost]
        if voters % 2 == 0:
            if self._ready and voters < wanted:
                return self._promote()
            awaited = self._alive or any(m.replaces for m in self._standbys)
            if not lost and awaited and voters < wanted:
                return None  # a standby is about to catch up, or a replacement to start
            return self._demote(lost or self._movable)
        if lost and self._ready:
            return self._demote(lost)
        if voters + 2 <= wanted and len(self._ready) >= 2:
            return self._promote()
        if voters > wanted and len(self._movable) >= 2:
            return self._demote(lost or self._movable)
        return None

    def pair_step(self) -> RoleStep | None:
        """A third voter needs both: no ballot protects the cluster during its promotion."""
        if not self._ready:
            return None
        if all(m.id in self._present for m in self._voters):
            return self._promote()
        return self._demote([m for m in self._movable if m.id in self._lost])

    def spread_voters(self) -> RoleStep | None:
        """Rule 4.

        One member gets a vote first; another loses its vote in the next step, by rule 1.
        """
        if len(self._voters) % 2 == 0 or not self._ready or not self._movable:
            return None
        best, worst = (
            self._least_crowded(self._ready, self._voting),
            self._most_crowded(self._movable),
        )
        if self._voting[worst.failure_domain] - self._voting[best.failure_domain] >= 2:
            return self._give_vote(best)
        return None

    def standbys_step(self) -> RoleStep | None:
        """Rules 5 and 6. A new copy of the data is made before an old one is given up."""
        alive = self._alive
        lost = [m for m in self._standbys if m.id in self._lost]
        voting = sum(m.id not in self._lost for m in self._voters)
        need = self._wanted.standbys + max(0, self._wanted.voters - voting)
        if len(alive) < need and self._spares:
            return RoleStep(self._least_crowded(self._spares, self._holding).id, MemberRole.STANDBY)
        if lost and len(alive) >= need:
            return RoleStep(lost[0].id, MemberRole.SPARE)
        if len(self._ready) > need:
            return RoleStep(self._most_crowded(self._ready, self._holding).id, MemberRole.SPARE)
        return self._spread_standbys(alive) if len(alive) <= need else None

    def _spread_standbys(self, alive: Sequence[Member]) -> RoleStep | None:
        if not alive or not self._spares or len(self._ready) < len(alive):
            return None
        best = self._least_crowded(self._spares, self._holding)
        worst = self._most_crowded(alive, self._holding)
        if self._holding[worst.failure_domain] - self._holding[best.failure_domain] >= 2:
            return RoleStep(best.id, MemberRole.STANDBY)
        return None

    def _promote(self) -> RoleStep | None:
        return self._give_vote(self._least_crowded(self._ready, self._voting))

    def _give_vote(self, member: Member) -> RoleStep | None:
        if not keeps_majority({member.id, *(m.id for m in self._voters)}, self._present):
            return None
        return RoleStep(member.id, MemberRole.VOTER)

    def _demote(self, candidates: Sequence[Member]) -> RoleStep | None:
        voters = {m.id for m in self._voters}
        safe = [m for m in candidates if keeps_majority(voters - {m.id}, self._present)]
        if not safe:
            return None
        absent = [m for m in safe if m.id not in self._present]
        return RoleStep(self._most_crowded(absent or safe).id, MemberRole.STANDBY)

    def _domains(self, members: Iterable[Member]) -> Counter[str]:
        return Counter(m.failure_domain for m in members if m.id not in self._lost)

    def _least_crowded(self, candidates: Sequence[Member], domains: Counter[str]) -> Member:
        return min(candidates, key=lambda m: (domains[m.failure_domain], m.id))

    def _most_crowded(
        self, candidates: Sequence[Member], domains: Counter[str] | None = None
    ) -> Member:
        counted = self._voting if domains is None else domains
        return max(candidates, key=lambda m: (counted[m.failure_domain], -m.id))
