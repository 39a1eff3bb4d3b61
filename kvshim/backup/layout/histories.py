"""Groups timelines by the cluster that wrote them, and determines which cluster replaced which.

Identical bootstrap flags give identical cluster ids, so one id may have several histories.
"""

import zlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from kvshim.backup.destination.destinations import Destination, LostFile
from kvshim.backup.layout import catalog
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.markers import Dismissal, HistoryId, Mark, Predecessor
from kvshim.backup.layout.names import (
    PREDECESSOR,
    PRUNED,
    TimelineName,
    cluster_folder,
    cluster_named,
)


@dataclass(slots=True, eq=False)
class History:
    """The backups of one cluster."""

    cluster_id: int
    id: HistoryId | None
    """None if 0.2.0 wrote all of its timelines."""
    timelines: list[Timeline]
    """The oldest first; never empty."""
    predecessors: list[Predecessor] = field(default_factory=list)
    shares_id: bool = False
    """True if another history has the same cluster id."""

    @property
    def tag(self) -> str:
        """Distinguishes it from other histories of its cluster id."""
        if self.id is None:
            return f"{zlib.crc32(str(self.timelines[0].name).encode()):08x}"
        return tag_of(self.id)

    @property
    def label(self) -> str:
        """The value for `--cluster`."""
        return f"{self.cluster_id:x}-{self.tag}" if self.shares_id else f"{self.cluster_id:x}"

    @property
    def restorable_timelines(self) -> list[Timeline]:
        """Timelines with at least one complete full backup."""
        return [timeline for timeline in self.timelines if timeline.full_backups]

    @property
    def latest(self) -> Timeline:
        """The timeline with the newest state that can be restored. There must be one."""
        return max(
            self.restorable_timelines,
            key=lambda timeline: (timeline.end.entry.index, timeline.name),
        )

    @property
    def full_backups(self) -> list[tuple[Timeline, FullBackup]]:
        """All complete full backups, sorted by entry, since a clock may have been wrong."""
        backups = [
            (timeline, backup) for timeline in self.timelines for backup in timeline.full_backups
        ]
        return sorted(backups, key=_by_entry)

    @property
    def begun_ms(self) -> int:
        """When it sent its first backup, as far as that is known."""
        owners = (
            timeline.owner.begun_ms for timeline in self.timelines if timeline.owner is not None
        )
        return min(
            [
                *owners,
                *(min(timeline.name.begun_ms, timeline.begins_ms) for timeline in self.timelines),
            ]
        )

    @property
    def newest(self) -> Mark:
        """The latest recorded activity."""
        return max(
            self.timelines, key=lambda timeline: (timeline.newest.index, timeline.name)
        ).newest

    @property
    def pruned_index(self) -> int:
        """Retention has removed the changes up to this entry."""
        backups = (backup for timeline in self.timelines for backup in timeline.all_full_backups)
        return max((backup.index for backup in backups if PRUNED in backup.suffixes), default=0)

    @property
    def pins(self) -> list[str]:
        """The names under which its backups are pinned."""
        backups = (backup for timeline in self.timelines for backup in timeline.all_full_backups)
        return [pin for backup in backups for pin in backup.pins]

    @property
    def dismissal(self) -> Dismissal:
        """The marker that ends the warnings about it."""
        return Dismissal(self.newest.index)

    @property
    def is_dismissed(self) -> bool:
        return any(self.dismissal in timeline.dismissals for timeline in self.timelines)

    def as_predecessor(self) -> Predecessor:
        """The record of this history that a successor stores."""
        return Predecessor(self.cluster_id, 0 if self.id is None else self.id.founding, self.newest)

    def links_to(self, other: History) -> list[Predecessor]:
        """Its predecessor records that refer to `other`."""
        return [
            link
            for link in self.predecessors
            if other is not self and link.refers_to(other.cluster_id, other.id)
        ]


def _by_entry(stored: tuple[Timeline, FullBackup]) -> tuple[int, TimelineName, int]:
    timeline, backup = stored
    return backup.index, timeline.name, backup.uptime_ms or 0


def tag_of(history: HistoryId) -> str:
    """A short name that distinguishes a history from others of its cluster id."""
    return f"{zlib.crc32(f'{history.founding:x}-{history.fork:x}'.encode()):08x}"


async def read_histories(destination: Destination, without: int | None = None) -> list[History]:
    """All backups in a destination, `without` those of one id. Raises `DestinationError`."""
    all_histories: list[History] = []
    for cluster_id in await catalog.clusters(destination):
        if cluster_id == without:
            continue
        histories = group(await catalog.timelines(destination, cluster_id))
        if histories and not histories[0].predecessors:
            histories[0].predecessors = await _predecessors_of_old_format(destination, histories[0])
        all_histories += histories
    return all_histories


def group(timelines: Sequence[Timeline]) -> list[History]:
    """The histories of one cluster id, in the order of their first timelines."""
    members: dict[HistoryId | TimelineName, list[Timeline]] = {}
    for run in _runs(timelines):
        owners = (timeline.owner.history for timeline in run if timeline.owner is not None)
        key: HistoryId | TimelineName = next(owners, run[0].name)
        for timeline in run:
            key = key if timeline.owner is None else timeline.owner.history
            members.setdefault(key, []).append(timeline)
    histories = [
        History(
            own[0].cluster_id,
            key if isinstance(key, HistoryId) else None,
            own,
            sorted({predecessor for timeline in own for predecessor in timeline.predecessors}),
        )
        for key, own in members.items()
    ]
    for history in histories:
        history.shares_id = len(histories) > 1
    return histories


def _runs(timelines: Sequence[Timeline]) -> Iterator[list[Timeline]]:
    """Split where entry indexes decrease. Nothing else shows who owns an unmarked timeline."""
    run: list[Timeline] = []
    for timeline in timelines:
        if timeline.owner is None and not timeline.newest.index:
            continue  # a lone key marker, left by a failed first backup
        if run and not _continues(run[-1], timeline):
            yield run
            run = []
        run.append(timeline)
    if run:
        yield run


def _continues(before: Timeline, after: Timeline) -> bool:
    # Two members may have sent at once, each in its own timeline.
    overlap = after.name.begun_ms <= before.newest.time_ms
    return after.first_index >= (before.first_index if overlap else before.newest.index)


async def _predecessors_of_old_format(
    destination: Destination, history: History
) -> list[Predecessor]:
    """The predecessor that 0.2.0 recorded, if any.

    0.2.0 recorded only the id of the cluster that it restored.
    """
    name = cluster_folder(history.cluster_id) + PREDECESSOR
    if await destination.exists(name):
        with suppress(LostFile):
            text = (await destination.get(name)).decode("ascii", "replace").strip()
            if cluster_id := cluster_named(text):
                return [Predecessor(cluster_id, 0, Mark(0, history.begun_ms))]
    return []


def replaced_by(history: History, histories: Sequence[History]) -> list[History]:
    """The histories that this one replaced, directly or indirectly, and that had ended by then."""
    lineage = [history]
    for successor in lineage:
        lineage += [
            other
            for other in histories
            if other not in lineage
            and any(not link.was_outlived_by(other.newest) for link in successor.links_to(other))
        ]
    return lineage[1:]


def not_replaced(candidates: Sequence[History], histories: Sequence[History]) -> list[History]:
    """The candidates that no other candidate replaced."""
    replaced = [old for history in candidates for old in replaced_by(history, histories)]
    return [history for history in candidates if history not in replaced] or list(candidates)


def relatives(history: History, histories: Sequence[History]) -> list[History]:
    """The history, its forks, and all histories linked to it by restores or recoveries."""
    family = [history]
    for member in family:
        family += [
            other
            for other in histories
            if other not in family
            and (member.links_to(other) or other.links_to(member) or _are_forks(member, other))
        ]
    return family


def _are_forks(one: History, other: History) -> bool:
    if one.id is None or other.id is None or not one.id.founding:
        return False
    return (one.cluster_id, one.id.founding) == (other.cluster_id, other.id.founding)
