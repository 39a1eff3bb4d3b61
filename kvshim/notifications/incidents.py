"""Which causes of a status belong to one incident (docs/adr/0045). Pure.

A cause *covers* another if its message makes a second one needless. Only the pairs in this table
do, so a new code is always sent. An outage is never covered by something milder.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from kvshim.admin.status import Cause

_SYMPTOMS: Final = ("node-waits", "not-storing", "lagging", "not-reported", "not-proved")
_IMPAIRED: Final = (*_SYMPTOMS, "last-majority")
_UNREACHABLE: Final = ("not-reached", *_IMPAIRED)

REASONS: Final = ("store-damaged", "disk-hangs")
"""A cause that covers one of these takes its advice, which is more exact."""

COVERS: Final[Mapping[str, tuple[str, ...]]] = {
    "no-quorum": ("peer-tls", "log-damaged", "repairing", "backup-behind", *_UNREACHABLE),
    "corrupt": ("store-damaged", "repairing", *_IMPAIRED),
    "leader-silent": (*REASONS, "repairing", *_IMPAIRED),
    "writes-stuck": ("disk-hangs", *_IMPAIRED),
    "one-copy": (*REASONS, *_SYMPTOMS),
    "refuses-leader": ("no-leader", "backup-shared", "backup-partial", *_UNREACHABLE),
    "store-damaged": ("repairing", *_IMPAIRED),
    "log-damaged": ("repairing", *_IMPAIRED),
    "disk-hangs": ("slow-disk", *_IMPAIRED),
    "files-lost": _IMPAIRED,
    "repairing": _IMPAIRED,
    "address-gone": ("one-way", *_UNREACHABLE),
    "other-cluster": ("peer-tls", *_UNREACHABLE),
    "peer-tls": _UNREACHABLE,
    "one-way": _UNREACHABLE,
    "crash-loop": _UNREACHABLE,
    "not-reached": _IMPAIRED,
    "node-waits": ("not-storing", "lagging", "last-majority"),
    "not-storing": ("lagging", "last-majority"),
    "lagging": ("last-majority",),
}
"""Each code covers only codes further down, so one cause of each incident remains."""

_OF_THE_OBSERVER: Final = ("no-leader", "not-proved")
"""These name no member, but may hold only for the one that took the status."""


def covers(cause: Cause, other: Cause, observer: int) -> bool:
    """True if `other` needs no message beside that of `cause`, in the status of `observer`."""
    subject = observer if other.code in _OF_THE_OBSERVER else other.member_id
    if other.code == "backup-shared":  # about the cluster's history, although it names the sender
        subject = 0
    return other.code in COVERS.get(cause.code, ()) and _concerns(cause, subject)


def may_end_by_repair(problem: Cause, member: int) -> bool:
    """True if a repair of this member belongs to the incident of `problem`."""
    is_about_serving = problem.code in COVERS or problem.code == "not-serving"
    return is_about_serving and _concerns(problem, member)


def _concerns(cause: Cause, member: int) -> bool:
    """0 stands for the whole cluster."""
    return not cause.member_id or not member or cause.member_id == member
