"""The contents of a backup destination, derived from its file names.

A week has 150,000 files of changes, so a `Timeline` holds only a window of them: the newest ones,
or the range that `with_changes` was asked for.
"""

from collections.abc import AsyncGenerator, Iterable, Iterator
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple, cast

from kvshim.backup.destination.destinations import Destination, StoredFile
from kvshim.backup.layout.encryption import Cipher, Keyring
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
    ENCRYPTED,
    FULL_BACKUPS,
    KEYS,
    MANIFEST,
    PIN,
    UPTIME,
    VERIFIED,
    ChangesName,
    EntryName,
    FullBackupName,
    TimelineName,
    cluster_folder,
    cluster_named,
)
from kvshim.backup.layout.times import latest_time

FILE_ENTRIES_MAX: Final = 2_000
"""The most entries in a file of changes, which bounds how far a listing must look back."""


@dataclass(frozen=True, slots=True, order=True)
class FullBackup:
    """A full backup."""

    name: FullBackupName
    suffixes: tuple[str, ...] = ()
    """The suffixes of its files."""
    size: int = 0

    @property
    def index(self) -> int:
        """The last log entry that it contains."""
        return self.name.at.index

    @property
    def is_complete(self) -> bool:
        """True if both its database and its manifest exist."""
        return MANIFEST in self.suffixes and any(
            suffix.startswith(".db") for suffix in self.suffixes
        )

    @property
    def was_complete(self) -> bool:
        """True if it has a file that is written after the database and deleted before it."""
        return bool(self.pins or {MANIFEST, VERIFIED} & set(self.suffixes))

    @property
    def encrypted(self) -> bool:
        return f".db.zst{ENCRYPTED}" in self.suffixes

    @property
    def verified(self) -> bool:
        return VERIFIED in self.suffixes

    @property
    def pins(self) -> list[str]:
        return self._values(PIN)

    @property
    def uptime_ms(self) -> int | None:
        """The cluster's running time when it was taken; None if 0.2.0 took it."""
        return min(self.stamps_ms, default=None)

    @property
    def stamps_ms(self) -> list[int]:
        """The running times when it was taken, and when the changes after it were read back."""
        return [int(value) for value in self._values(UPTIME)]

    def _values(self, prefix: str) -> list[str]:
        return [
            suffix.removeprefix(prefix) for suffix in self.suffixes if suffix.startswith(prefix)
        ]


class TimelineEnd(NamedTuple):
    """The last entry that can be restored, and the latest time at which it was still the last."""

    entry: EntryName
    time_ms: int


@dataclass(slots=True)
class Timeline:
    """A full backup, and the changes and full backups that follow it, under one key."""

    cluster_id: int
    name: TimelineName
    full_backups: list[FullBackup] = field(default_factory=list)
    """Sorted by entry."""
    unfinished: list[FullBackup] = field(default_factory=list)
    """Full backups that lack a file: the upload is in progress or was abandoned, or it was lost."""
    changes: list[ChangesName] = field(default_factory=list)
    """The window, sorted by first entry."""
    key: str = ""
    """The name of the key that encrypts the whole timeline; empty without encryption."""
    owner: TimelineOwner | None = None
    """None in a timeline of 0.2.0."""
    predecessors: list[Predecessor] = field(default_factory=list)
    gaps: list[Gap] = field(default_factory=list)
    dismissals: list[Dismissal] = field(default_factory=list)
    idle: Mark | None = None
    """The newest marker of an idle cluster."""
    end: TimelineEnd = field(default_factory=lambda: TimelineEnd(EntryName(0, 0), 0))
    newest: Mark = field(default_factory=lambda: Mark(0, 0))
    """The latest recorded activity, even if it cannot be restored."""

    @property
    def folder(self) -> str:
        """The folder of the timeline in the destination."""
        return f"{cluster_folder(self.cluster_id)}{self.name}/"

    @property
    def all_full_backups(self) -> list[FullBackup]:
        """The complete full backups, and then the unfinished ones."""
        return [*self.full_backups, *self.unfinished]

    @property
    def begins_ms(self) -> int:
        """The earliest point in time that can be restored."""
        return self.full_backups[0].name.time_ms if self.full_backups else self.name.begun_ms

    @property
    def restore_point_ms(self) -> int:
        """The time to report for `end`, whose own is the highest that any member's clock gave.

        Needs a full backup, and the window that `timeline` lists.
        """
        times_ms = [file.time_ms for file in self.since(self.full_backups[-1].index)[-1:]]
        if times_ms and self.idle is not None and self.idle.index == self.end.entry.index:
            times_ms.append(max(times_ms[0], self.idle.time_ms))
        return latest_time([self.end.time_ms, *times_ms])

    @property
    def first_index(self) -> int:
        """The entry at which the timeline began, or else its oldest known entry."""
        if self.owner is not None:
            return self.owner.first_index
        known = [backup.index for backup in self.all_full_backups]
        return min([*known, *(file.first - 1 for file in self.changes[:1])], default=0)

    def cipher(self, keys: Keyring) -> Cipher | None:
        """The cipher that decrypts it; None if it is not encrypted. Raises `KeyFileError`."""
        if not any(backup.encrypted for backup in self.full_backups):
            return None
        return keys.named(self.key, self.cluster_id)

    def full_backup_before(self, index: int) -> FullBackup | None:
        """The newest full backup that contains no entry after `index`."""
        return next(
            (backup for backup in reversed(self.full_backups) if backup.index <= index), None
        )

    def since(self, index: int, last: int | None = None) -> list[ChangesName]:
        """Files that continue from entry `index` without a gap, up to `last` if they reach it."""
        chain: list[ChangesName] = []
        for changes in self.changes:
            if last is not None and index >= last:
                break
            if changes.last.index <= index:
                continue  # a duplicate, or older
            if changes.first > index + 1:
                break
            chain.append(changes)
            index = changes.last.index
        return chain

    def leads(self, index: int, last: int) -> bool:
        """Does the window hold all changes from entry `index` to entry `last`?"""
        chain = self.since(index, last)
        return index >= last or (bool(chain) and chain[-1].last.index >= last)


async def clusters(destination: Destination) -> list[int]:
    """Ids of the clusters that have backups in the destination."""
    ids = (cluster_named(folder.rstrip("/")) for folder in await destination.folders())
    return [cluster_id for cluster_id in ids if cluster_id is not None]


async def timeline_names(destination: Destination, cluster_id: int) -> list[TimelineName]:
    """Names of a cluster's timelines, the oldest first."""
    folders = await destination.folders(cluster_folder(cluster_id))
    names = (TimelineName.parse(folder.rstrip("/")) for folder in folders)
    return sorted(name for name in names if name is not None)


async def timelines(destination: Destination, cluster_id: int) -> list[Timeline]:
    """All timelines of a cluster, the oldest first."""
    names = await timeline_names(destination, cluster_id)
    return [await timeline(destination, cluster_id, name) for name in names]


async def timeline(destination: Destination, cluster_id: int, name: TimelineName) -> Timeline:
    """Read one timeline, with the changes since its newest full backup."""
    listed = await with_full_backups(destination, Timeline(cluster_id, name))
    for file in await destination.files(listed.folder + KEYS):
        listed.key = file.name.rpartition("/")[2]
    for about in _names(listed, await destination.files(listed.folder + ABOUT)):
        listed.owner = listed.owner or TimelineOwner.parse(about)
        if (predecessor := Predecessor.parse(about)) is not None:
            listed.predecessors.append(predecessor)
        if (gap := Gap.parse(about)) is not None:
            listed.gaps.append(gap)
        if (dismissal := Dismissal.parse(about)) is not None:
            listed.dismissals.append(dismissal)
    # List markers before changes: one uploaded in between would make the changes look incomplete.
    listed.idle = await _newest_idle(destination, listed)
    listed = await with_changes(
        destination, listed, listed.full_backups[-1].index if listed.full_backups else 0
    )
    listed.end, listed.newest = TimelineEnd(*_end(listed)), _newest(listed)
    return listed


async def with_full_backups(destination: Destination, timeline: Timeline) -> Timeline:
    """The timeline with a fresh listing of its full backups."""
    backups = list(_full_backups(timeline, await destination.files(timeline.folder + FULL_BACKUPS)))
    complete = [backup for backup in backups if backup.is_complete]
    return replace(
        timeline,
        full_backups=complete,
        unfinished=[backup for backup in backups if not backup.is_complete],
    )


async def with_changes(
    destination: Destination, timeline: Timeline, index: int, last: int | None = None
) -> Timeline:
    """The timeline with the changes from entry `index` to the one after `last`, or to its end."""
    until = "" if last is None else f"{last + 2:020}"
    changes = await _changes(destination, timeline, max(0, index - FILE_ENTRIES_MAX), index, until)
    has_next_entry = bool(changes) and changes[0].first <= index + 1
    if index > FILE_ENTRIES_MAX and not has_next_entry:  # 0.2.0 wrote longer files
        changes = await _changes(destination, timeline, 0, index, until)
    return replace(timeline, changes=changes)


async def _changes(
    destination: Destination, timeline: Timeline, first: int, index: int, until: str
) -> list[ChangesName]:
    """The files that start at or after entry `first`, and contain `index` or later entries.

    An empty file, which a power cut of the destination may leave, counts as missing.
    """
    # A name begins with its first and its last entry, each of 20 digits. Parsing all is slow.
    start, least = len(timeline.folder) + len(CHANGES) + 21, f"{index:020}"
    names: list[ChangesName] = []
    async for page in destination.pages(timeline.folder + CHANGES, f"{first:020}", until):
        wanted = (file for file in page if file.size and file.name[start : start + 20] >= least)
        names += filter(None, map(ChangesName.parse, _names(timeline, wanted)))
    return sorted(names)


async def _newest_idle(destination: Destination, timeline: Timeline) -> Mark | None:
    pages = cast(AsyncGenerator[list[StoredFile]], destination.pages(timeline.folder + IDLE))
    async with aclosing(pages):
        async for page in pages:
            if mark := next(filter(None, map(Mark.parse, _names(timeline, page))), None):
                return mark
    return None


def _end(timeline: Timeline) -> tuple[EntryName, int]:
    if not timeline.full_backups:
        return EntryName(0, 0), timeline.name.begun_ms
    newest = timeline.full_backups[-1].name
    at = newest.at
    time_ms = max([newest.time_ms, *(file.time_ms for file in timeline.changes if file.last == at)])
    for changes in timeline.since(at.index):
        at, time_ms = changes.last, max(time_ms, changes.time_ms)
    if timeline.idle is not None and timeline.idle.index == at.index:
        time_ms = max(time_ms, timeline.idle.time_ms)
    return at, time_ms


def _newest(timeline: Timeline) -> Mark:
    marks = [Mark(timeline.first_index, timeline.name.begun_ms)]
    if timeline.idle is not None:
        marks.append(timeline.idle)
    backups = (backup for backup in timeline.all_full_backups if backup.was_complete)
    marks += (Mark(backup.index, backup.name.time_ms) for backup in backups)
    return max([*marks, *(Mark(file.last.index, file.time_ms) for file in timeline.changes)])


def _names(timeline: Timeline, files: Iterable[StoredFile]) -> Iterator[str]:
    length = len(timeline.folder)
    return (file.name[length:] for file in files)


def _full_backups(timeline: Timeline, files: list[StoredFile]) -> Iterator[FullBackup]:
    suffixes: dict[FullBackupName, list[str]] = {}
    sizes: dict[FullBackupName, int] = {}
    for file, file_name in zip(files, _names(timeline, files), strict=True):
        parsed = FullBackupName.parse(file_name)
        if parsed is not None:
            name, suffix = parsed
            suffixes.setdefault(name, []).append(suffix)
            sizes[name] = sizes.get(name, 0) + file.size
    for name in sorted(suffixes, key=lambda backup: (backup.at.index, backup.time_ms)):
        yield FullBackup(name, tuple(suffixes[name]), sizes[name])
