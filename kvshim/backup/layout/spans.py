"""The periods that a timeline can restore, derived from its file names.

`kvshim backup list` and `kvshim restore` both use this, so `list` shows exactly what `restore`
accepts.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from kvshim.backup.destination.destinations import Destination
from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout.catalog import Timeline
from kvshim.backup.layout.names import CHANGES, TIME_PATTERN, ChangesName, time_ms

PRECISION_MS: Final = 1000
"""Moments are recorded once a second."""

_CHANGES: Final = re.compile(
    rf"([0-9]{{20}})-([0-9]{{20}})-[0-9]+-[0-9a-f]{{8}}-({TIME_PATTERN})\.zst(?:\.age)?"
)


@dataclass(frozen=True, slots=True, order=True)
class Span:
    """A period for point-in-time restore. A lone full backup is a period of zero length."""

    from_ms: int
    to_ms: int

    def holds(self, time_ms: int) -> bool:
        return self.from_ms <= time_ms < self.to_ms + PRECISION_MS


@dataclass(slots=True)
class Run:
    """Files that hold the entries from `first` to `last` without a gap."""

    first: int
    last: int
    time_ms: int
    first_file_last: int
    size: int = 0
    """In a folder, an estimate."""


def runs_of(changes: Iterable[ChangesName]) -> list[Run]:
    """Merge sorted names into runs."""
    runs: list[Run] = []
    for file in changes:
        if not runs or file.first > runs[-1].last + 1:
            runs.append(Run(file.first, file.last.index, file.time_ms, file.last.index))
        runs[-1].last = max(runs[-1].last, file.last.index)
        runs[-1].time_ms = max(runs[-1].time_ms, file.time_ms)
    return runs


async def read_runs(destination: Destination, timeline: Timeline) -> list[Run]:
    """`runs_of` all changes of a timeline, without keeping their names or parsing their times."""
    folder = timeline.folder + CHANGES
    runs: list[Run] = []
    times: list[str] = []
    run, start, match = Run(0, -2, 0, 0), len(folder), _CHANGES.fullmatch
    pages = (
        destination.estimated_pages(folder)
        if isinstance(destination, Folder)
        else destination.pages(folder)
    )
    async for page in pages:
        for name, size in page:  # 150,000 times for a week: `max` would take a third of the time
            if not size or (parsed := match(name, start)) is None:
                continue
            first, last, time = parsed.groups()
            if int(first) > run.last + 1:
                runs.append(run := Run(int(first), int(last), 0, int(last)))
                times.append(time)
            if (index := int(last)) > run.last:
                run.last = index
            if time > times[-1]:  # noqa: PLR1730
                times[-1] = time
            run.size += size
    for run, time in zip(runs, times, strict=True):
        try:
            run.time_ms = time_ms(time)
        except ValueError:
            run.time_ms = 0
    return runs


def spans_of(timeline: Timeline, runs: Sequence[Run]) -> list[Span]:
    """The periods that the full backups and `runs` can restore, sorted and disjoint."""
    spans = []
    for backup in timeline.full_backups:
        begin_ms = end_ms = backup.name.time_ms
        index = backup.index
        if (run := _run_after(runs, index)) is not None:
            index, end_ms = run.last, max(end_ms, run.time_ms)
        if timeline.idle is not None and timeline.idle.index == index:
            end_ms = max(end_ms, timeline.idle.time_ms)
        spans.append(Span(begin_ms, end_ms))
    spans = list(_joined(spans))
    for gap in timeline.gaps:
        spans = [part for span in spans for part in _without(span, gap.from_ms, gap.to_ms)]
    points = (Span(backup.name.time_ms, backup.name.time_ms) for backup in timeline.full_backups)
    return list(_joined([*spans, *points]))


def changes_kept_from(timeline: Timeline, runs: Sequence[Run], pruned_index: int) -> int:
    """The first entry from which the timeline should have all changes.

    Retention has removed those up to `pruned_index`. 0.2.0 left no such marker, but removed every
    file that ends before one of its full backups.
    """
    for before, backup in pairwise(timeline.full_backups):
        is_of_old_format = before.uptime_ms is None
        has_earlier_file = bool(runs) and runs[0].first_file_last <= backup.index
        if is_of_old_format and not has_earlier_file:
            pruned_index = max(pruned_index, backup.index)
    return pruned_index


def lost_entries(timeline: Timeline, runs: Sequence[Run], pruned_index: int) -> list[range]:
    """The entries whose files are missing."""
    kept_from = changes_kept_from(timeline, runs, pruned_index)
    backups = [backup for backup in timeline.full_backups if backup.index >= kept_from]
    if not backups:
        return []
    index, holes = backups[0].index, []
    for run in runs:
        holes.append(range(index + 1, run.first))
        index = max(index, run.last)
    # The changes up to a verified backup, or up to an idle marker, must have existed.
    were_sent = [backup.index for backup in backups if backup.verified]
    if timeline.idle is not None:
        were_sent.append(timeline.idle.index)
    holes.append(range(index + 1, max(were_sent, default=0) + 1))
    return [hole for hole in holes if hole]


def _run_after(runs: Sequence[Run], index: int) -> Run | None:
    """The run that continues from an entry.

    A run that ends with the entry counts too: it may have been the last one for some time.
    """
    return next((run for run in runs if run.first - 1 <= index <= run.last), None)


def _joined(spans: Iterable[Span]) -> Iterator[Span]:
    last: Span | None = None
    for span in sorted(spans):
        if last is not None and span.from_ms <= last.to_ms + PRECISION_MS:
            last = Span(last.from_ms, max(last.to_ms, span.to_ms))
            continue
        if last is not None:
            yield last
        last = span
    if last is not None:
        yield last


def _without(span: Span, from_ms: int, to_ms: int) -> Iterator[Span]:
    if span.from_ms <= from_ms:
        yield Span(span.from_ms, min(span.to_ms, from_ms))
    if span.to_ms >= to_ms:
        yield Span(max(span.from_ms, to_ms), span.to_ms)
