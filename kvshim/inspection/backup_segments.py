"""Which revisions the backups hold, from the names of full backups and indexes, and manifests.

It lists no file of changes but the newest, so a missing one shows only when it is read.
"""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from itertools import batched, pairwise, zip_longest
from typing import cast

from kvshim.backup.destination.destinations import Destination, StoredFile
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.histories import History
from kvshim.backup.layout.index_format import INDEX, IndexName
from kvshim.backup.layout.names import CHANGES, ChangesName
from kvshim.backup.layout.spans import changes_kept_from, runs_of
from kvshim.backup.restore.rebuild import FILES_AT_ONCE
from kvshim.backup.restore.restore_selection import first_manifest
from kvshim.inspection.source import Moment, Period


@dataclass(slots=True, eq=False)
class Segment:
    """A full backup, and the changes from it to the next one, or to their end."""

    history: History
    timeline: Timeline
    backup: FullBackup
    first: Moment
    last: Moment
    """Where no full backup follows, its revision is an upper bound until the changes are read."""
    last_index: int
    """The entry of `last`."""
    continues: bool = False
    """Does the next segment begin where this one ends?"""
    index: IndexName | None = None
    promised: int = 0
    """The revision of `last` when a reader last asked how far the backups reach."""


@dataclass(slots=True)
class Segments:
    """The segments of a cluster and its predecessors, by revision. They do not overlap."""

    all: list[Segment] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    """Sentences about what cannot be read."""

    def periods(self) -> tuple[Period, ...]:
        periods, first = [], None
        for segment in self.all:
            first = first or segment.first
            if not segment.continues:
                periods.append(Period(first, segment.last))
                first = None
        return tuple(periods)


async def read_segments(destination: Destination, lineage: Sequence[History]) -> Segments:
    """The segments of a history, and of those that it replaced. Raises `DestinationError`."""
    found = Segments()
    for history in sorted(lineage, key=lambda each: (each is lineage[0], each.begun_ms))[::-1]:
        own: list[Segment] = []
        for timeline in history.restorable_timelines:
            own += await _of_timeline(destination, history, timeline, found.problems)
        own = _chained(own)
        # A revision must name one state. A restore raises them, but two restores may compete.
        if own and (not found.all or own[-1].first.revision < found.all[0].first.revision):
            found.all[:0] = own
    for segment, following in pairwise(found.all):
        if segment.last.revision > following.first.revision:
            segment.last = segment.last._replace(revision=following.first.revision)
        if segment.history is not following.history:
            found.problems.append(
                f"A restore or a recovery began a new cluster, whose backups start at revision"
                f" {following.first.revision}. It may have undone changes that are listed before."
            )
    return found


async def _of_timeline(
    destination: Destination, history: History, timeline: Timeline, problems: list[str]
) -> list[Segment]:
    indexes = await _indexes(destination, timeline)
    revisions = await _revisions(destination, timeline, indexes)
    backups = [each for each in timeline.full_backups if each.index in revisions]
    problems += (
        f"The manifest of {each.name.stem} cannot be read."
        for each in timeline.full_backups
        if each.index not in revisions
    )
    kept_from = await _changes_kept_from(destination, history, timeline)
    segments = []
    for backup, following in zip_longest(backups, backups[1:]):
        first = Moment(revisions[backup.index], backup.name.time_ms)
        segment = Segment(history, timeline, backup, first, first, backup.index)
        if backup.index >= kept_from and following is not None:
            segment.last = Moment(revisions[following.index], following.name.time_ms)
            segment.last_index = following.index
            segment.index = indexes.get((backup.index, following.index))
        elif backup.index >= kept_from:
            end, time_ms = timeline.end
            # An entry raises the revision by one at most.
            segment.last = Moment(first.revision + end.index - backup.index, time_ms)
            segment.last_index = end.index
        segments.append(segment)
    return segments


def _chained(segments: list[Segment]) -> list[Segment]:
    """One series, though the timelines of a history may overlap."""
    chain: list[Segment] = []
    for segment in sorted(segments, key=lambda each: (each.backup.index, each.last_index)):
        before = chain[-1] if chain else None
        if before is not None and segment.backup.index <= before.last_index:
            if segment.last_index < before.last_index:
                continue
            if segment.backup.index < before.last_index:
                before.index = None
            before.last, before.last_index = segment.first, segment.backup.index
            before.continues = True
        chain.append(segment)
    return chain


async def _indexes(
    destination: Destination, timeline: Timeline
) -> dict[tuple[int, int], IndexName]:
    """The indexes between neighbouring full backups, by their entries."""
    pairs = {(older.index, newer.name.at) for older, newer in pairwise(timeline.full_backups)}
    files = await destination.files(timeline.folder + INDEX)
    names = filter(None, (IndexName.parse(f.name.removeprefix(timeline.folder)) for f in files))
    return {
        (name.first, name.last.index): name for name in names if (name.first, name.last) in pairs
    }


async def _revisions(
    destination: Destination, timeline: Timeline, indexes: dict[tuple[int, int], IndexName]
) -> dict[int, int]:
    """The revisions of the full backups, by entry; none where a manifest is damaged."""
    revisions = {name.first: name.first_revision for name in indexes.values()}
    revisions |= {name.last.index: name.last_revision for name in indexes.values()}
    unknown = [each for each in timeline.full_backups if each.index not in revisions]
    for some in batched(unknown, FILES_AT_ONCE, strict=False):
        reads = (first_manifest(destination, [(timeline, backup)]) for backup in some)
        for _, backup, manifest in filter(None, await asyncio.gather(*reads)):
            revisions[backup.index] = manifest.revision
    return revisions


async def _changes_kept_from(destination: Destination, history: History, timeline: Timeline) -> int:
    """The entry up to which retention has deleted the changes. 0.2.0 left no marker of that."""
    if all(each.uptime_ms is not None for each in timeline.full_backups):
        return history.pruned_index
    pages = cast(AsyncGenerator[list[StoredFile]], destination.pages(timeline.folder + CHANGES))
    async with aclosing(pages):
        oldest: list[StoredFile] = await anext(pages, [])
    names = (ChangesName.parse(file.name.removeprefix(timeline.folder)) for file in oldest)
    return changes_kept_from(timeline, runs_of(filter(None, names)), history.pruned_index)
