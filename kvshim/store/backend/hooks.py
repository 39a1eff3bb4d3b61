"""The callbacks by which a store and its database report to the node."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from kvshim.base.errors import CorruptStore, StorageError
from kvshim.base.types import Revision


@dataclass(frozen=True, slots=True)
class StoreHooks:
    """Each must be quick. None has a default, so that a node cannot forget one."""

    on_failure: Callable[[StorageError], None]
    """A checkpoint or a deferred commit failed, so the store accepts no more writes. Any thread."""
    on_corrupt: Callable[[CorruptStore], object]
    """A read found the file damaged. That read still fails. Any thread."""
    on_checkpoint: Callable[[float], None]
    """Gets the duration of each checkpoint in seconds. Checkpoint thread."""
    on_wal_pinned: Callable[[float, int], None]
    """Another program's read keeps the WAL from being reset: gets the seconds so far and the WAL's
    size in bytes. Called once until `on_wal_released`. Checkpoint thread.
    """
    on_wal_released: Callable[[float], None]
    """Gets the seconds for which the WAL was pinned. Any thread."""
    on_upkeep_due: Callable[[], None]
    """`Store.run_upkeep`, which had no more work, has some again. Any thread."""
    on_compaction_slice: Callable[[float], None]
    """Gets the duration of each slice of a physical compaction in seconds. Apply thread."""
    on_compaction_time: Callable[[float], None]
    """Gets the seconds from a compaction's first slice to the end of its last. Apply thread."""
    on_compacted: Callable[[Revision], None]
    """Gets each revision whose physical compaction has finished. Apply thread."""


def _ignore(*_: object) -> None:
    """A hook that does nothing."""


NO_HOOKS: Final = StoreHooks(
    on_failure=_ignore,
    on_corrupt=_ignore,
    on_checkpoint=_ignore,
    on_wal_pinned=_ignore,
    on_wal_released=_ignore,
    on_upkeep_due=_ignore,
    on_compaction_slice=_ignore,
    on_compaction_time=_ignore,
    on_compacted=_ignore,
)
"""For a store that no node serves: one that is being opened, restored or exported."""
