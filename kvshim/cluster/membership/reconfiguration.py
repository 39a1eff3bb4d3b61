"""Can the members change without losing quorum? etcd's `--strict-reconfig-check`. Pure.

The member that receives the request decides by its own connections, as in etcd (`mayAddMember`,
`mayRemoveMember` and `mayPromoteMember` in server/etcdserver/server.go). Changes that the cluster
makes by itself, and `kvshim remove-node` in a cluster with its own CA, follow one rule: after the
change a majority of the voters is connected.
"""

from collections.abc import Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field

from kvshim.base.errors import MemberRefused, NotEnoughStarted, Unhealthy
from kvshim.base.text import name_or_id
from kvshim.base.types import HEALTH_SECONDS
from kvshim.pb.kvshim.member_pb2 import Member


@dataclass(frozen=True, slots=True)
class PeerConnections:
    """When one member's connections to others began, in seconds on its clock."""

    own_id: int
    now: float = 0.0
    since: Mapping[int, float] = field(default_factory=dict)

    def has(self, member_id: int) -> bool:
        """Is this member connected?"""
        return member_id == self.own_id or member_id in self.since

    def count_healthy(self, members: Iterable[Member]) -> int:
        """How many of these members have been connected for long enough, this one included."""
        newest = self.now - HEALTH_SECONDS
        return sum(
            member.id == self.own_id or self.since.get(member.id, self.now) < newest
            for member in members
        )


def majority(voters: int) -> int:
    """How many of these voters are a majority."""
    return voters // 2 + 1


def check_add(voters: Sequence[Member], connections: PeerConnections, *, learner: bool) -> None:
    """Check an addition. Raises `NotEnoughStarted`, `Unhealthy`.

    The new member counts as not connected. The same holds for a learner, since it will be promoted.
    A cluster of one may always grow.
    """
    after = len(voters) + 1
    if not learner and not (len(voters) == 1 and _started(voters) == 1):
        _refuse_unstarted(_started(voters), after)
    if len(voters) > 1 and connections.count_healthy(voters) < majority(after):
        raise Unhealthy


def check_remove(voters: Sequence[Member], leaving: int, connections: PeerConnections) -> None:
    """Check a removal. Raises `NotEnoughStarted`, `Unhealthy`.

    A member that is not connected may always be removed.
    """
    others = [voter for voter in voters if voter.id != leaving]
    _refuse_unstarted(_started(others), len(others))
    if connections.has(leaving) and connections.count_healthy(voters) - 1 < majority(
        len(voters) - 1
    ):
        raise Unhealthy


def check_promote(voters: Sequence[Member]) -> None:
    """Check a promotion. Raises `NotEnoughStarted`.

    The learner counts as started: the log promotes only one that answers and has caught up, so the
    majority is never lost.
    """
    _refuse_unstarted(_started(voters) + 1, len(voters) + 1)


def keeps_majority(voters: Iterable[int], connected: AbstractSet[int]) -> bool:
    """kvshim's own rule: would a majority of these voters be connected?"""
    ids = set(voters)
    return len(ids & connected) >= majority(len(ids))


def check_remove_node(
    voters: Sequence[Member],
    leaving: Member,
    connections: PeerConnections,
    *,
    has_standby: bool = False,
) -> None:
    """The same rule for `kvshim remove-node`.

    Raises `MemberRefused`, which names the disconnected members. If this member sees no quorum
    before the removal either, nothing is checked: the removal then fails unless the leader has one.
    """
    connected = {voter.id for voter in voters if connections.has(voter.id)}
    others = [voter for voter in voters if voter.id != leaving.id]
    if not keeps_majority((voter.id for voter in voters), connected):
        return
    if not others and has_standby:
        raise MemberRefused(
            f"cannot remove {_label(leaving)}, the only voter: no standby is connected to take "
            "over; start one, or make a spare a standby with `kvshim roles --standbys 1`"
        )
    if not others:
        raise MemberRefused(f"cannot remove {_label(leaving)}: it is the only voter")
    absent = [voter for voter in others if voter.id not in connected]
    if len(others) - len(absent) < majority(len(others)):
        names = ", ".join(map(_label, absent))
        raise MemberRefused(
            f"removing {_label(leaving)} would break quorum: {len(others) - len(absent)} of the "
            f"{len(others)} other voters are connected, but quorum requires "
            f"{majority(len(others))}; first bring back {names}, or remove {names}"
        )


def _label(member: Member) -> str:
    return name_or_id(member.name, member.id)


def _started(members: Iterable[Member]) -> int:
    """How many have started at least once: a member publishes its name when it starts."""
    return sum(bool(member.name) for member in members)


def _refuse_unstarted(started: int, voters: int) -> None:
    if started < majority(voters):
        raise NotEnoughStarted
