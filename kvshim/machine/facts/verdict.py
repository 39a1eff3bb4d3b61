"""The verdict of `kvshim status --check`, with which each procedure ends too."""

from typing import Final

from kvshim.admin.status import FRONT_END, Cause, ClientView, Health, Severity, Status, View
from kvshim.base.advice import STEP_PREFIX

CANNOT_WRITE: Final = 3
NEEDS_ATTENTION: Final = 5
"""Exit codes that scripts rely on."""


BACKUP_ADVICE: Final = (
    "Continuous backups are off: to turn them on, give every member --backup-to=FOLDER or"
    " --backup-to=s3://BUCKET/PATH"
)


def verdict_word(health: Health) -> str:
    """The words of monitoring checks, for the exit codes 0, 5 and 3 of --check."""
    return "OK" if health.healthy else "WARNING" if health.can_write else "CRITICAL"


def are_front_ends(view: View) -> bool:
    """Is the cluster's log in PostgreSQL?"""
    return any(member.role == FRONT_END for member in view.members)


def may_fail(view: View) -> str:
    """Number of failures tolerated; members not asked, or an unseen tie-breaker, may add to it."""
    unknown = any(member.role == "voter" and member.reached is None for member in view.members)
    if isinstance(view, ClientView) and not are_front_ends(view):
        unknown |= view.quorum.voters_reached == view.quorum.voters == 2
    return f"{view.quorum.failures_tolerated} {'or more ' if unknown else ''}may fail"


def check_line(status: Status) -> str:
    """The line of --check, with the most severe cause and its usual steps."""
    view, health = status.view, status.health
    if health.healthy:
        who = "front end" if are_front_ends(view) else "voter"
        if view.quorum.voters == 1:
            return f"OK: writes and reads succeed, for as long as the only {who} runs"
        return f"OK: writes and reads succeed; of {view.quorum.voters} {who}s {may_fail(view)}"
    first, more = _first_cause(health)
    advice = first.advice
    if (usual := first.folded().steps) and usual != first.steps:
        advice, more = "; ".join(usual), more or " (more steps: kvshim status --all)"
    return f"{verdict_word(health)}: {first.text}; {advice}{more}"


def verdict_lines(status: Status) -> list[str]:
    """The end of a procedure: the line of --check, but with a line for each of several steps."""
    if not status.health.healthy:
        first, more = _first_cause(status.health)
        if len(steps := first.folded().advice_lines) > 1:
            finding = f"{verdict_word(status.health)}: {first.text}{more}"
            return [finding, *(STEP_PREFIX + step for step in steps)]
    return [check_line(status)]


def _first_cause(health: Health) -> tuple[Cause, str]:
    """The most severe one, and a remark on the others."""
    first, *others = (cause for cause in health.causes if cause.severity is not Severity.INFO)
    return first, f" (and {len(others)} more: kvshim status)" if others else ""
