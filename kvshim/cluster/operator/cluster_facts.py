"""The state of a cluster at one moment, as input for `diagnosis`. Pure values."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Self

from kvshim.admin.space import SpaceReport
from kvshim.admin.status import PairMode, TlsVerdict
from kvshim.advice.machine import Machine
from kvshim.base.text import name_or_id
from kvshim.cluster.membership.timing import SLOW_WRITE_SECONDS
from kvshim.cluster.tie_breaker.reports import PairState
from kvshim.config.model import SetupFor
from kvshim.pb.kvshim.member_pb2 import SlowLeaderReplaced
from kvshim.store.backend.disk_reserve import DiskUsage

LAG_ENTRIES_MAX: Final = 5_000
"""A voter that lags more than this cannot immediately replace a lost voter in the quorum."""

QUOTA_WARN_SHARE: Final = 0.8
"""Warn once this share of the quota is in use."""


@dataclass(frozen=True, slots=True)
class MemberFacts:
    """A member as seen by the leader, or else by the member that answers the operator."""

    id: int
    name: str
    votes: bool
    reached: bool | None
    """True if the member is reachable; None if it was not queried."""
    lag_entries: int | None = None
    """How far its log is behind the leader's; None if unknown."""
    failure: str = ""
    """Why it is unreachable, after its URL and a colon; empty if it is reached, or if unknown."""
    recovered_into: int = 0
    """The id of the new cluster that `kvshim recover` made from its data, without the other
    members; 0 if there is none."""
    is_front_end: bool = False
    """True if its log is in PostgreSQL. Any one front end is a majority."""
    is_spare: bool = False
    """True if it holds no data. etcd's API does not tell a spare from a standby."""
    disk_hangs: bool = False
    awaits_refill: bool = False
    """True if its log was damaged, so that it does not vote."""
    is_impaired: bool = False
    """True if a cause says that it could not stand in for a failed voter."""
    is_apart: bool = False
    """True if a cause says that its data is of another history."""
    tls: TlsVerdict | None = None
    """What `failure` means; None without one."""
    is_first_node: bool = False
    """True if the others joined it by tokens, so that its flags may begin another cluster."""
    new_peer_url: str = ""
    """An address that the cluster does not list yet. A member knows only its own."""
    peer_url: str = ""

    @property
    def in_sync(self) -> bool:
        """True if the member can count towards the quorum immediately."""
        if self.disk_hangs or self.awaits_refill or self.is_impaired:
            return False
        return self.reached is True and (self.lag_entries or 0) <= LAG_ENTRIES_MAX

    @property
    def display_name(self) -> str:
        """The name, or the id of a member without a name."""
        return name_or_id(self.name, self.id)


@dataclass(frozen=True, slots=True)
class StoreFacts:
    """The store of one member, and the space it has left; sizes in bytes."""

    member_id: int
    member: str
    in_use: int
    quota: int
    """0 or less: there is no quota."""
    disk: DiskUsage | None = None
    space: SpaceReport = field(default_factory=SpaceReport)

    @property
    def is_full(self) -> bool:
        """True if the store has used up its quota, and any reserve."""
        return self.quota > 0 and self.in_use >= self.quota + self.space.reserve_bytes


@dataclass(frozen=True, slots=True)
class DiskFacts:
    """The median of a member's last writes, and how long the current one has taken so far."""

    member_id: int
    member: str
    write_seconds: float
    stalled_seconds: float
    awaits_refill: bool = False
    """True if its log was damaged, and has not been restored from a leader yet."""
    replaced: SlowLeaderReplaced | None = None
    """Set if the disk has recently cost the member its leadership."""

    @property
    def is_slow(self) -> bool:
        """True if clients notice the disk."""
        return self.write_seconds >= SLOW_WRITE_SECONDS


@dataclass(frozen=True, slots=True)
class ClusterFacts:
    """A cluster at one moment.

    `reads` is True if a linearizable read has just succeeded, `writes` if a command has just gone
    through the log. `alarms` are pairs of a member id and etcd's number for the alarm type.
    """

    members: Sequence[MemberFacts]
    leader_id: int
    reads: bool
    writes: bool
    alarms: Sequence[tuple[int, int]] = ()
    revision: int = 0
    stores: Sequence[StoreFacts] = ()
    voters_wanted: int = 3
    has_own_ca: bool = False
    """True if nodes join with tokens."""
    behind_bad_links: frozenset[int] = frozenset()
    """The members whose link with the leader is slow, or does not pass entries."""
    observer_id: int = 0
    """The member that has tried the read and the write, if it is known."""
    tolerated_max: int | None = None
    """A limit on the failures tolerated that the state of single members does not show."""
    pair_mode: PairMode | None = None
    pair: PairState = field(default_factory=lambda: PairState(()))
    is_remote: bool = False
    """True if the facts come from etcd's API, which does not show a tie-breaker."""
    machine: Machine = field(default_factory=Machine)
    """That of the observer."""
    setup_for: SetupFor = SetupFor.NONE

    @property
    def here(self) -> Machine:
        """The observer's machine, for steps that need not name it."""
        return replace(self.machine, name="")

    @property
    def quorum(self) -> Quorum:
        """The winner of a tie-breaker needs no other voter."""
        counted = Quorum.of(self.members)
        is_alone = counted.voters == 2 and self.pair_mode is PairMode.ALONE
        return replace(counted, majority=1, is_alone=True) if is_alone else counted

    @property
    def failures_tolerated(self) -> int:
        """How many more voters are known to be dispensable."""
        if not self.reads or not self.writes:
            return 0
        quorum = self.quorum
        is_ready = self.pair_mode is PairMode.READY and quorum.in_sync == quorum.voters == 2
        counted = 1 if is_ready else quorum.failures_tolerated
        return counted if self.tolerated_max is None else min(counted, self.tolerated_max)

    @property
    def needs_bad_links(self) -> bool:
        """True if a write could be committed, but only over the links of `behind_bad_links`."""
        bad, majority = self.behind_bad_links, self.quorum.majority
        alive = {m.id for m in self.members if m.votes and (m.reached or m.id in bad)}
        return self.observer_id in bad or len(alive - bad) < majority <= len(alive)

    @property
    def on_front_ends(self) -> bool:
        """True if the log is in PostgreSQL."""
        return any(member.is_front_end for member in self.members)


@dataclass(frozen=True, slots=True)
class Quorum:
    """How many voters there are, and how many of them count towards the quorum."""

    voters: int
    majority: int
    not_asked: int
    """Voters that were not queried."""
    reached: int
    in_sync: int
    """Voters that are reachable and caught up."""
    is_alone: bool = False

    @classmethod
    def of(cls, members: Iterable[MemberFacts]) -> Self:
        """Count the voters among all members of a cluster."""
        voters = [member for member in members if member.votes]
        not_asked = sum(voter.reached is None for voter in voters)
        reached = sum(voter.reached is True for voter in voters)
        in_sync = sum(voter.in_sync for voter in voters)
        majority = 1 if any(voter.is_front_end for voter in voters) else len(voters) // 2 + 1
        return cls(len(voters), majority, not_asked, reached, in_sync)

    @property
    def failures_tolerated(self) -> int:
        """A lower bound on how many more voters can fail without losing quorum."""
        return 0 if self.is_alone else max(0, self.in_sync - self.majority)


def is_near_quota(in_use: int, quota: int) -> bool:
    """True if the operator has to be warned about a store."""
    return 0 < quota * QUOTA_WARN_SHARE <= in_use
