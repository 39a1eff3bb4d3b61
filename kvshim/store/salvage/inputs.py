"""What a salvage reads, and whom it tells. Plain values."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple, Protocol

from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.backend.options import BackendOptions
from kvshim.store.salvage.report import Loss
from raft.interface import Entry
from raft.storage.database import LogOptions


@dataclass(frozen=True, slots=True)
class LogTail:
    """A raft.db, which may be in use, and the last entry to apply."""

    path: Path
    last: int
    entries: Sequence[Entry] | None = None
    """For a damaged log, which is then not read: its intact entries after the store's last."""


class Version(NamedTuple):
    """A row of `history`."""

    id: int
    create_id: int
    version: int
    lease: int
    deleted: int
    crc: int
    key: bytes
    head: bytes
    tail: bytes
    value: bytes


@dataclass(frozen=True, slots=True)
class Donation:
    """Another member's intact versions, in order, from the requested id up to `through_id`."""

    versions: Sequence[Version]
    through_id: int
    is_complete: bool
    """No row in that span was unreadable."""
    revision: int
    compact_revision: int


class Donor(Protocol):
    """A member with the same history."""

    @property
    def name(self) -> str: ...

    def versions(self, first_id: int, last_id: int) -> Donation | None:
        """Blocks. None if the member does not answer."""


@dataclass(frozen=True, slots=True)
class SalvageSource:
    """A damaged kv.db. Nothing may write to it or its WAL during a salvage."""

    path: Path
    log: LogTail | None
    """None if raft.db is lost."""
    cluster_id: int = 0
    """Compared with the store's. If `meta` is lost, this and `own` take its place."""
    own: Member | None = None
    has_lost_wal: bool = False
    may_ignore_wal: bool = False
    """Read the file alone if it does not match its WAL. Only for a command that shows the price."""
    donors: Sequence[Donor] = ()
    options: BackendOptions = field(default_factory=BackendOptions)
    """Also for the new store."""
    log_options: LogOptions | None = None


@dataclass(frozen=True, slots=True)
class Hooks:
    """All are called on the thread that salvages."""

    is_cancelled: Callable[[], bool] = lambda: False
    on_progress: Callable[[int, int], None] = lambda _done, _total: None
    on_loss: Callable[[Loss], None] = lambda _: None
    """Gets each loss of the report that is returned, once."""
