"""Decides which backups of a history have expired. Pure. docs/design/backups.md has the reasons.

Ages are in the cluster's running time, never wall-clock time.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.histories import History

DAY_MS: Final = 24 * 3600 * 1000
UNFINISHED_MS: Final = DAY_MS
"""An incomplete upload is considered abandoned only after this long."""


@dataclass(frozen=True, slots=True)
class Retention:
    """Retention periods for point-in-time restore, and for daily full backups."""

    moments_ms: int = 7 * DAY_MS
    daily_ms: int = 31 * DAY_MS


@dataclass(frozen=True, slots=True)
class AgedBackup:
    """A complete full backup that is at least `age_ms` old."""

    timeline: Timeline
    backup: FullBackup
    age_ms: int


@dataclass(frozen=True, slots=True)
class Deletable:
    """What may be deleted."""

    base: AgedBackup
    """The full backup that point-in-time restores start from. Earlier changes have expired."""
    full_backups: Sequence[tuple[Timeline, FullBackup]]
    """Expired full backups, and the remains of abandoned uploads."""
    timelines: Sequence[Timeline]
    """Timelines whose changes up to the base may be deleted."""
    emptied: Sequence[Timeline]
    """The timelines among them that become empty."""


def expiry(history: History, uptime_ms: int, keep: Retention) -> Deletable | None:
    """What has expired at the running time `uptime_ms`; None if nothing has."""
    aged = _aged(history, uptime_ms)
    base = _newest_verified(aged, keep.moments_ms)
    if base is None:
        return None
    settled = _newest_verified(aged, max(keep.moments_ms, UNFINISHED_MS))
    abandoned_index = 0 if settled is None else settled.backup.index
    timelines = [
        timeline for timeline in history.timelines if _may_prune(timeline, abandoned_index)
    ]
    backups = [*_expired(aged[: aged.index(base)], keep), *_abandoned(timelines, abandoned_index)]
    return Deletable(base, backups, timelines, emptied=list(_emptied(timelines, backups, base)))


def _may_prune(timeline: Timeline, abandoned_index: int) -> bool:
    """Is the timeline known to be of this history, and its first upload no longer in progress?"""
    may_be_beginning = not timeline.full_backups and timeline.first_index >= abandoned_index
    return timeline.owner is not None and not may_be_beginning


def _expired(older: Sequence[AgedBackup], keep: Retention) -> Iterator[tuple[Timeline, FullBackup]]:
    """Those of the full backups before the base that nothing keeps."""
    daily = list(_daily([old for old in older if old.age_ms < keep.daily_ms]))
    for old in older:
        may_be_foreign = old.timeline.owner is None
        is_kept = old in daily or bool(old.backup.pins) or may_be_foreign
        if not is_kept:
            yield old.timeline, old.backup


def _abandoned(timelines: Sequence[Timeline], index: int) -> Iterator[tuple[Timeline, FullBackup]]:
    """The unfinished full backups before an entry, except pinned ones."""
    for timeline in timelines:
        for backup in timeline.unfinished:
            if backup.index < index and not backup.pins:
                yield timeline, backup


def _emptied(
    timelines: Sequence[Timeline], deleted: Sequence[tuple[Timeline, FullBackup]], base: AgedBackup
) -> Iterator[Timeline]:
    """The timelines that end before the base, and lose all their full backups."""
    gone = {(timeline.name, backup.name) for timeline, backup in deleted}
    for timeline in timelines:
        ends_before_base = (timeline.newest.index, timeline.name) < (
            base.backup.index,
            base.timeline.name,
        )
        loses_all = all(
            (timeline.name, backup.name) in gone for backup in timeline.all_full_backups
        )
        if ends_before_base and loses_all:
            yield timeline


def newest_uptime(history: History) -> int:
    """The highest running time stamped on any full backup."""
    backups = (backup for timeline in history.timelines for backup in timeline.all_full_backups)
    return max((stamp for backup in backups for stamp in backup.stamps_ms), default=0)


def _aged(history: History, uptime_ms: int) -> list[AgedBackup]:
    """The full backups sorted by entry, with ages that never increase.

    A backup without a stamp gets the age of the next one.
    """
    backups = history.full_backups
    stamps: list[int] = []
    following = uptime_ms
    for _, backup in reversed(backups):
        following = following if backup.uptime_ms is None else backup.uptime_ms
        stamps.append(following)
    aged, made_ms = [], 0
    for (timeline, backup), stamp in zip(backups, reversed(stamps), strict=True):
        made_ms = max(made_ms, stamp)
        aged.append(AgedBackup(timeline, backup, uptime_ms - made_ms))
    return aged


def _newest_verified(aged: Sequence[AgedBackup], age_ms: int) -> AgedBackup | None:
    """The newest verified backup that is at least this old.

    Skips timelines without an owner marker: they may belong to another history.
    """
    for candidate in reversed(aged):
        if (
            candidate.backup.verified
            and candidate.age_ms >= age_ms
            and candidate.timeline.owner is not None
        ):
            return candidate
    return None


def _daily(aged: Sequence[AgedBackup]) -> Iterator[AgedBackup]:
    """The first full backup of each day, a verified one if possible.

    A day ends when the date changes, or after 24 hours of running if the date does not.
    """
    days: list[list[AgedBackup]] = []
    for candidate in aged:
        if not days or not _is_same_day(days[-1][0], candidate):
            days.append([])
        days[-1].append(candidate)
    for day in days:
        yield next((candidate for candidate in day if candidate.backup.verified), day[0])


def _is_same_day(first: AgedBackup, later: AgedBackup) -> bool:
    return _date(first) == _date(later) and first.age_ms - later.age_ms < DAY_MS


def _date(aged: AgedBackup) -> int:
    return aged.backup.name.time_ms // DAY_MS
