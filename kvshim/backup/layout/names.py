"""Names of the files in a destination. Pure. `kvshim.backup.layout.markers` has the others.

    <cluster id>/<timeline>/copies/<index>-<term>-<crc>-<time>.db.zst[.age]         all of kv.db
    <cluster id>/<timeline>/copies/<index>-<term>-<crc>-<time>.json                 its manifest
    <cluster id>/<timeline>/copies/<index>-<term>-<crc>-<time>.proved               it was verified
    <cluster id>/<timeline>/copies/<index>-<term>-<crc>-<time>.uptime-<ms>          its age
    <cluster id>/<timeline>/copies/<index>-<term>-<crc>-<time>.pin-<name>           it is pinned
    <cluster id>/<timeline>/copies/<index>-<term>-<crc>-<time>.pruned               see `PRUNED`
    <cluster id>/<timeline>/keys/<name of the key that encrypts the timeline>
    <cluster id>/<timeline>/changes/<first>-<last>-<term>-<crc>-<time>.zst[.age]    entries

A timeline is a gapless sequence of changes. It begins with a full backup. Indexes have 20 digits,
so a listing is sorted by entry. Times are UTC, in milliseconds.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final, Self

from raft.history import EntryMark, Evidence, HistoryVerdict, compare_histories

FULL_BACKUPS: Final = "copies/"
BALLOT_BOXES: Final = "tie-breaker/"
CHANGES: Final = "changes/"
KEYS: Final = "keys/"
PREDECESSOR: Final = "restored-from"
"""In a cluster's folder and in a restored store: the id of the cluster that was restored."""
REHEARSAL: Final = "rehearsal"
"""In a store: not empty if `kvshim restore --rehearse` created the cluster. It sends no backups."""
ENCRYPTED: Final = ".age"
MANIFEST: Final = ".json"
VERIFIED: Final = ".proved"
UPTIME: Final = ".uptime-"
PIN: Final = ".pin-"
PRUNED: Final = ".pruned"
"""Retention has deleted the changes up to this full backup, so they do not count as missing."""

PIN_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
TIME_PATTERN: Final = r"[0-9]{8}T[0-9]{6}\.[0-9]{3}Z"

_TIME: Final = f"(?P<time>{TIME_PATTERN})"
_SUFFIXES: Final = (
    rf"\.db\.zst(?:\.age)?|\.json|\.proved|\.pruned|\.uptime-[0-9]+|\.pin-{PIN_NAME.pattern}"
)
_ENTRY: Final = r"([0-9]{20})-([0-9]+)-([0-9a-f]{8})"
_CLUSTER: Final = re.compile(r"[0-9a-f]{16}")
_TIMELINE: Final = re.compile(rf"([0-9]{{6}})-{_TIME}")
_FULL_BACKUP: Final = re.compile(rf"{FULL_BACKUPS}{_ENTRY}-{_TIME}({_SUFFIXES})")
_CHANGES: Final = re.compile(rf"{CHANGES}([0-9]{{20}})-{_ENTRY}-{_TIME}\.zst(\.age)?")


@dataclass(frozen=True, slots=True, order=True)
class EntryName:
    """One entry of a cluster's log.

    Index and term are ambiguous if a sole member was rolled back to an older copy of its directory;
    the checksum distinguishes such entries. A `crc` of 0 is unknown.
    """

    index: int
    term: int
    crc: int = 0

    @property
    def mark(self) -> EntryMark:
        """The entry, for `compare_histories`."""
        return EntryMark(self.index, self.term, self.crc)

    def compare(self, other: EntryName) -> HistoryVerdict:
        """Compare the histories in which these two entries are committed."""
        return compare_histories(Evidence([self.mark]), Evidence([other.mark])).verdict

    def agrees(self, other: EntryName) -> bool:
        """Can both names refer to the same entry?"""
        return self.index == other.index and self.compare(other) is not HistoryVerdict.FORKED

    def __str__(self) -> str:
        return f"{self.index:020}-{self.term}-{self.crc:08x}"


@dataclass(frozen=True, slots=True, order=True)
class FullBackupName:
    """A full backup of kv.db up to the entry `at`, taken at `time_ms`."""

    at: EntryName
    time_ms: int

    @property
    def stem(self) -> str:
        """The common prefix of the backup's file names."""
        return f"{FULL_BACKUPS}{self.at}-{time_text(self.time_ms)}"

    def file(self, *, encrypted: bool) -> str:
        """The name of the database's file."""
        return f"{self.stem}.db.zst{ENCRYPTED if encrypted else ''}"

    @classmethod
    def parse(cls, name: str) -> tuple[Self, str] | None:
        """The backup that a file belongs to, and the file's suffix; None for a foreign file."""
        match = _match(_FULL_BACKUP, name)
        if match is None:
            return None
        index, term, crc, time, suffix = match.groups()
        return cls(EntryName(int(index), int(term), int(crc, 16)), time_ms(time)), suffix


@dataclass(frozen=True, slots=True, order=True)
class ChangesName:
    """The entries from `first` to `last`; `time_ms` is that of the newest moment in the file."""

    first: int
    last: EntryName
    time_ms: int
    encrypted: bool = False

    @property
    def file(self) -> str:
        """The name of the file."""
        suffix = ENCRYPTED if self.encrypted else ""
        return f"{CHANGES}{self.first:020}-{self.last}-{time_text(self.time_ms)}.zst{suffix}"

    @classmethod
    def parse(cls, name: str) -> Self | None:
        """None for a foreign file."""
        match = _match(_CHANGES, name)
        if match is None:
            return None
        first, last, term, crc, time, encrypted = match.groups()
        entry = EntryName(int(last), int(term), int(crc, 16))
        return cls(int(first), entry, time_ms(time), encrypted is not None)


@dataclass(frozen=True, slots=True, order=True)
class TimelineName:
    """The name of a timeline's folder.

    `number` increases. `begun_ms` distinguishes timelines that two members began at once.
    """

    number: int
    begun_ms: int

    def __str__(self) -> str:
        return f"{self.number:06}-{time_text(self.begun_ms)}"

    @classmethod
    def parse(cls, name: str) -> Self | None:
        """None for a foreign folder."""
        match = _match(_TIMELINE, name)
        return None if match is None else cls(int(match[1]), time_ms(match[2]))


def cluster_folder(cluster_id: int) -> str:
    """The folder of a cluster."""
    return f"{cluster_id:016x}/"


def ballot_box_folder(cluster_id: int, founding_id: int) -> str:
    """The folder of a cluster's ballots. It is outside all folders that hold backups."""
    return f"{BALLOT_BOXES}{cluster_id:016x}-{founding_id:016x}/"


def ballot_folder(ballot: int) -> str:
    return f"{ballot:016x}/"


def ballots_named(folders: Iterable[str]) -> list[int]:
    return sorted({int(name, 16) for name in folders if re.fullmatch("[0-9a-f]{16}", name)})


def cluster_named(folder: str) -> int | None:
    """The id of the cluster that a folder belongs to; None for a foreign folder."""
    return int(folder, 16) if _CLUSTER.fullmatch(folder) else None


def time_text(time_ms: int) -> str:
    """A time in the form that names use."""
    at = datetime.fromtimestamp(time_ms // 1000, UTC)
    return f"{at:%Y%m%dT%H%M%S}.{time_ms % 1000:03}Z"


def time_ms(text: str) -> int:
    """The inverse of `time_text`. Raises ValueError for a date that does not exist."""
    day = int(text[:4]), int(text[4:6]), int(text[6:8])
    at = datetime(*day, int(text[9:11]), int(text[11:13]), int(text[13:15]), tzinfo=UTC)
    return int(at.timestamp()) * 1000 + int(text[16:19])


def _match(pattern: re.Pattern[str], name: str) -> re.Match[str] | None:
    match = pattern.fullmatch(name)
    if match is not None:
        try:
            time_ms(match["time"])
        except ValueError:
            return None
    return match
