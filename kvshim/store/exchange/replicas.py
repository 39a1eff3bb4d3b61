"""Chooses among the directories of a Raft cluster's members, for etcd and for Dqlite. No I/O.

The rule is that of an election (Raft paper, section 5.4.1): data that is at least as new as the
logs of a majority of the voters contains every committed entry.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import combinations
from pathlib import Path
from typing import NamedTuple

from kvshim.base.errors import KvshimError


class ReplicaPosition(NamedTuple):
    """A later term is newer, whatever the index."""

    term: int
    entry: int

    def __str__(self) -> str:
        return f"entry {self.entry} of term {self.term}"


@dataclass(frozen=True, slots=True)
class MemberReplica:
    """The directory of one member."""

    path: Path
    cluster: str
    """Empty if unknown."""
    member: int | None
    voters: frozenset[int]
    """As of `saved`; empty if unknown."""
    saved: ReplicaPosition
    """The last entry that an import of this directory contains."""
    log_end: ReplicaPosition | None
    """None if damage hides it."""
    loss: str = ""
    """A sentence on the entries after `saved`."""
    is_restored: bool = False
    """It holds just a snapshot, which is the same on every member."""

    def describe_log(self) -> str:
        if self.log_end is None:
            return f"the log of {self.path} is damaged, and its data reaches {self.saved}"
        return f"the log of {self.path} ends at {self.log_end}"


@dataclass(frozen=True, slots=True)
class ReplicaChoice:
    newest: MemberReplica
    loss: str = ""
    """Entries that cannot be imported, and may have been acknowledged."""
    doubt: str = ""
    """Why there may be later writes than these directories show."""


def choose_replica(replicas: Sequence[MemberReplica]) -> ReplicaChoice:
    """Raises `KvshimError` unless the replicas are different members of one cluster."""
    newest = max(replicas, key=lambda each: (each.saved, each.log_end == each.saved))
    _require_one_cluster(replicas, newest)
    if _is_complete(newest, replicas) or all(each.is_restored for each in replicas):
        return ReplicaChoice(newest)
    ahead = [each for each in replicas if each.loss and not _covers(newest, each)]
    ahead.sort(key=lambda each: (each.log_end or each.saved, each.saved))
    known = [each for each in replicas if each.log_end or each.loss]
    doubt = "" if _is_majority(known, newest.voters) else _doubt(newest, replicas)
    return ReplicaChoice(newest, ahead[-1].loss if ahead else "", doubt)


def _covers(candidate: MemberReplica, other: MemberReplica) -> bool:
    return other.log_end is not None and other.log_end <= candidate.saved


def _is_complete(candidate: MemberReplica, replicas: Sequence[MemberReplica]) -> bool:
    return _is_majority([each for each in replicas if _covers(candidate, each)], candidate.voters)


def _is_majority(replicas: Sequence[MemberReplica], voters: frozenset[int]) -> bool:
    return 2 * sum(each.member in voters for each in replicas) > len(voters)


def _doubt(newest: MemberReplica, replicas: Sequence[MemberReplica]) -> str:
    voters = newest.voters
    if not voters or any(each.member is None for each in replicas):
        reason = "it is unknown whether other members have later writes"
    elif _is_majority(replicas, voters):
        reason = "later writes may be missing"
    else:
        given = sum(each.member in voters for each in replicas)
        reason = (
            f"that covers {given} of the cluster's {len(voters)} voting members, and another"
            " member may have later writes"
        )
    return f"{', '.join(each.describe_log() for each in replicas)}; {reason}"


def _require_one_cluster(replicas: Sequence[MemberReplica], newest: MemberReplica) -> None:
    for one, other in combinations(replicas, 2):
        if not (one.cluster and other.cluster):
            if one.voters != other.voters:
                raise KvshimError(
                    f"cannot tell whether {one.path} and {other.path} belong to one cluster: omit"
                    f" {other.path if one.cluster else one.path}, or for Dqlite restore its"
                    " cluster.crt"
                )
        elif one.cluster != other.cluster:
            raise KvshimError(
                f"{one.path} and {other.path} belong to different clusters: pass only the"
                " directories of one cluster"
            )
        if one.member is not None and one.member == other.member:
            raise KvshimError(
                f"{one.path} and {other.path} belong to the same member: pass one directory for"
                " each member"
            )
    for each in replicas:  # a forced reconfiguration keeps the cluster's id, and forks its log
        leaves_out = newest.member in newest.voters - each.voters
        is_longer = each.voters != newest.voters and each.saved.entry > newest.saved.entry
        if (leaves_out or is_longer) and _is_complete(each, replicas):
            raise KvshimError(
                f"{each.path} and {newest.path} have separate majorities, as after a cluster reset:"
                " pass only the directories of the cluster that was in use last"
            )
