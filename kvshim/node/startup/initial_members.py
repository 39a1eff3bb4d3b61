"""A cluster's initial members, and how one of them evaluates another's answer. Pure.

A member on an empty disk cannot tell whether it is new or has lost its data, but the others can.
Each initial member keeps an *incarnation*, a random number, on its disk. At bootstrap a member
records the incarnations of all. A member that the others know by another incarnation, or by name,
has run before, on another disk.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from kvshim.base.errors import StartupError
from kvshim.base.text import shell
from kvshim.base.types import ClusterID
from kvshim.cluster.membership.identity import cluster_id_of, member_id_of, new_cluster_id
from kvshim.config.checks import check_own_name
from kvshim.config.model import Config
from kvshim.pb.kvshim.member_pb2 import ClusterInfo, Member
from raft.types import MemberId


@dataclass(frozen=True, slots=True)
class Founder:
    """One of the initial members, as listed in --initial-cluster."""

    name: str
    member_id: int
    urls: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.name} ({self.member_id:x})"


@dataclass(frozen=True, slots=True)
class InitialMembers:
    """The cluster to bootstrap, as one of its members sees it."""

    cluster_id: int
    own: Founder
    others: Sequence[Founder]

    def members(self) -> list[Member]:
        """All initial members, as recorded in each one's new store."""
        founders = sorted([self.own, *self.others], key=lambda founder: founder.member_id)
        return [Member(id=founder.member_id, peer_urls=founder.urls) for founder in founders]


def initial_members(config: Config) -> InitialMembers:
    """The initial members from the flags. All members derive the same ids.

    Without such flags the cluster gets a random id, which makes it unique. Raises `ConfigError` if
    the flags do not list this member.
    """
    check_own_name(config)
    founders = []
    for name, urls in config.initial_cluster:
        texts = tuple(sorted(map(str, urls)))
        founders.append(Founder(name, member_id_of(texts, config.initial_cluster_token), texts))
    if config.initial_cluster_given:
        cluster_id = cluster_id_of([MemberId(founder.member_id) for founder in founders])
    else:
        cluster_id = ClusterID(new_cluster_id())
    own = next(founder for founder in founders if founder.name == config.name)
    return InitialMembers(cluster_id, own, [founder for founder in founders if founder is not own])


def first_name(config: Config) -> str:
    """One listed member on which all agree, whatever the order of their lists."""
    return min(name for name, _ in config.initial_cluster)


@dataclass(frozen=True, slots=True)
class Verdict:
    """What another initial member's answer means for the bootstrap."""

    objection: str = ""
    """Why this member must wait for the other one; empty if that one agrees to bootstrap."""
    waits: bool = False
    """It is waiting for all initial members too."""
    incarnation: int = 0
    """Its own incarnation; 0 if it has none."""
    founders: Mapping[int, int] | None = None
    """Set if it has already bootstrapped with this member: then no other answer is needed."""


def evaluate_answer(
    info: ClusterInfo, initial: InitialMembers, other: Founder, incarnation: int, data_dir: Path
) -> Verdict:
    """Evaluate the answer of `other`. Raises `StartupError` if this member must not bootstrap."""
    if info.founding:
        return founding_verdict(info, initial, other)
    if info.cluster_id != initial.cluster_id and (objection := _replaced(info, initial)):
        return Verdict(objection)
    _require_listed(info, initial, other, data_dir)
    recorded = info.founders.get(initial.own.member_id)
    had_other_disk = recorded is not None and recorded != incarnation
    if had_other_disk or has_started(info, initial.own.member_id):
        raise StartupError(bootstrapped(initial.own, data_dir))
    return Verdict() if recorded is None else Verdict(founders=dict(info.founders))


def founding_verdict(info: ClusterInfo, initial: InitialMembers, other: Founder) -> Verdict:
    """Evaluate the answer of a node that has no data either."""
    if not info.cluster_id and info.objection:
        return Verdict(info.objection)
    if info.cluster_id != initial.cluster_id:
        return Verdict(
            "it is bootstrapping a different cluster: --initial-cluster and "
            "--initial-cluster-token must be the same on all members"
        )
    if info.member_id != other.member_id:
        return Verdict(f"a different member, {info.member_id:x}, is running at its address")
    return Verdict(waits=True, incarnation=info.incarnation)


def _replaced(info: ClusterInfo, initial: InitialMembers) -> str:
    """The reason to wait if the peer's old cluster lists this member's URLs under another id.

    Operators replace a cluster in place: they restart its members one by one with a new token.
    """
    own = initial.own
    old = next((member for member in info.members.members if _runs_at(member, own)), None)
    if old is None or old.id == own.member_id:
        return ""
    return (
        f"it is running in cluster {info.cluster_id:x}, in which {own.name} is member {old.id:x}. "
        f"To stay in the old cluster, run `etcdctl member remove {old.id:x}` and `etcdctl member "
        f"add {shell(own.name)}`, then start {own.name} with --initial-cluster-state=existing. To "
        "bootstrap a new cluster, which has none of the old one's keys, move that member's data "
        "aside, and restart it with the same --initial-cluster-token"
    )


def _runs_at(member: Member, own: Founder) -> bool:
    return bool(member.name) and tuple(sorted(member.peer_urls)) == own.urls


def _require_listed(
    info: ClusterInfo, initial: InitialMembers, other: Founder, data_dir: Path
) -> None:
    """Raise `StartupError` unless the running `other` is in this cluster and lists this member."""
    own, urls = initial.own, ",".join(initial.own.urls)
    runs = f"{other} is already running in cluster {info.cluster_id:x}"
    for member in info.members.members:
        if member.id == own.member_id:
            if info.cluster_id == initial.cluster_id:
                return
            raise StartupError(
                f"{runs}, which was bootstrapped with a different --initial-cluster or "
                "--initial-cluster-token: use the same values on this member"
            )
        if _runs_at(member, own):
            raise StartupError(bootstrapped(replace(own, member_id=member.id), data_dir))
        if tuple(sorted(member.peer_urls)) == own.urls:
            raise StartupError(
                f"{runs}, which expects {own.name} at {urls} to join as new member {member.id:x}: "
                "start this node with --initial-cluster-state=existing"
            )
    raise StartupError(
        f"{runs}, which has no member {own.name} at {urls}: run `etcdctl member add "
        f"{shell(own.name)} --peer-urls={shell(urls)}`, then start this node with "
        "--initial-cluster-state=existing"
    )


def has_started(info: ClusterInfo, member_id: int) -> bool:
    """Does the cluster know a member's name? A member publishes it at its first start."""
    return any(member.id == member_id and member.name for member in info.members.members)


def bootstrapped(own: Founder, data_dir: Path) -> str:
    """The error message for a member that has run before and finds an empty disk."""
    return (
        f"member {own.member_id:x} has already been bootstrapped, but {data_dir} contains none of "
        "its data: mount its disk. If the data is lost and the others have no quorum, their status "
        "says what to do. Otherwise run `etcdctl member remove "
        f"{own.member_id:x}` and `etcdctl member add {shell(own.name)} "
        f"--peer-urls={shell(','.join(own.urls))}`, then start this node with "
        "--initial-cluster-state=existing"
    )
