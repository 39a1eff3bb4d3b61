"""Judges by a node's status whether its restart is over, and whether it would end the quorum. Pure.

Warnings about other things, such as backups, count for neither.
"""

from typing import Final

from kvshim.admin.status import FRONT_END, MemberStatus, NodeStatus, PairMode
from kvshim.admin.status_codes import StatusCode
from kvshim.base.text import name_or_id
from kvshim.cluster.operator.cluster_facts import LAG_ENTRIES_MAX
from kvshim.cluster.operator.member_causes import impairments

_ABOUT_QUORUM: Final = (
    StatusCode.LAST_MAJORITY,
    StatusCode.NOT_PROVED,
    StatusCode.ONE_COPY,
    StatusCode.TIE_BREAKER,
)


def why_unsettled(status: NodeStatus) -> str:
    """Empty once this member serves, and all voters are reached and in sync."""
    view, health = status.view, status.health
    if not health.can_write:
        return health.causes[0].text
    needed = [m for m in view.members if m.role in ("voter", FRONT_END) or m.id == view.member_id]
    for member in needed:
        if reason := _why_out_of_sync(status, member):
            return reason
    # Such as a faulty link between two followers, or a tie-breaker that is not ready.
    has_spare_voters = view.quorum.failures_tolerated >= view.quorum.voters - view.quorum.majority
    if has_spare_voters and view.tie_breaker not in (PairMode.NOT_READY, PairMode.ALONE):
        return ""
    about_quorum = (cause.text for cause in health.causes if cause.code in _ABOUT_QUORUM)
    return next(about_quorum, "not all voters are in sync")


def why_restart_ends_quorum(status: NodeStatus) -> str:
    """Empty for a standby, a sole voter, a cluster without a quorum, and one that can spare it."""
    view, quorum = status.view, status.view.quorum
    others = [m for m in view.members if m.role == "voter" and m.id != view.member_id]
    has_quorum = view.leader_id and quorum.voters_reached >= quorum.majority
    if not (has_quorum and others and len(others) < quorum.voters) or quorum.failures_tolerated:
        return ""
    if view.tie_breaker is PairMode.ALONE:
        return "this voter continues alone" if view.leader_id == view.member_id else ""
    reasons = [reason for member in others if (reason := _why_out_of_sync(status, member))]
    if len(others) - len(reasons) >= quorum.majority:
        return ""
    return "; ".join(reasons) or "the cluster needs both of its voters"


def _why_out_of_sync(status: NodeStatus, member: MemberStatus) -> str:
    name = name_or_id(member.name, member.id)
    if not member.reached:
        return f"{name} is unreachable"
    if cause := impairments(status.health.causes).get(member.id):
        return cause.text
    lag = member.lag_entries or 0
    is_lagging = member.role == "voter" and lag > LAG_ENTRIES_MAX
    return f"{name} is {lag} entries behind the leader" if is_lagging else ""
