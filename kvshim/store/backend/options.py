"""The options of kv.db, with measured defaults. Plain values."""

from dataclasses import dataclass
from typing import Final

COMMIT_SECONDS: Final = 1.0
"""The default interval between commits, which is also the shortest."""


@dataclass(frozen=True, slots=True)
class BackendOptions:
    """Sizes are in bytes. `vfs` names a registered SQLite VFS, as the power-cut tests do."""

    page_size: int = 4096
    wal_bytes_max: int = 64 << 20
    reader_connections: int = 4
    page_cache_bytes: int = 4 << 20
    vfs: str | None = None
    is_durable: bool = True
    has_journal: bool = True

    commit_seconds: float = COMMIT_SECONDS
    """How long a transaction may stay open: `--backend-batch-interval`."""

    checkpoint_bytes: int = 4 << 20
    """A checkpoint runs after this much of the log, and a sync after this much of the WAL."""

    checkpoint_seconds: float = 5.0
    """The length of a tick of `checkpoint_schedule`."""

    hashed_bytes_max: int = 64 << 20
    """A compaction that leaves more live data than this makes no hash."""

    always_hashes: bool = False
    """It makes one nevertheless: `--feature-gates=CompactHashCheck=true`."""

    @property
    def has_long_interval(self) -> bool:
        """True if a transaction may stay open for longer than by default."""
        return self.commit_seconds > COMMIT_SECONDS


SCRATCH: Final = BackendOptions(is_durable=False, page_cache_bytes=1 << 20)
"""For a store that is deleted after use. It is never synced, so it need not reach the disk."""

SCRATCH_REPLAY: Final = BackendOptions(
    is_durable=False, has_journal=False, page_cache_bytes=2 << 20
)
"""The same without a WAL, so that a page is written once. Opening changes the file's header, no
read may overlap a write, and a batch that fails leaves the file unusable.
"""
