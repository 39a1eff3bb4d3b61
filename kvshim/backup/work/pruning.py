"""Deletes expired backups, or a whole history. Never runs in the serving process.

Each step may be interrupted: what remains is either complete or ignored, and is deleted next time.
"""

import math
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Annotated, Final

from kvshim.backup.destination.destinations import DeleteRefused, Destination, DestinationError
from kvshim.backup.layout import catalog
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.histories import History
from kvshim.backup.layout.index_format import INDEX, IndexName
from kvshim.backup.layout.markers import (
    ABOUT,
    IDLE,
    Dismissal,
    Gap,
    Mark,
    Predecessor,
    TimelineOwner,
)
from kvshim.backup.layout.names import (
    CHANGES,
    KEYS,
    MANIFEST,
    PREDECESSOR,
    PRUNED,
    VERIFIED,
    ChangesName,
    cluster_folder,
)
from kvshim.backup.work.retention import Deletable
from kvshim.base.json_values import Key

REFUSALS_MAX: Final = 4

_LAST_TRY: Final = "last-try"
"""A file in the cluster's folder with which 0.2.0 tested the destination."""


@dataclass(frozen=True, slots=True)
class Pruned:
    """What was deleted, or would be."""

    full_backups: Annotated[int, Key("copies")] = 0
    changes: int = 0
    size: int = 0

    def __add__(self, other: Pruned) -> Pruned:
        return Pruned(
            self.full_backups + other.full_backups,
            self.changes + other.changes,
            self.size + other.size,
        )


class Pruner:
    """Deletes files, or in a dry run only counts them. Methods raise `DestinationError`."""

    def __init__(self, destination: Destination, *, dry_run: bool = False) -> None:
        self._destination = destination
        self._dry_run = dry_run
        self._refusals: list[DeleteRefused] = []
        self.done = Pruned()

    async def expire(self, expiry: Deletable) -> None:
        """Delete what has expired."""
        base = expiry.base.backup
        marker = expiry.base.timeline.folder + base.name.stem + PRUNED
        marked = self._dry_run or PRUNED in base.suffixes
        if not marked:
            with suppress(DestinationError):  # if the destination is full, retry later
                await self._destination.put(marker, b"")
                marked = True
        for timeline, backup in expiry.full_backups:
            with self._tolerating_refusal():
                await self._delete_backup(timeline, backup)
        for timeline in expiry.timelines:
            await self._delete_changes(timeline, base.index)
            gaps = [gap for gap in timeline.gaps if gap.index < base.index]
            await self._delete([timeline.folder + gap.file for gap in gaps])
        if not marked:
            await self._destination.put(marker, b"")
        for timeline in expiry.timelines:  # last, so that a failure here keeps nothing else
            last = math.inf if timeline in expiry.emptied else base.index
            with self._tolerating_refusal():
                await self._delete_indexes(timeline, last)
        self._raise_refusal()
        for timeline in expiry.emptied:
            await self._delete_markers(timeline)

    async def thin_idle_markers(self, history: History) -> None:
        """Delete the markers of an idle cluster that a newer one supersedes."""
        for timeline in history.timelines:
            if timeline.idle is not None:
                newest = timeline.idle.idle_file.removeprefix(IDLE)
                await self._delete_matching(timeline, IDLE, Mark.parse, after=newest)

    async def remove(self, history: History) -> None:
        """Delete a history, the oldest backups first."""
        for timeline in history.timelines:
            for backup in (*timeline.unfinished, *timeline.full_backups):
                await self._delete_backup(timeline, backup)
            await self._delete_changes(timeline, timeline.newest.index)
            self._raise_refusal()
            await self._delete_indexes(timeline)
            await self._delete_markers(timeline)
        if not await catalog.timeline_names(self._destination, history.cluster_id):
            folder = cluster_folder(history.cluster_id)
            await self._delete([folder + PREDECESSOR, folder + _LAST_TRY])

    @contextmanager
    def _tolerating_refusal(self) -> Iterator[None]:
        """Skip a few protected files, but give up early if many are protected."""
        try:
            yield
        except DeleteRefused as error:
            self._refusals.append(error)
            if len(self._refusals) >= REFUSALS_MAX:
                raise

    def _raise_refusal(self) -> None:
        if self._refusals:
            raise self._refusals[0]

    async def _delete_backup(self, timeline: Timeline, backup: FullBackup) -> None:
        """Delete in the reverse order of writing, so that the backup never looks damaged."""
        stem, left = timeline.folder + backup.name.stem, set(backup.suffixes)
        for step in ({VERIFIED, PRUNED}, {MANIFEST}, set(left)):
            await self._delete(stem + suffix for suffix in sorted(left & step))
            left -= step
        self.done += Pruned(full_backups=int(backup.is_complete), size=backup.size)

    async def _delete_changes(self, timeline: Timeline, index: int) -> None:
        """Delete the files that hold no entry after `index`."""
        async for page in self._destination.pages(
            timeline.folder + CHANGES, "", f"{index + 1:020}"
        ):
            expired = [
                file
                for file in page
                if (name := ChangesName.parse(file.name.removeprefix(timeline.folder)))
                and name.last.index <= index
            ]
            with self._tolerating_refusal():
                await self._delete([file.name for file in expired])
            self.done += Pruned(changes=len(expired), size=sum(file.size for file in expired))

    async def _delete_indexes(self, timeline: Timeline, index: float = math.inf) -> None:
        """Delete the indexes that hold no entry after `index`."""
        async for page in self._destination.pages(timeline.folder + INDEX):
            expired = [
                file
                for file in page
                if (name := IndexName.parse(file.name.removeprefix(timeline.folder)))
                and name.last.index <= index
            ]
            await self._delete([file.name for file in expired])
            self.done += Pruned(size=sum(file.size for file in expired))

    async def _delete_markers(self, timeline: Timeline) -> None:
        """Delete the owner's marker last: without it, retention would skip the rest."""
        await self._delete_matching(timeline, IDLE, Mark.parse)
        if timeline.key:
            await self._delete([timeline.folder + KEYS + timeline.key])
        for parse in (Dismissal.parse, Gap.parse, Predecessor.parse, TimelineOwner.parse):
            await self._delete_matching(timeline, ABOUT, parse)

    async def _delete_matching(
        self, timeline: Timeline, folder: str, parse: Callable[[str], object], after: str = ""
    ) -> None:
        async for page in self._destination.pages(timeline.folder + folder, after):
            names = (file.name for file in page)
            await self._delete(name for name in names if parse(name.removeprefix(timeline.folder)))

    async def _delete(self, names: Iterable[str]) -> None:
        if not self._dry_run and (some := list(names)):
            await self._destination.delete(some)
