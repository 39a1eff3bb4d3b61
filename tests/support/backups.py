"""Backups with known content: a log and a store, filled with random commands from a seed.

Time is simulated: an entry every 100 ms, a moment a second. The keys at each entry are remembered.
"""

import hashlib
import random
from collections.abc import Iterable, Mapping
from compression import zstd
from dataclasses import dataclass, field
from pathlib import Path

from kvshim.backup.destination.destinations import Destination
from kvshim.backup.layout.changes import TimeMark, encode_changes
from kvshim.backup.layout.encryption import Cipher
from kvshim.backup.layout.manifest import Manifest
from kvshim.backup.layout.names import (
    MANIFEST,
    ChangesName,
    EntryName,
    FullBackupName,
    TimelineName,
    cluster_folder,
)
from kvshim.base.types import KeyRange
from kvshim.base.version import AUTOMATIC_VERSION
from kvshim.pb.etcd import auth_pb2, rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.apply.replay import Replay
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.hashing import hash_all, hash_kv
from kvshim.store.mvcc.store import Store
from raft.interface import Entry, Index, Term
from raft.storage.format import entry_crc
from raft.storage.log_reader import LogPart, read_after
from raft.storage.log_storage import LogStorage

CLUSTER = 0xC1
BEGIN_MS = 1_766_400_000_000
"""2025-12-22T10:40:00Z."""

ENTRY_MS = 100
MOMENT_ENTRIES = 10
FIRST_TERM = 2

Content = Mapping[bytes, bytes]


def content(store: Store) -> dict[bytes, bytes]:
    """All present keys."""
    with store.read() as view:
        return {each.key: each.value for each in view.select(KeyRange(b"", None))}


@dataclass
class Source:
    """A member whose state is backed up to `place`."""

    directory: Path
    place: Destination
    cluster_id: int = CLUSTER
    cipher: Cipher | None = None
    seed: int = 1
    time_ms: int = BEGIN_MS
    cluster_version: int = AUTOMATIC_VERSION
    value_bytes: int = 20
    contents: dict[int, Content] = field(default_factory=dict)
    """By entry."""
    revisions: dict[int, int] = field(default_factory=dict)
    """By entry."""
    moments: list[TimeMark] = field(default_factory=list)
    timeline: TimelineName = field(default_factory=lambda: TimelineName(1, BEGIN_MS))

    def __post_init__(self) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        self.random = random.Random(self.seed)
        self.log = LogStorage.open(self.directory / "raft.db")
        self.log.bootstrap(
            self.cluster_id,
            7,
            compacted_index=Index(1),
            compacted_term=Term(1),
            term=Term(FIRST_TERM),
        )
        self.store = Store(Backend.open(self.directory / "kv-1.db"))
        with self.store.write() as batch:
            batch.set_applied(1, 1)
        self.replay = Replay(self.store)
        self.sent = EntryName(1, 1)
        self._note()

    @property
    def index(self) -> int:
        return self.store.applied_index

    def write(self, entries: int, term: int = FIRST_TERM) -> None:
        """Apply random commands."""
        self.apply((self._command(self.index + 1) for _ in range(entries)), term)

    def apply(self, commands: Iterable[Command], term: int = FIRST_TERM) -> None:
        """Apply `commands`."""
        made = []
        for command in commands:
            index = self.index + 1
            entry = Entry(Index(index), Term(term), command.SerializeToString())
            made.append(entry)
            self.replay.apply([entry])
            self.time_ms += ENTRY_MS
            self._note()
            if index % MOMENT_ENTRIES == 0:
                self.moments.append(TimeMark(self.time_ms, index))
        self.log.append(made)

    def wait(self, seconds: float) -> None:
        """Let time pass without writes."""
        self.time_ms += int(seconds * 1000)

    async def send(self, entries_max: int = 50) -> list[ChangesName]:
        """Send all unsent changes, in files of at most `entries_max` entries."""
        names = []
        while self.sent.index < self.index:
            last = Index(min(self.sent.index + entries_max, self.index))
            part = read_after(self.directory / "raft.db", Index(self.sent.index), last, 64 << 20)
            assert part is not None
            names.append(await self.send_part(part))
        return names

    async def send_part(self, part: LogPart) -> ChangesName:
        """Send one file."""
        first, last = part.entries[0].index, part.entries[-1].index
        moments = [moment for moment in self.moments if first <= moment.index <= last]
        time_ms = moments[-1].time_ms if moments else self.time_ms
        name, data = encode_changes(
            part,
            moments,
            time_ms,
            cluster_id=self.cluster_id,
            cluster_version=self.cluster_version,
            cipher=self.cipher,
        )
        await self.place.put(self.folder + name.file, data)
        self.sent = name.last
        return name

    async def copy(self) -> FullBackupName:
        """Send a full copy of the present state."""
        path = self.directory / "copy"
        path.unlink(missing_ok=True)
        index, term, _ = self.store.copy(path, lambda _: None)
        name = FullBackupName(self._entry(index, term), self.time_ms)
        with self.store.read() as view:
            manifest = Manifest(
                revision=view.revision,
                compact_revision=view.compact_revision,
                hash=hash_kv(view, 0).hash,
                content_hash=hash_all(view),
                size=path.stat().st_size,
                sha256=hashlib.sha256(path.read_bytes()).hexdigest(),
                cluster_version=self.cluster_version,
            )
        data = zstd.compress(path.read_bytes(), 1)
        data = data if self.cipher is None else self.cipher.encrypt(data)
        await self.place.put(self.folder + name.file(encrypted=self.cipher is not None), data)
        await self.place.put(self.folder + name.stem + MANIFEST, manifest.encode())
        return name

    async def begin_timeline(self) -> None:
        """Begin a timeline, as after a gap: unsent changes are only in its copy."""
        self.timeline = TimelineName(self.timeline.number + 1, self.time_ms)
        await self.copy()
        self.sent = self._entry(self.index, self.store.applied_term)

    @property
    def folder(self) -> str:
        return f"{cluster_folder(self.cluster_id)}{self.timeline}/"

    def moment_before(self, time_ms: int) -> TimeMark:
        return max(
            (moment for moment in self.moments if moment.time_ms <= time_ms),
            key=lambda moment: moment.index,
        )

    def close(self) -> None:
        self.store.close()
        self.log.close()

    def _entry(self, index: int, term: int) -> EntryName:
        if index <= 1:
            return EntryName(index, term)
        (entry,) = self.log.entries(Index(index), Index(index), 1)
        return EntryName(index, term, entry_crc(entry.index, entry.term, entry.data, entry.kind))

    def _note(self) -> None:
        self.contents[self.index] = content(self.store)
        self.revisions[self.index] = self.store.revision

    def _command(self, index: int) -> Command:
        choice = self.random.random()
        key = b"key-%02d" % self.random.randrange(30)
        if choice < 0.7:
            value = self.random.randbytes(self.value_bytes)
            return Command(id=index, put=rpc_pb2.PutRequest(key=key, value=value))
        if choice < 0.85:
            end = b"key-%02d" % self.random.randrange(30)
            return Command(
                id=index, delete_range=rpc_pb2.DeleteRangeRequest(key=key, range_end=end)
            )
        if choice < 0.9:
            grant = rpc_pb2.LeaseGrantRequest(ID=index, TTL=100 + index)
            return Command(id=index, lease_grant=grant)
        if choice < 0.93 and self.store.revision > self.store.compact_revision + 5:
            revision = self.store.revision - 5
            return Command(id=index, compaction=rpc_pb2.CompactionRequest(revision=revision))
        if choice < 0.95:
            add = rpc_pb2.AuthUserAddRequest(
                name=f"user-{index}", options=auth_pb2.UserAddOptions(no_password=True)
            )
            return Command(id=index, user_add=add)
        puts = [
            rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=b"key-%02d" % n, value=b"%d" % n))
            for n in self.random.sample(range(30), 3)
        ]
        return Command(id=index, txn=rpc_pb2.TxnRequest(success=puts))
