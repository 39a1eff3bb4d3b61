"""The options of kv.db, with measured defaults. Plain values."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True)
class BackendOptions:
    """Sizes are in bytes. `vfs` names a registered SQLite VFS, as the power-cut tests do."""

    page_size: int = 4096
    wal_bytes_max: int = 64 << 20
    reader_connections: int = 4
    page_cache_bytes: int = 4 << 20
    vfs: str | None = None
    is_durable: bool = True

    checkpoint_bytes: int = 4 << 20
    """A passive checkpoint runs when the WAL has grown by this much."""

    checkpoint_seconds: float = 5.0
    """A passive checkpoint also runs after this long without a commit, and after six times as long
    in any case, if there is anything to copy.
    """


SCRATCH: Final = BackendOptions(is_durable=False)
"""For a store that is deleted after use. It is never synced, so it need not reach the disk."""
