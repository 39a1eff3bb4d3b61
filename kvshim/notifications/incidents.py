"""Which causes of a status belong to one incident. Pure.

A cause *covers* another if its message makes a second one needless. Only the pairs in
`kvshim.admin.status_codes` do, so an unknown code is always sent. No two codes cover each other, so
one cause of each incident remains. An outage is never covered by something milder.
"""

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode, Trait, has_trait, rule_of


def covers(cause: Cause, other: Cause, observer: int) -> bool:
    """True if `other` needs no message beside that of `cause`, in the status of `observer`."""
    if has_trait(other, Trait.ABOUT_OBSERVER):
        subject = observer
    elif has_trait(other, Trait.ABOUT_CLUSTER):
        subject = 0
    else:
        subject = other.member_id
    return other.code in rule_of(cause).covers and _concerns(cause, subject)


def may_end_by_repair(problem: Cause, member: int) -> bool:
    """True if a repair of this member belongs to the incident of `problem`."""
    is_about_serving = bool(rule_of(problem).covers) or problem.code == StatusCode.NOT_SERVING
    return is_about_serving and _concerns(problem, member)


def _concerns(cause: Cause, member: int) -> bool:
    """0 stands for the whole cluster."""
    return not cause.member_id or not member or cause.member_id == member
