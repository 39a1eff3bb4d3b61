"""What can be restored of one cluster, in the form of `kvshim backup list -o json`."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from kvshim.backup.destination.destinations import Destination, DestinationError
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.histories import History
from kvshim.backup.layout.manifest import manifest_of
from kvshim.backup.layout.missing_files import missing_files, with_current_full_backups
from kvshim.backup.layout.spans import Span, read_runs, spans_of
from kvshim.backup.layout.times import format_start, format_time

_MANIFESTS_AT_ONCE: Final = 16


@dataclass(frozen=True, slots=True)
class ListedBackup:
    time: str
    revision: int | None
    """None if the manifest is damaged."""
    verified: bool
    pins: Sequence[str]


@dataclass(frozen=True, slots=True)
class ListedPeriod:
    """Every second from `start` to `end` can be restored."""

    start: str
    end: str
    encrypted: bool
    key: str
    full_backups: Sequence[ListedBackup]


@dataclass(frozen=True, slots=True)
class ListedCluster:
    cluster: str
    size_bytes: int
    periods: Sequence[ListedPeriod]
    missing: Sequence[str]


async def read_overview(destination: Destination, history: History) -> ListedCluster:
    runs = {timeline.name: await read_runs(destination, timeline) for timeline in history.timelines}
    history = await with_current_full_backups(destination, history)
    limit = asyncio.Semaphore(_MANIFESTS_AT_ONCE)

    async def full_backup(timeline: Timeline, stored: FullBackup) -> ListedBackup:
        async with limit:
            try:
                revision = (await manifest_of(destination, timeline, stored)).revision
            except DestinationError:
                revision = None
        return ListedBackup(
            format_start(stored.name.time_ms), revision, stored.verified, stored.pins
        )

    periods = []
    for timeline in history.restorable_timelines:
        backups = await asyncio.gather(
            *(full_backup(timeline, stored) for stored in timeline.full_backups)
        )
        for span in spans_of(timeline, runs[timeline.name]):
            inside = [
                backup
                for stored, backup in zip(timeline.full_backups, backups, strict=True)
                if span.from_ms <= stored.name.time_ms <= span.to_ms
            ]
            periods.append(_period(timeline, span, inside))
    size = sum(run.size for of_timeline in runs.values() for run in of_timeline)
    size += sum(stored.size for _, stored in history.full_backups)
    return ListedCluster(history.label, size, periods, missing_files(history, runs))


def _period(timeline: Timeline, span: Span, backups: Sequence[ListedBackup]) -> ListedPeriod:
    start = format_start(span.from_ms)
    end = max(start, format_time(span.to_ms))
    return ListedPeriod(
        start=start,
        end=end,
        encrypted=timeline.full_backups[-1].encrypted,
        key=timeline.key,
        full_backups=backups,
    )
