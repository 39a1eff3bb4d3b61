"""Says which API server to stop, if its member is cut off or hangs while others serve. Pure."""

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.api_server import stop_api_server
from kvshim.base.advice import Step, after_plain_steps, under
from kvshim.cluster.operator.cluster_facts import ClusterFacts, MemberFacts


def with_api_server_advice(cause: Cause, facts: ClusterFacts) -> Cause:
    """The cause, with those steps. A withdrawn member adds them to its own cause."""
    steps: list[Step] = []
    for member in facts.members:
        if (condition := _condition(cause, member, facts)) is not None:
            steps += under(condition, stop_api_server(facts.setup_for, member.display_name))
    return cause.with_advice(after_plain_steps(cause.plan, steps)) if steps else cause


def _condition(cause: Cause, member: MemberFacts, facts: ClusterFacts) -> str | None:
    """What the operator has to check first; None if that member's API server should run."""
    hangs = cause.code == StatusCode.DISK_HANGS and cause.member_id == member.id
    if facts.writes:
        is_named = cause.code == StatusCode.NOT_REACHED and cause.member_id == member.id
        is_missed = member.votes and cause.code in (StatusCode.LAST_MAJORITY, StatusCode.ONE_COPY)
        if not member.reached and (is_named or is_missed):
            return f"if the machine of {member.display_name} is running"
        return "" if hangs else None
    if member.id != facts.observer_id or not (hangs or cause.code == StatusCode.NO_QUORUM):
        return None
    # A member that is cut off cannot see which of the others run.
    others = [m for m in facts.members if m.votes and m is not member and (m.reached or not hangs)]
    may_serve = len(others) >= (1 if facts.pair_mode else facts.quorum.majority)
    return "if the other members have a quorum" if may_serve else None
