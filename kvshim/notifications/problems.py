"""Turns a status into problems with keys, which stay the same while their texts change. Pure."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from kvshim.admin.status import Cause, NodeStatus, Severity
from kvshim.admin.status_codes import (
    FOLLOW_FAILED_BACKUPS,
    StatusCode,
    Trait,
    codes_with,
    has_trait,
    is_about_backups,
    rule_of,
)
from kvshim.base.text import name_or_id
from kvshim.cluster.operator.backup_causes import is_backup_outage
from kvshim.notifications.incidents import covers

_REASONS: Final = codes_with(Trait.EXACT_ADVICE)


@dataclass(frozen=True, slots=True)
class Observation:
    """The problems of one moment, by key."""

    problems: Mapping[str, Cause] = field(default_factory=dict)
    has_quorum: bool = True
    unreachable: frozenset[int] = frozenset()
    covered: frozenset[str] = frozenset()
    """The keys of causes that are present, but part of one of the problems."""

    @property
    def keys(self) -> frozenset[str]:
        """All that is present."""
        return self.covered.union(self.problems)

    def covering(self, is_covered: Callable[[Cause], bool]) -> Observation:
        """The same, but these problems need no message."""
        problems = {key: cause for key, cause in self.problems.items() if not is_covered(cause)}
        return replace(self, problems=problems, covered=self.keys.difference(problems))

    def would_show(self, problem: Cause) -> bool:
        """False if the problem may only be hidden by a worse one."""
        present = self.problems.values()
        if is_about_backups(problem) and any(map(is_backup_outage, present)):
            return False
        if any(problem.code in rule_of(cause).supersedes for cause in present):
            return False
        return self.has_quorum and problem.member_id not in self.unreachable


def key_of(cause: Cause) -> str:
    """The name of a problem in the ledger."""
    if (
        cause.code == StatusCode.UNCLEAN_STARTS
    ):  # a front end does not know its id when it sends this
        return cause.code
    return f"{cause.code}/{cause.member_id:x}"


def observation_of(status: NodeStatus) -> Observation:
    """The warnings and critical causes of a status. Those with the same key are joined."""
    problems: dict[str, Cause] = {}
    for cause in _causes(status):
        key = key_of(cause)
        first = problems.get(key)
        problems[key] = replace(first, text=f"{first.text}; {cause.text}") if first else cause
    unreachable = frozenset(member.id for member in status.view.members if not member.reached)
    incidents = dict(_incidents(problems, status.view.member_id))
    # An outage that was sent with its reason has not ended when only that reason has.
    with_reasons = {f"{key}/{reason}" for key in problems for reason in _REASONS}
    covered = frozenset(with_reasons.union(problems) - incidents.keys())
    return Observation(incidents, status.health.can_read, unreachable, covered)


def _incidents(problems: Mapping[str, Cause], observer: int) -> Iterator[tuple[str, Cause]]:
    """The problems that no other covers."""
    for key, cause in problems.items():
        if any(covers(other, cause, observer) for other in problems.values()):
            continue
        parts = [other for other in problems.values() if covers(cause, other, observer)]
        told = [part for part in parts if part.code in (*_REASONS, StatusCode.LAST_MAJORITY)]
        incident = replace(cause, text="; ".join(part.text for part in (cause, *told)))
        if reason := next((part for part in parts if part.code in _REASONS), None):
            # With a key of its own, a reason that is found later is sent too.
            yield f"{key}/{reason.code}", incident.with_advice(reason.plan)
        else:
            yield key, incident


def _causes(status: NodeStatus) -> Iterator[Cause]:
    missing = [each for each in status.view.members if each.role == "voter" and not each.reached]
    outages = list(filter(is_backup_outage, status.health.causes))
    failures = [each for each in outages if each.code == StatusCode.BACKUP_FAILING]
    for cause in failures or outages:
        yield replace(cause, member_id=0)  # one problem, although the members take turns to try
    for cause in status.health.causes:
        if cause in outages or (failures and cause.code in FOLLOW_FAILED_BACKUPS):
            continue
        if cause.code == StatusCode.LAST_MAJORITY and missing:
            # It lasts for a whole rolling reboot, although each member is only away briefly.
            for member in missing:
                text = f"{name_or_id(member.name, member.id)} is unreachable, and {cause.text}"
                yield StatusCode.NOT_REACHED.cause(text, cause.plan, member.id)
        elif has_trait(cause, Trait.SENT_AS_CRITICAL):
            yield replace(cause, severity=Severity.CRITICAL)
        elif cause.severity is not Severity.INFO or has_trait(cause, Trait.SENT_AS_INFO):
            yield cause
