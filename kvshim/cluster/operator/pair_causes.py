"""The diagnosis of two voters with a tie-breaker. Pure."""

from collections.abc import Iterator, Sequence
from typing import Final

from kvshim.admin.status import Cause, PairMode
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.machine import Machine
from kvshim.advice.member_steps import (
    remove_step,
)
from kvshim.base.advice import Advice, Step, steps_of
from kvshim.cluster.membership.tie_breaker_messages import BallotState
from kvshim.cluster.operator.cluster_facts import ClusterFacts, MemberFacts
from kvshim.cluster.operator.leader_causes import if_scaled_down, no_leader
from kvshim.cluster.tie_breaker.claimant import STARTED_SECONDS
from kvshim.cluster.tie_breaker.reports import PairState

_MISSING: Final = "the ticket of {} is missing at the backup destination"


def one_copy(facts: ClusterFacts, bring_back: Sequence[Step]) -> Cause:
    """One voter has won. `bring_back` is the advice for a partner that is unreachable."""
    won = next((each.member_id for each in facts.pair.reports if each.is_alone), facts.leader_id)
    winner, other = sorted((m for m in facts.members if m.votes), key=lambda m: m.id != won)
    name, partner = winner.display_name, other.display_name
    if other.reached:
        text = f"{name} continues alone until {partner} can take over: new writes may have one copy"
        advice = f"keep {name} running; the pair renews its tie-breaker automatically"
        if other.is_apart:
            advice = f"keep {name} running, and follow the advice in the warning about {partner}"
        return StatusCode.ONE_COPY.cause(text, advice, other.id)
    text = f"{partner} is unreachable, so {name} continues alone: new writes have one copy"
    return StatusCode.ONE_COPY.cause(text, [Step(f"keep {name} running"), *bring_back], other.id)


def tie_breaker_causes(facts: ClusterFacts) -> Iterator[Cause]:
    """Why the tie-breaker of a cluster that serves could not decide now."""
    apart = {member.id for member in facts.members if member.is_apart}
    reports = [each for each in facts.pair.reports if each.member_id not in apart]
    mode = facts.pair_mode
    reasons = (
        PairState(reports).problem,
        *(each.renewal_failure for each in reports),
        *(_MISSING.format(r.name) for r in reports if r.check.state is BallotState.MISSING),
    )
    reason = next(filter(None, reasons), "")
    advice: Advice = "fix that before you stop or restart a voter; kvshim keeps retrying"
    for absent in (m for m in facts.members if m.votes and not m.reached):
        name = absent.display_name
        text = (
            f"do not restart the remaining voter until that is fixed, or {name} is back or removed"
        )
        is_lost = f"if {name} is permanently lost"
        advice = [Step(text), remove_step(absent.name, absent.id, facts.machine, is_lost)]
    if not reason and mode is PairMode.NOT_READY:
        reason = "it is being renewed" if len(reports) == 2 else "a voter's check is overdue"
        advice = "keep both voters running; if this lasts, check their logs and the destination"
    if reason and mode in (PairMode.NOT_READY, PairMode.ALONE):
        text = f"the tie-breaker is not ready: {reason}"
        yield StatusCode.TIE_BREAKER.cause(text, advice)


def why_no_leader(
    members: Sequence[MemberFacts], pair: PairState, recovery: Sequence[Step], here: Machine
) -> Cause:
    """Why the cluster has no leader, with the advice for a member that runs `here`."""
    cause = _no_leader_of_pair(members, pair, recovery)
    is_recovered = any(member.recovered_into for member in members)
    if cause.code != StatusCode.NO_QUORUM or is_recovered:
        return cause
    return cause.with_advice([*if_scaled_down(members, here), *cause.plan])


def _no_leader_of_pair(
    members: Sequence[MemberFacts], pair: PairState, recovery: Sequence[Step]
) -> Cause:
    """Like `no_leader`. For a pair, it says why the remaining voter does not continue alone."""
    cause, voters = no_leader(members, recovery), {m.id: m for m in members if m.votes}
    reports = [r for r in pair.reports if r.member_id in voters and voters[r.member_id].reached]
    is_recovered = any(member.recovered_into for member in members)
    if is_recovered and any(each.check.state is not BallotState.LOST for each in reports):
        keep = "copy this node's data directory, which may hold writes that the new cluster lacks"
        return cause.with_advice([Step(keep), *cause.plan])
    if cause.code != StatusCode.NO_QUORUM or len(voters) != 2 or not reports or is_recovered:
        return cause
    own = min(reports, key=lambda each: voters[each.member_id].awaits_refill)
    other = next(voter for voter in voters.values() if voter.id != own.member_id)
    partner, state = other.display_name, own.check.state
    steps = no_leader(members, recovery, f"only if {partner} is permanently lost").plan
    if state is BallotState.LOST:
        reason = (
            f"it has won the tie-breaker and continued alone; `kvshim recover` on {own.name} would "
            f"lose what {partner} has written since"
        )
    elif own.obstacle or not own.check.ballots:
        reason = f"{own.name} cannot take over: {own.obstacle or 'the tie-breaker was not ready'}"
    elif state in (BallotState.UNKNOWN, BallotState.MISSING):
        problem = PairState([own]).problem or _MISSING.format(own.name)
        reason = f"it may have continued alone; {problem}"
        check = Step(
            "check that the backup destination is mounted or reachable, and keep this node stopped "
            "if it was removed or its cluster was restored"
        )
        steps = (check, *steps)
    else:
        reason = f"{own.name} is about to claim the tie-breaker"
        steps = steps_of(
            f"wait a few seconds, or {STARTED_SECONDS:.0f} s if {own.name} has just started; if it "
            "takes longer, check its log"
        )
    absent = "has a damaged Raft log" if other.reached else "is unreachable"
    return StatusCode.NO_QUORUM.cause(f"no leader: {partner} {absent}, and {reason}", steps)
