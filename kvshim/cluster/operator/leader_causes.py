"""The diagnosis of a cluster without a leader. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.cluster.operator.cluster_facts import (
    MemberFacts,
    Quorum,
)
from kvshim.cluster.operator.tls_causes import tls_causes

_COMPARE: Final = "stop this node and run `kvshim recover` to find the newest data"
IF_MAJORITY_LOST: Final = "if a majority of voters is permanently lost"
_RECOVER: Final = f"{IF_MAJORITY_LOST}, {_COMPARE}"


def last_resort(advice: str, member_id: int) -> Cause:
    """A member's result of `kvshim.cluster.operator.newest_data`, for `with_last_resort`."""
    return StatusCode.LAST_RESORT.cause("quorum may be permanently lost", advice, member_id)


def with_last_resort(causes: Sequence[Cause]) -> list[Cause]:
    """Put the result of a comparison in the place of the advice to make one."""
    found = next((each.advice for each in causes if each.code == StatusCode.LAST_RESORT), _COMPARE)
    return [
        replace(each, advice=each.advice.replace(_COMPARE, found))
        for each in causes
        if each.code != StatusCode.LAST_RESORT
    ]


def no_leader(members: Sequence[MemberFacts]) -> Cause:
    """Why the cluster has no leader."""
    if any(member.is_front_end for member in members):
        advice = (
            "another front end normally takes over within seconds; if not, check that PostgreSQL "
            "is reachable"
        )
        return StatusCode.NO_LEADER.cause("no front end is acting as the writer", advice)
    quorum = Quorum.of(members)
    reached = f"{quorum.reached} of {quorum.voters} voters are reachable"
    if quorum.reached + quorum.not_asked < quorum.majority:
        text = f"no leader: {reached}, but quorum requires {quorum.majority}"
        if recovered := next((member for member in members if member.recovered_into), None):
            advice = (
                "that cluster replaces this one: empty this node's data directory and join it to "
                "the new cluster"
            )
            return StatusCode.NO_QUORUM.cause(f"{text}; {was_recovered(recovered)}", advice)
        if tls := next(tls_causes(member for member in members if member.votes), None):
            return StatusCode.NO_QUORUM.cause(f"{text}; {tls.text}", tls.advice)
        otherwise = "; ".join([*if_started_empty(members), _RECOVER])
        advice = f"start {missing_voters(members)}, or restore network connectivity; {otherwise}"
        return StatusCode.NO_QUORUM.cause(text, advice)
    damaged = [member for member in members if member.votes and member.awaits_refill]
    if quorum.reached + quorum.not_asked - len(damaged) < quorum.majority:
        return _too_few_can_vote(members, damaged)
    advice = (
        "an election normally takes a second or two; if it takes longer, check the voters' logs"
    )
    text = "no leader" if quorum.not_asked else f"no leader, although {reached}"
    return StatusCode.NO_LEADER.cause(text, advice)


def if_started_empty(members: Iterable[MemberFacts]) -> list[str]:
    """A clause for an unreachable first node. On an empty disk it runs, but has no peer port."""
    return [
        f"if {member.display_name} was restarted on an empty disk, it may now serve an empty "
        "cluster: stop it, and mount its disk or move its new data directory aside"
        for member in members
        if member.is_first_node and member.reached is False and not member.is_apart
    ]


def _too_few_can_vote(members: Sequence[MemberFacts], damaged: Sequence[MemberFacts]) -> Cause:
    quorum = Quorum.of(members)
    text = (
        f"no leader: quorum requires {quorum.majority} votes, and {missing_voters(damaged)} "
        "cannot vote because of a damaged Raft log"
    )
    advice = _COMPARE
    if quorum.voters - len(damaged) >= quorum.majority:
        unreachable = missing_voters(member for member in members if not member.reached)
        advice = f"start {unreachable}; if that is not possible, {advice}"
    return StatusCode.NO_QUORUM.cause(text, advice)


def was_recovered(member: MemberFacts) -> str:
    """The clause for a member that `kvshim recover` took out of this cluster."""
    return f"{member.display_name} was recovered into a new cluster ({member.recovered_into:x})"


def missing_voters(members: Iterable[MemberFacts]) -> str:
    """The names of the voters that are not in sync, as a list in a sentence."""
    names = [m.display_name for m in members if m.votes and not m.in_sync]
    return " and ".join(filter(None, (", ".join(names[:-1]), *names[-1:])))
