"""Warns of backups that hold writes which this cluster lacks. Pure.

They come from a rollback of its disks, a copy of them, an empty start, an import, or a recovery
beside a cluster that kept running. No file shows which history the operator wants, so none is
called outdated.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.machine import Machine
from kvshim.backup.layout.markers import Predecessor
from kvshim.backup.layout.restorable import Restorable
from kvshim.backup.layout.times import format_time
from kvshim.backup.sending.host import BackupHost
from kvshim.backup.sending.moments import CLOCK_MS_MAX
from kvshim.backup.sending.resuming import Resumed
from kvshim.base.advice import Needs, Step, under
from kvshim.store.mvcc.revision_jump import CLOCK_MS_MIN

_IMPORTED_TERM_MIN: Final = 10**9
"""The first term of imported or restored data is the Unix time."""


class Relation(Enum):
    """What another history is to this cluster."""

    EARLIER_FORK = auto()
    """This cluster was started on data that did not continue it."""
    LATER_FORK = auto()
    """It was started on data that did not continue this cluster's backups."""
    SUCCESSOR = auto()
    PREDECESSOR = auto()
    """This cluster was meant to replace it, but it has run since."""
    BEFORE_EMPTY_START = auto()
    BEFORE_IMPORT = auto()
    """It has this cluster's id, as after `etcdutl snapshot restore` into a new directory."""


@dataclass(frozen=True, slots=True)
class LeftBehind:
    """A history that calls for a warning."""

    head: Restorable
    relation: Relation
    own_begun_ms: int


def left_behind(
    heads: Sequence[Restorable], host: BackupHost, own: Resumed, now_ms: int
) -> Iterator[LeftBehind]:
    """Those of the histories that nothing has replaced which call for a warning."""
    begun_ms = now_ms if own.found is None else own.found.begun_ms
    if begun_ms < CLOCK_MS_MIN:  # it began before its clock was set
        begun_ms = now_ms - 10 * CLOCK_MS_MAX
    own_ids = (own.history, own.history if own.found is None else own.found.history)
    ours = [h for h in heads if h.cluster_id == host.cluster_id and h.history in own_ids]
    for head in heads:
        if head in ours:
            continue
        relation: Relation | None
        if _is_fork(head, host):
            is_later = not own.history.fork or any(_order(head) > _order(each) for each in ours)
            relation = Relation.LATER_FORK if is_later else Relation.EARLIER_FORK
        else:
            ran_since = begun_ms < head.time_ms <= now_ms + CLOCK_MS_MAX
            relation = _of_other_cluster(head, host, ran_since=ran_since)
        if relation is not None:
            yield LeftBehind(head, relation, begun_ms)


def is_related(other: Restorable, host: BackupHost) -> bool:
    """Is it a history of this cluster, or of one that was restored or recovered from it?"""
    return _is_fork(other, host) or _includes(other.predecessors, host.cluster_id, host.founding())


def _is_fork(other: Restorable, host: BackupHost) -> bool:
    if other.history is None or not other.history.founding:
        return False
    return (other.cluster_id, other.history.founding) == (host.cluster_id, host.founding())


def _order(fork: Restorable) -> tuple[bool, int]:
    """Not by time, since an image brings its clock along. The first history has no fork id."""
    return fork.history is not None and fork.history.fork != 0, fork.first_timeline


def _of_other_cluster(other: Restorable, host: BackupHost, *, ran_since: bool) -> Relation | None:
    """A copy that was made on purpose keeps growing, so one dismissal of it lasts."""
    founding = other.history.founding if other.history else 0
    if _includes(other.predecessors, host.cluster_id, host.founding()):
        return None if other.was_dismissed else Relation.SUCCESSOR
    if _includes(host.predecessors(), other.cluster_id, founding):
        return Relation.PREDECESSOR if ran_since and not other.was_dismissed else None
    if ran_since:
        return None
    if not host.predecessors() and host.log_status().term < _IMPORTED_TERM_MIN:
        return Relation.BEFORE_EMPTY_START
    return Relation.BEFORE_IMPORT if other.cluster_id == host.cluster_id else None


def _includes(links: Sequence[Predecessor], cluster_id: int, founding: int) -> bool:
    """Exact, unlike `refers_to`: a founding id of 0 would also match later clusters."""
    return any((link.cluster_id, link.founding) == (cluster_id, founding) for link in links)


def warning(other: LeftBehind, host: BackupHost, machine: Machine, options: Sequence[str]) -> Cause:
    """The warning about another history. `options` are those of `NodeSetup.restore_options`."""
    if other.relation in (Relation.SUCCESSOR, Relation.PREDECESSOR):
        code = StatusCode.RECOVERED
    elif other.head.cluster_id == host.cluster_id:
        code = StatusCode.BACKUP_SHARED
    else:
        code = StatusCode.STARTED_EMPTY
    return code.cause(_finding(other), _advice(other, machine, options), host.member_id)


def _finding(other: LeftBehind) -> str:
    head = other.head
    period = f"from {format_time(head.begun_ms)} to {format_time(head.time_ms)}"
    period += f" ({head.contents})" if head.contents else ""
    match other.relation:
        case Relation.BEFORE_EMPTY_START:
            return (
                "this cluster started empty, but its backup destination holds the backups of "
                f"cluster {head.label}, {period}"
            )
        case Relation.BEFORE_IMPORT:
            return (
                "this cluster started on restored or imported data, and may lack writes in the "
                f"earlier backups of cluster {head.label}, {period}"
            )
        case Relation.SUCCESSOR:
            opening = (
                "another cluster was recovered or restored from this one, which is a split brain "
                "unless that was a test"
            )
        case Relation.PREDECESSOR:
            opening = "split brain: the cluster that this one replaced has run again"
        case Relation.EARLIER_FORK | Relation.LATER_FORK:
            opening = "the backups hold two histories of this cluster, as after a start on a copy"
    return (
        f"{opening}. This one has sent backups since {format_time(other.own_begun_ms)}, and the "
        f"other, {head.label}, {period}. Each lacks what was written to the other after they parted"
    )


def _advice(other: LeftBehind, machine: Machine, options: Sequence[str]) -> list[Step]:
    """Only a cluster that started without what was already backed up is offered a restore."""
    backups, needs = other.head.candidate(machine, options, is_fork=True), Needs.RUNNING_NODE
    dismiss = Step(
        "dismiss this warning", machine.kvshim("backup", "dismiss"), machine, needs=needs
    )
    restore = backups.steps("the writes that only this cluster has", running=["all other members"])
    if other.relation in (Relation.BEFORE_EMPTY_START, Relation.BEFORE_IMPORT):
        return [
            *under("if you do not need the data in those backups", [dismiss]),
            *under("if you want that data back, and its cluster has stopped", restore),
        ]
    dry_run, _ = machine.restore(backups.source, "", "")
    steps = [
        Step("list the keys that each side lacks", dry_run.command, machine, needs=needs),
        Step(
            "stop the nodes that your clients should not use, and keep their data",
            condition="if both sides are running",
        ),
        *under("if you keep this side's data, and need none of the other's", [dismiss]),
    ]
    if other.relation is Relation.EARLIER_FORK:
        return [*steps, *under("if the other side has stopped, and you want its data", restore)]
    manual = "see docs/backups.md#two-histories"
    return [*steps, Step(manual, condition="if you want the other side's data")]
