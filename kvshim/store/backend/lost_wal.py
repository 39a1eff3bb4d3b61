"""Decides whether a database of a data directory has lost its WAL. Any thread."""

from enum import Enum, auto
from pathlib import Path

from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.member_file import MemberNote
from raft.paths import exists
from raft.storage.database import has_content


class WalState(Enum):
    """Says what `member.json` and the files show of a WAL."""

    NOT_LOST = auto()
    MISSING = auto()
    """The WAL is absent after a crash. Opening its database would hide that with an empty one."""
    LOSS_RECORDED = auto()
    """`kvshim recover` has recorded the loss, so the database may be opened."""
    PUT_BACK = auto()
    """The WAL has content again, but no start has cleared the record yet."""

    @property
    def is_lost(self) -> bool:
        return self in (WalState.MISSING, WalState.LOSS_RECORDED)


def wal_state(wal: Path, member_file: MemberNote) -> WalState:
    """Judge a WAL by the `member.json` next to it, without opening its database."""
    database = wal.with_name(wal.name.removesuffix("-wal"))
    was_in_use = database.name in (RAFT_NAME, f"kv-{member_file.generation}.db")
    if member_file.running and was_in_use and exists(database) and not exists(wal):
        return WalState.MISSING
    if member_file.lost_wal != wal.name:
        return WalState.NOT_LOST
    return WalState.PUT_BACK if has_content(wal) else WalState.LOSS_RECORDED
