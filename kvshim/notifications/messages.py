"""The text of notifications: what happened, what kvshim did, and what to do. Any thread."""

import re
import textwrap
import time
from collections.abc import Collection
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

from kvshim.admin.status import Cause, Health, Severity
from kvshim.admin.status_codes import StatusCode, Trait, has_trait
from kvshim.base.manual import reading_notes
from kvshim.base.text import printable
from kvshim.store.backend.repairs import REBUILT

_SUMMARY_CHARACTERS_MAX: Final = 100
_AFTER_A_REPAIR: Final = "nothing now; if it happens again, check that machine's disk"
_AFTER_A_REBUILD: Final = (
    "turn on backups with --backup-to, since the next damage may cost keys, and check that "
    "machine's disk"
)

_MEMBER_IS_OUT: Final = (StatusCode.STORE_DAMAGED, StatusCode.DISK_HANGS, StatusCode.NOT_REACHED)

_EXCEPTION: Final = re.compile(r"(Error(?=\()|Exception(?=\()|unexpectedly(?=:)).*", re.DOTALL)
"""The details of an unexpected error, which may quote a stored key or value."""


class Occasion(StrEnum):
    """Why a message is sent. The value is part of its title."""

    PROBLEM = "problem"
    REMINDER = "reminder"
    RESOLVED = "resolved"
    REPAIRED = "repaired"
    TEST = "test"


@dataclass(frozen=True, slots=True)
class Message:
    """Plain text. `kind` is one of Apprise's types: info, success, warning or failure."""

    title: str
    body: str
    kind: str


def compose(
    event: Occasion,
    causes: Collection[Cause],
    action: str,
    sender: str,
    repairs: Collection[Cause] = (),
) -> Message:
    """One message about all `causes`. `action` is what kvshim did; a repair has its own."""
    ordered = sorted(map(_redacted, causes), key=lambda cause: list(Severity).index(cause.severity))
    worst, lines = ordered[0], []
    if event is Occasion.RESOLVED:
        kind = "success"
        advice = _after(repairs) if repairs else "nothing more about this"
        lines += [f"No longer the case: {cause.text_with_code}" for cause in ordered]
        lines += [f"Repaired: {_redacted(repair).sentence}" for repair in repairs]
        lines += [f"What kvshim did: {action}", f"What to do: {advice}"]
    elif event is Occasion.REPAIRED:
        kind = "info"
        lines += [f"What happened: {worst.text_with_code}", f"What kvshim did: {worst.advice}"]
        lines += [f"What to do: {_after(ordered)}"]
    else:
        kind = "failure" if worst.severity is Severity.CRITICAL else "warning"
        first = [cause for cause in ordered if _is_same_incident(cause, worst)]
        lines += [f"What happened: {cause.text_with_code}" for cause in first]
        lines += [f"What kvshim did: {action}", *_with_advice("What to do:", worst)]
        for cause in ordered:
            if cause not in first:
                lines += _with_advice(f"Another problem: {cause.text_with_code};", cause)
        lines += [f"Reference: kvshim help {worst.code}"]
    lines += reading_notes("\n".join(lines))
    summary = textwrap.shorten(printable(worst.text), _SUMMARY_CHARACTERS_MAX, placeholder="...")
    more = f" (and {len(ordered) - 1} more)" if len(ordered) > 1 else ""
    body = "\n".join(map(printable, [*lines, "", sender]))
    return Message(f"kvshim {event}: {summary}{more}", body, kind)


def _is_same_incident(cause: Cause, worst: Cause) -> bool:
    """Stores are repaired one at a time, and the first repair changes what the others need."""
    are_damaged_stores = all(has_trait(each, Trait.DAMAGED_STORE) for each in (cause, worst))
    return cause.advice == worst.advice or are_damaged_stores


def _with_advice(label: str, cause: Cause) -> list[str]:
    if cause.steps:
        return [label, *cause.advice_lines]
    return [f"{label} {cause.advice or 'run `kvshim status`'}"]


def _after(repairs: Collection[Cause]) -> str:
    had_no_copy = any(REBUILT in repair.advice for repair in repairs)
    return _AFTER_A_REBUILD if had_no_copy else _AFTER_A_REPAIR


def _redacted(cause: Cause) -> Cause:
    return replace(cause, text=_EXCEPTION.sub(r"\1", cause.text))


def trial_message(sender: str) -> Message:
    """The message of `kvshim notify test`."""
    body = f"Notifications reach you. There is nothing to do.\n\n{printable(sender)}"
    return Message(f"kvshim {Occasion.TEST}: notifications work", body, "info")


def retry_message(sender: str) -> Message:
    """The message of a member that checks a URL which has failed."""
    body = (
        "This member could not send an earlier notification, so it sent this test to check that it "
        f"reaches you again. Run `kvshim status` to see current problems.\n\n{printable(sender)}"
    )
    return Message(f"kvshim {Occasion.TEST}: notifications work again", body, "info")


def action_of(health: Health, problems: Collection[Cause]) -> str:
    """What a running member does in this state. "It" must not seem to be a member that is out."""
    if health.can_write and any(cause.code in _MEMBER_IS_OUT for cause in problems):
        return "the cluster keeps working with its other members"
    if health.can_write:
        return "it is serving reads and writes"
    if health.can_read:
        return "it has stopped accepting writes, and still serves reads"
    return "this member has stopped serving reads and writes, and keeps trying to resume"


def signature(name: str, host: str, now: float, cluster_id: int = 0) -> str:
    """The last line of a message."""
    cluster = f", cluster {cluster_id:x}" if cluster_id else ""
    return f"From {name} on {host}{cluster}, at {utc_minute(now)}"


def utc_minute(seconds: float) -> str:
    """A Unix time, to the minute."""
    return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(seconds))
