"""Decides when the store is synced, and whether that takes a checkpoint.

A checkpoint copies nearly the same pages after five minutes of a light load as after one, and the
next compaction changes many of them again. So while a start would have little to replay, and the
WAL is short, syncing the WAL takes its place. No I/O and no clock. The writer counts, and the
checkpoint thread decides; a count that is lost between the two only moves a checkpoint.
"""

from enum import Enum
from typing import Final

from kvshim.store.backend.options import BackendOptions

POSTPONED_TICKS_MAX: Final = 5
"""Ticks in a row without a sync, while writes continue."""

CHECKPOINT_TICKS_MAX: Final = 66
"""Ticks without a checkpoint: a little longer than kube-apiserver takes between two compactions."""

HEAVY_LOAD_TICKS: Final = 2
"""A sync that is due this soon after a checkpoint is one too: larger ones would delay the log."""

SHORT_WAL_SHARE: Final = 0.75
"""Beyond this share of its limit the WAL is copied promptly, so that a reset has little to copy."""


class Due(Enum):
    """What the checkpoint thread does next."""

    NOTHING = "nothing"
    WAL_SYNC = "WAL sync"
    CHECKPOINT = "checkpoint"


class CheckpointSchedule:
    """Counts ticks, which are `checkpoint_seconds` apart, and what was written."""

    def __init__(self, options: BackendOptions) -> None:
        self._options = options
        self._replay_bytes = 0
        self._ticks_since_write = 0
        self._ticks_since_sync = 0
        self._ticks_since_checkpoint = 0

    def written(self, replay_bytes: int) -> None:
        """Count a write, and what it adds to the replay after a crash."""
        self._replay_bytes += replay_bytes
        self._ticks_since_write = 0

    @property
    def has_long_replay(self) -> bool:
        """True if so much was applied that a checkpoint is due at once."""
        return self._replay_bytes >= self._options.checkpoint_bytes

    def checkpoint_begins(self) -> None:
        """Begin to count for the next checkpoint."""
        self._replay_bytes = self._ticks_since_sync = self._ticks_since_checkpoint = 0

    def tick(self, wal_bytes: int, unsynced_bytes: int, *, may_postpone: bool) -> Due:
        """Count a tick, and return what is due. Without `may_postpone` that is never a WAL sync."""
        options = self._options
        idle_seconds = self._ticks_since_write * options.checkpoint_seconds
        self._ticks_since_write += 1
        self._ticks_since_sync += 1
        self._ticks_since_checkpoint += 1
        if may_postpone and options.has_long_interval:
            is_idle = idle_seconds >= options.commit_seconds
        else:
            is_idle = idle_seconds > 0
        if is_idle or self.has_long_replay:
            return Due.CHECKPOINT
        has_grown = unsynced_bytes >= options.checkpoint_bytes
        if not has_grown and self._ticks_since_sync <= POSTPONED_TICKS_MAX:
            return Due.NOTHING
        is_load_heavy = self._ticks_since_checkpoint <= HEAVY_LOAD_TICKS
        is_overdue = self._ticks_since_checkpoint > CHECKPOINT_TICKS_MAX
        is_wal_long = wal_bytes > SHORT_WAL_SHARE * options.wal_bytes_max
        if is_load_heavy or is_overdue or is_wal_long or not may_postpone:
            return Due.CHECKPOINT
        self._ticks_since_sync = 0
        return Due.WAL_SYNC
