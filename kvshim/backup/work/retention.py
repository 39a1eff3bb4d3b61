"""Decides which backups of a history have expired. Pure. docs/adr/0031 has the reasons.

Ages are in the cluster's running time, never wall-clock time.
"""

from __future__ import annotations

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
    older = aged[: aged.index(base)]
    daily = list(_daily([each for each in older if each.age_ms < keep.daily_ms]))
    expired = [each for each in older if each not in daily and not each.backup.pins]
    backups = [(each.timeline, each.backup) for each in expired if each.timeline.owner is not None]

    settled = _newest_verified(aged, max(keep.moments_ms, UNFINISHED_MS))
    abandoned_index = 0 if settled is None else settled.backup.index
    timelines = [
        each
        for each in history.timelines
        if each.owner is not None and (each.full_backups or each.first_index < abandoned_index)
    ]
    for timeline in timelines:
        abandoned = (backup for backup in timeline.unfinished if backup.index < abandoned_index)
        backups += ((timeline, backup) for backup in abandoned if not backup.pins)
    gone = {(timeline.name, backup.name) for timeline, backup in backups}
    emptied = [
        each
        for each in timelines
        if (each.newest.index, each.name) < (base.backup.index, base.timeline.name)
        and all(
            (each.name, backup.name) in gone for backup in (*each.full_backups, *each.unfinished)
        )
    ]
    return Deletable(base, backups, timelines, emptied)


def newest_uptime(history: History) -> int:
    """The highest running time stamped on any full backup."""
    backups = (
        backup for each in history.timelines for backup in (*each.full_backups, *each.unfinished)
    )
    return max((backup.uptime_ms or 0 for backup in backups), default=0)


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
    """Skips timelines without an owner marker: they may belong to another history."""
    for each in reversed(aged):
        if each.backup.verified and each.age_ms >= age_ms and each.timeline.owner is not None:
            return each
    return None


def _daily(aged: Sequence[AgedBackup]) -> Iterator[AgedBackup]:
    """The first full backup of each day, a verified one if possible.

    A day ends when the date changes, or after 24 hours of running if the date does not.
    """
    days: list[list[AgedBackup]] = []
    for each in aged:
        first = days[-1][0] if days else None
        if first is None or _date(first) != _date(each) or first.age_ms - each.age_ms >= DAY_MS:
            days.append([])
        days[-1].append(each)
    for day in days:
        yield next((each for each in day if each.backup.verified), day[0])


def _date(aged: AgedBackup) -> int:
    return aged.backup.name.time_ms // DAY_MS
