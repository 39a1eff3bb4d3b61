"""Selects the cluster, timeline, entry and copy that a restore starts from. Pure.

The files of changes hold moments: the entry up to which everything was acknowledged at a time. The
wanted time is compared with these moments. The copy is chosen by its entry, not by the time in its
name.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import pairwise

from kvshim.backup.catalog import Copy, Timeline, timeline_covering
from kvshim.backup.changes import Moment
from kvshim.backup.names import ChangesName
from kvshim.errors import KvshimError


class BackupNotFound(KvshimError):
    """No backup fits the request. The message says what there is."""


@dataclass(frozen=True, slots=True)
class ClusterBackups:
    """All backups of one cluster."""

    cluster_id: int
    timelines: Sequence[Timeline] = field(default=())
    """Sorted, the oldest first."""
    predecessor: int = 0
    """Id of the cluster from whose backup this one was restored; 0 for none."""

    @property
    def whole(self) -> list[Timeline]:
        """Timelines with at least one whole copy."""
        return [timeline for timeline in self.timelines if timeline.copies]

    @property
    def begins_ms(self) -> int:
        """Time of the first moment that can be restored."""
        return min((timeline.begins_ms for timeline in self.whole), default=0)

    @property
    def ends_ms(self) -> int:
        """Time of the newest moment that can be restored."""
        return max((timeline.end[1] for timeline in self.whole), default=0)

    @property
    def newest_ms(self) -> int:
        """Time of the newest moment that was sent, even if it cannot be restored."""
        sent = (each.time_ms for timeline in self.timelines for each in timeline.changes)
        return max(self.ends_ms, *sent, 0)


# -- the cluster


def lineage(found: Sequence[ClusterBackups], time_ms: int | None = None) -> list[ClusterBackups]:
    """The newest cluster that existed at a time, followed by its predecessors.

    Raises `BackupNotFound` if there are unrelated clusters, or if a predecessor went on after the
    newest cluster was restored from it.
    """
    usable = {each.cluster_id: each for each in found if each.whole}
    if not usable:
        raise BackupNotFound("there is no backup from which anything can be restored")
    there = [each for each in usable.values() if time_ms is None or each.begins_ms <= time_ms]
    newest = max(there or usable.values(), key=lambda each: each.newest_ms)
    line = list(_line(newest, {each.cluster_id: each for each in found}))
    others = {each.cluster_id for each in there} - {each.cluster_id for each in line}
    goes_on = any(
        successor.whole and each.newest_ms > successor.begins_ms
        for successor, each in pairwise(line)
    )
    if others or goes_on:
        listed = ", ".join(_described(usable[each]) for each in sorted(usable))
        raise BackupNotFound(
            f"there are backups of several clusters: choose one by --cluster: {listed}"
        )
    return [each for each in line if each.whole]


def cluster_by_id(found: Sequence[ClusterBackups], cluster_id: int) -> list[ClusterBackups]:
    """The cluster with this id. Raises `BackupNotFound`."""
    chosen = [each for each in found if each.cluster_id == cluster_id and each.whole]
    if not chosen:
        there = ", ".join(_described(each) for each in found if each.whole) or "nothing"
        raise BackupNotFound(f"there is no backup of the cluster {cluster_id:x}; there is {there}")
    return chosen


def related_clusters(found: Sequence[ClusterBackups], cluster_id: int) -> list[ClusterBackups]:
    """A cluster, its predecessors and its descendants: clients may know revisions of all these."""
    known = {each.cluster_id: each for each in found}
    lines = [{each.cluster_id for each in _line(one, known)} for one in found]
    ids = set().union(*(line for line in lines if cluster_id in line))
    return [each for each in found if each.cluster_id in ids]


def _line(newest: ClusterBackups, known: Mapping[int, ClusterBackups]) -> Iterator[ClusterBackups]:
    seen: set[int] = set()
    each: ClusterBackups | None = newest
    while each is not None and each.cluster_id not in seen:
        seen.add(each.cluster_id)
        yield each
        each = known.get(each.predecessor)


def _described(found: ClusterBackups) -> str:
    began = f"restored from {found.predecessor:x}, " if found.predecessor else ""
    return f"{found.cluster_id:x} ({began}to {format_time(found.newest_ms)})"


# -- the moment


def timeline_at(line: Sequence[ClusterBackups], time_ms: int) -> tuple[ClusterBackups, Timeline]:
    """The cluster and timeline that hold a time. Raises `BackupNotFound` if there are none."""
    newest = max(each.ends_ms for each in line)
    if time_ms > newest:
        raise BackupNotFound(
            f"{format_time(time_ms)} lies behind all that was sent: the newest is of"
            f" {format_time(newest)}; leave --at out to restore that"
        )
    for cluster in line:  # the newest first
        if (found := timeline_covering(cluster.timelines, time_ms)) is not None:
            return cluster, found
    oldest = min(each.begins_ms for each in line)
    raise BackupNotFound(
        f"there is nothing of {format_time(time_ms)}: the backups begin at {format_time(oldest)}"
        f" and go to {format_time(newest)}"
    )


def newest_timeline(line: Sequence[ClusterBackups]) -> tuple[ClusterBackups, Timeline]:
    """The timeline that holds the newest state."""
    return line[0], line[0].whole[-1]


def refuse_new_beginning(found: ClusterBackups) -> None:
    """Raise `BackupNotFound` if the newest state may not be the wanted one.

    First members that lose all disks and start again with equal flags get the id that their cluster
    had. Then its newest backups lack all that it held.
    """
    for old, new in pairwise(found.whole):
        time_ms = old.end[1]
        if new.copies[0].index < old.copies[-1].index and time_ms < new.begins_ms:
            raise BackupNotFound(
                f"the cluster {found.cluster_id:x} began anew at {format_time(new.begins_ms)},"
                f" without its data: choose that by --at {format_moment(time_ms)}, or"
                f" --at {format_moment(found.ends_ms)} for the newest"
            )


def changes_near(timeline: Timeline, time_ms: int) -> Iterator[ChangesName]:
    """Files that may hold the last moment up to a time, the most likely first."""
    changes = timeline.changes
    behind = next((i for i, each in enumerate(changes) if each.time_ms >= time_ms), len(changes))
    return reversed(changes[: behind + 1])


def last_moment(moments: Iterable[Moment], time_ms: int) -> Moment | None:
    """The last moment that is not later than `time_ms`."""
    return max(
        (moment for moment in moments if moment.time_ms <= time_ms),
        key=lambda moment: (moment.time_ms, moment.index),
        default=None,
    )


def moment_at(timeline: Timeline, time_ms: int, found: Moment | None) -> Moment:
    """The moment to restore for a time. `found` is the last moment up to it that a file holds.

    If no changes lead to `found`, or none lead on from it, the newest copy made by then is taken.
    """
    made = [copy for copy in timeline.copies if copy.name.time_ms <= time_ms]
    copy = (made or timeline.copies)[-1 if made else 0]
    if found is not None and (base := timeline.copy_before(found.index)) is not None:
        reached = timeline.leads(base.index, found.index)
        if reached and timeline.leads(found.index, copy.index):
            return found
    return Moment(copy.name.time_ms, copy.index)


def gap_after(
    timelines: Sequence[Timeline], timeline: Timeline, restored: Moment, time_ms: int
) -> str:
    """Describe the gap in the backups that holds a time; empty if the time lies in none.

    `restored` is the moment of the timeline that a restore gives for it.
    """
    chain = timeline.since(restored.index)
    last = chain[-1].last.index if chain else restored.index
    is_whole = last >= timeline.end[0].index
    end_ms = timeline.end[1] if is_whole else max(restored.time_ms, *(c.time_ms for c in chain), 0)
    if time_ms <= end_ms:
        return ""
    copies = (copy.name.time_ms for each in timelines for copy in each.copies)
    later = [begins_ms for begins_ms in copies if begins_ms > end_ms]
    until = f" and {format_time(min(later))}" if later else ""
    return f"nothing was kept between {format_time(end_ms)}{until}"


def copies_before(timeline: Timeline, index: int | None) -> list[Copy]:
    """The copies that a restore can start from, the best first; the next one replaces a damaged
    one.

    Falls back to the first copy: there is no older state.
    """
    fitting = [copy for copy in timeline.copies if index is None or copy.index <= index]
    return fitting[::-1] or timeline.copies[:1]


def format_time(time_ms: int) -> str:
    """A time to the second, in the form that --at accepts."""
    return f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"


def format_moment(time_ms: int) -> str:
    """The same with milliseconds, as moments have them."""
    return f"{format_time(time_ms)[:-1]}.{time_ms % 1000:03}Z"
