"""Backups without a store behind them: real names, manifests and moments, but empty databases."""

from collections.abc import Callable
from dataclasses import dataclass, field

from kvshim.backup.layout.changes import TimeMark, encode_changes
from kvshim.backup.layout.manifest import Manifest
from kvshim.backup.layout.markers import Gap, HistoryId, Mark, Predecessor, TimelineOwner
from kvshim.backup.layout.names import (
    MANIFEST,
    UPTIME,
    VERIFIED,
    EntryName,
    FullBackupName,
    TimelineName,
    cluster_folder,
)
from raft.interface import Entry, Index, Term
from raft.storage.log_reader import LogPart
from tests.backup.memory_destination import MemoryDestination

T0 = 1_766_400_000_000
"""2025-12-22T10:40:00Z. Times here are in seconds after it."""

HOUR, DAY = 3600, 86_400


def ms_at(seconds: float) -> int:
    return T0 + int(seconds * 1000)


@dataclass
class Writer:
    """Writes one cluster's files. Without a `founding` they are those of 0.2.0."""

    place: MemoryDestination
    cluster_id: int = 0xA
    founding: int | None = 1
    fork: int = 0
    index: int = 1
    seconds: float = 0
    """The wall clock."""
    uptime: float = 0
    first_revision: int = 0
    predecessors: list[Predecessor] = field(default_factory=list)
    begun_ms: int = 0
    folder: str = ""

    def wait(self, seconds: float) -> Writer:
        self.seconds += seconds
        self.uptime += seconds
        return self

    def begin(self, *, whole: bool = True) -> Writer:
        """Begin a timeline."""
        cluster = cluster_folder(self.cluster_id)
        taken = {name.split("/")[1] for name in self.place.data if name.startswith(cluster)}
        self.folder = f"{cluster}{TimelineName(len(taken) + 1, self.now_ms)}/"
        self.begun_ms = self.begun_ms or self.now_ms
        if self.founding is not None:
            self.put(
                TimelineOwner(HistoryId(self.founding, self.fork), self.begun_ms, self.index).file
            )
            for each in self.predecessors:
                self.put(each.file)
        self.copy(whole=whole)
        return self

    def copy(self, *endings: str, whole: bool = True, proved: bool = True) -> str:
        """A full backup. Returns the common start of its files' names."""
        name = FullBackupName(EntryName(self.index, 2), self.now_ms)
        self.put(name.file(encrypted=False), b"database")
        if whole:
            if self.founding is not None:
                self.put(f"{name.stem}{UPTIME}{int(self.uptime * 1000) + 1}")
            revision = self.first_revision + self.index
            manifest = Manifest(revision, 0, 0, 0, 8, "", 7, keys=self.index)
            self.put(name.stem + MANIFEST, manifest.encode())
            for ending in (*endings, VERIFIED) if proved else endings:
                self.put(name.stem + ending)
        return self.folder + name.stem

    def changes(
        self, entries: int = 4, seconds: float = 4, after_entry: Callable[[], object] = lambda: None
    ) -> str:
        """A file of changes with a moment for each entry. Returns its name.

        `after_entry` may take a full backup: under load, most are taken within a file.
        """
        made, moments = [], []
        for _ in range(entries):
            self.wait(seconds / entries)
            self.index += 1
            made.append(Entry(Index(self.index), Term(2), b""))
            moments.append(TimeMark(self.now_ms, self.index))
            after_entry()
        part = LogPart(Term(2), 0, made, [0] * entries)
        name, data = encode_changes(
            part, moments, self.now_ms, cluster_id=self.cluster_id, cluster_version=7, cipher=None
        )
        self.put(name.file, data)
        return self.folder + name.file

    def run(self, files: int = 3) -> Writer:
        for _ in range(files):
            self.changes()
        return self

    def idle(self, seconds: float) -> Writer:
        self.put(Mark(self.index, self.wait(seconds).now_ms).idle_file)
        return self

    def gap(self, seconds: float) -> Writer:
        from_ms = self.now_ms
        self.seconds += seconds
        self.put(Gap(self.index + 1, from_ms, self.now_ms).file)
        return self

    def successor(self, cluster_id: int, *others: Writer, after: float = 100) -> Writer:
        """The cluster that a restore of this one's backups makes. It has sent nothing yet."""
        seen = [
            Predecessor(each.cluster_id, each.founding or 0, Mark(each.index, each.now_ms))
            for each in (self, *others)
        ]
        return Writer(
            self.place,
            cluster_id,
            founding=cluster_id,
            seconds=max(each.seconds for each in (self, *others)) + after,
            first_revision=cluster_id * 1000,
            predecessors=seen,
        )

    def put(self, name: str, data: bytes = b"") -> None:
        self.place.data[self.folder + name] = data

    @property
    def now_ms(self) -> int:
        return ms_at(self.seconds)
