"""Generates a synthetic backup history for a real node.

The node's log is advanced to a high index, and the node takes one real backup. The earlier files
are written directly. Their names and manifests are real, but their databases and changes are empty,
except for those that a restore reads while planning.
"""

from collections.abc import Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from kvshim.backup.layout.changes import TimeMark, encode_changes
from kvshim.backup.layout.markers import TimelineOwner
from kvshim.backup.layout.names import (
    MANIFEST,
    UPTIME,
    VERIFIED,
    ChangesName,
    EntryName,
    FullBackupName,
    TimelineName,
)
from kvshim.base.version import AUTOMATIC_VERSION
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
from raft.interface import Entry, Index, Term
from raft.storage.log_reader import LogPart
from raft.storage.log_storage import LogStorage

HOUR_MS = 3_600_000
FILE_MS = 4_000
FILE_ENTRIES = 40
"""Ten writes a second."""

HOUR_FILES = HOUR_MS // FILE_MS
HOUR_ENTRIES = HOUR_FILES * FILE_ENTRIES
YEAR_HOURS = 365 * 24
RESTORED_HOURS = 2
"""A restore can be planned for this many hours before the real backup."""

Files = Iterator[tuple[str, bytes]]


@dataclass(frozen=True, slots=True)
class Age:
    """A history with `hours` of changes, preceded by `days` of daily full backups."""

    hours: int
    days: int = 0
    timeline_hours: int = YEAR_HOURS


def skip_a_year_of_entries(data_dir: Path) -> None:
    """Advance a stopped node's log and store to a much higher index."""
    index = Index(YEAR_HOURS * HOUR_ENTRIES)
    with closing(LogStorage.open(data_dir / "raft.db")) as log:
        cluster_id, member_id, generation = log.cluster_id, log.member_id, log.generation
        term = log.last_term
        log.forget_bootstrap()
        log.bootstrap(cluster_id, member_id, compacted_index=index, compacted_term=term, term=term)
        log.set_generation(generation)
    (path,) = data_dir.glob("kv-*.db")
    with closing(Store(Backend.open(path))) as store, store.write() as batch:
        batch.set_applied(index, term)


class Past:
    """The history before `real`, which maps names to the files of a one-backup timeline."""

    def __init__(self, real: Mapping[str, bytes], age: Age) -> None:
        self._age = age
        self._cluster = next(name for name in real if name.endswith(MANIFEST)).partition("/")[0]
        self._real = {name.split("/", 2)[2]: data for name, data in real.items() if "Z/" in name}
        (self._owner,) = filter(None, map(TimelineOwner.parse, self._real))
        (self._newest,) = {found[0] for found in map(FullBackupName.parse, self._real) if found}
        self._oldest_hour = age.hours + 24 * age.days + 1

    @property
    def restored_ms(self) -> int:
        return self._copy(RESTORED_HOURS).time_ms

    def files(self) -> Files:
        """All files, the real ones included. None of them has expired."""
        age = self._age
        for hour in range(0, self._oldest_hour + 1, age.timeline_hours):
            first = self._copy(self._timeline_begin(hour))
            begun_ms = self._copy(self._oldest_hour).time_ms
            owner = replace(self._owner, begun_ms=begun_ms, first_index=first.at.index)
            yield self._folder(hour) + owner.file, b""
        for hour in range(age.hours + 24, self._oldest_hour, 24):
            yield from self._full_backup(hour)
        for hour in range(age.hours, 0, -1):
            yield from self.hour(hour)
        yield self._folder(0) + self._stamp(0), b""
        for name, data in self._real.items():
            if UPTIME not in name and name != self._owner.file:
                yield self._folder(0) + name, data

    def hour(self, hour: int) -> Files:
        """The full backup of `hour` hours ago, and the changes up to the next."""
        yield from self._full_backup(hour)
        copy, folder = self._copy(hour), self._folder(hour)
        for number in range(HOUR_FILES):
            first = copy.at.index + number * FILE_ENTRIES + 1
            last = EntryName(first + FILE_ENTRIES - 1, copy.at.term)
            name = ChangesName(first, last, copy.time_ms + (number + 1) * FILE_MS)
            is_read = (hour, number) == (RESTORED_HOURS, 0)
            yield folder + name.file, self._changes(name) if is_read else b"-"

    def _full_backup(self, hour: int) -> Files:
        copy, folder = self._copy(hour), self._folder(hour)
        yield folder + copy.file(encrypted=False), b""
        yield folder + self._stamp(hour), b""
        yield folder + copy.stem + MANIFEST, self._real[self._newest.stem + MANIFEST]
        yield folder + copy.stem + VERIFIED, b""

    def _changes(self, name: ChangesName) -> bytes:
        term, indexes = Term(name.last.term), range(name.first, name.last.index + 1)
        entries = [Entry(Index(index), term, b"") for index in indexes]
        return encode_changes(
            LogPart(term, 0, entries, [0] * len(entries)),
            [TimeMark(name.time_ms, name.last.index)],
            name.time_ms,
            cluster_id=int(self._cluster, 16),
            cluster_version=AUTOMATIC_VERSION,
            cipher=None,
        )[1]

    def _copy(self, hour: int) -> FullBackupName:
        if not hour:
            return self._newest
        at = self._newest.at
        entry = EntryName(at.index - hour * HOUR_ENTRIES, at.term)
        return FullBackupName(entry, self._newest.time_ms - hour * HOUR_MS)

    def _stamp(self, hour: int) -> str:
        return f"{self._copy(hour).stem}{UPTIME}{(YEAR_HOURS - hour) * HOUR_MS}"

    def _timeline_begin(self, hour: int) -> int:
        length = self._age.timeline_hours
        return min(self._oldest_hour, hour - hour % length + length - 1)

    def _folder(self, hour: int) -> str:
        number = 1 + YEAR_HOURS // self._age.timeline_hours - hour // self._age.timeline_hours
        name = TimelineName(number, self._copy(self._timeline_begin(hour)).time_ms)
        return f"{self._cluster}/{name}/"
