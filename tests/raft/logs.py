"""Writes, reads and damages a log's files."""

import struct
from collections.abc import Callable
from pathlib import Path

import pytest

from raft.core.ready import Ready
from raft.core.types import HardState, Role
from raft.interface import Entry, Index, MemberId, SnapshotMeta, Term
from raft.storage.database import LogOptions
from raft.storage.entry_file import entries_path
from raft.storage.entry_layout import SECTOR_BYTES
from raft.storage.log_storage import LogStorage


def entries(first: int, last: int, term: int = 1, size: int = 100) -> list[Entry]:
    return [
        Entry(Index(index), Term(term), bytes([index % 256]) * size)
        for index in range(first, last + 1)
    ]


def read_all(storage: LogStorage) -> list[Entry]:
    if storage.last_index < storage.first_index:
        return []
    return storage.entries(storage.first_index, storage.last_index, 1 << 30)


@pytest.fixture
def table(tmp_path: Path) -> Path:
    """A log that will have its entries in the table."""
    return tmp_path / "raft.db"


@pytest.fixture(params=["table", "extents"])
def path(table: Path, request: pytest.FixtureRequest) -> Path:
    """A log of each format."""
    if request.param == "extents":
        storage = LogStorage.open(table)
        storage.upgrade()
        storage.close()
    return table


def files(path: Path) -> dict[str, bytes]:
    return {
        file.name: file.read_bytes() for file in path.parent.iterdir() if "-shm" not in file.name
    }


def ready(
    number: int,
    put: list[Entry] | None = None,
    hard_state: HardState | None = None,
    snapshot: SnapshotMeta | None = None,
) -> Ready:
    return Ready(
        number=number,
        role=Role.FOLLOWER,
        leader=MemberId(1),
        messages=(),
        hard_state=hard_state,
        must_sync=bool(put),
        entries=tuple(put or ()),
        snapshot=snapshot,
        after_persist=(),
        committed=(),
        snapshot_orders=(),
        reads=(),
        reads_lost=(),
        refused=(),
    )


def hard(term: int, commit: int, vote: int = 0) -> HardState:
    return HardState(Term(term), MemberId(vote), Index(commit))


def transactions(path: Path, storage: LogStorage, action: Callable[[], None]) -> int:
    """Count an action's transactions: each ends with one commit frame in the WAL."""

    def commits() -> int:
        wal = path.with_name("raft.db-wal").read_bytes()
        return sum(
            struct.unpack_from(">I", wal, at + 4) != (0,) for at in range(32, len(wal), 24 + 4096)
        )

    storage.set_generation(storage.generation)  # the WAL exists and has a header
    before = commits()
    action()
    return commits() - before


OPTIONS = LogOptions(extent_bytes=32 * SECTOR_BYTES)


def append_each(storage: LogStorage, some: list[Entry]) -> None:
    for entry in some:
        storage.append([entry], hard_state=hard(entry.term, 0))


def replaced(content: bytes, at: int, new: bytes) -> bytes:
    return content[:at] + new + content[at + len(new) :]


def damaged_at(path: Path, index: int, version: int = 4) -> None:
    """A crashed log of 60 entries of term 2, of which one has a wrong byte."""
    storage = LogStorage.open(path, OPTIONS)
    storage.upgrade(version)
    append_each(storage, entries(1, 60, term=2))
    storage.save_hard_state(hard(2, 55))
    storage.abandon()
    content = entries_path(path).read_bytes()
    entries_path(path).write_bytes(replaced(content, content.index(bytes([index]) * 100), b"\xff"))
