"""Warns of backups that hold writes which this cluster has lost. Pure.

They remain after a rollback of its disks, or after it began again on an empty one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.backup.layout.restorable import Restorable
from kvshim.backup.sending.host import BackupHost
from kvshim.backup.sending.moments import CLOCK_MS_MAX
from kvshim.backup.sending.resuming import Resumed
from kvshim.base.advice import Machine, Needs, Step, under
from kvshim.store.mvcc.revision_jump import CLOCK_MS_MIN

_IMPORTED_TERM_MIN: Final = 10**9
"""The first term of imported or restored data is the Unix time."""


def left_behind(
    heads: Sequence[Restorable], host: BackupHost, own: Resumed, now_ms: int
) -> Iterator[Restorable]:
    """Those of the histories that nothing has replaced which call for a warning."""
    begun_ms = now_ms if own.found is None else own.found.begun_ms
    if begun_ms < CLOCK_MS_MIN:  # it began before its clock was set
        begun_ms = now_ms - 10 * CLOCK_MS_MAX
    began_empty = not host.predecessors() and host.log_status().term < _IMPORTED_TERM_MIN
    own_ids = (own.history, own.history if own.found is None else own.found.history)
    for head in heads:
        if head.cluster_id == host.cluster_id and head.history in own_ids:
            continue
        ran_since = begun_ms < head.time_ms <= now_ms + CLOCK_MS_MAX
        if _is_fork(head, host) or (began_empty and not ran_since):
            yield head


def _is_fork(other: Restorable, host: BackupHost) -> bool:
    if other.history is None or not other.history.founding:
        return False
    return (other.cluster_id, other.history.founding) == (host.cluster_id, host.founding())


def warning(other: Restorable, host: BackupHost, machine: Machine, options: Sequence[str]) -> Cause:
    """The warning about a history that was left behind.

    `options` are those of `NodeSetup.restore_options`.
    """
    backups = other.candidate(machine, options, is_fork=True)
    if _is_fork(other, host):
        text = f"this cluster was rolled back, and lacks writes that are in {backups.title}"
    else:
        text = f"this cluster started empty, but its backup destination holds {backups.title}"
        text += f" ({other.contents})" if other.contents else ""
    dismiss = machine.kvshim("backup", "dismiss")
    restore = backups.steps("what was written here since", running=["all other members"])
    advice = [
        Step(
            "dismiss this warning",
            dismiss,
            machine,
            "to keep the present data",
            needs=Needs.RUNNING_NODE,
        ),
        *under("to get that data back", restore),
    ]
    if other.cluster_id == host.cluster_id:
        return StatusCode.BACKUP_SHARED.cause(text, advice, host.member_id)
    return StatusCode.STARTED_EMPTY.cause(text, advice, host.member_id)
