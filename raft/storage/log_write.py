"""Merges several consecutive Readies into one write of the log.

Pure functions and values. The thread that owns the log calls them; `log_storage` writes them.
"""

from collections.abc import Sequence

from raft.core.ready import Ready
from raft.core.types import HardState
from raft.interface import Entry, EntryKind, SnapshotMeta, Term


class LogWrite:
    """A snapshot, entries and hard state, to be written in this order.

    The log restarts after `snapshot`, if there is one. `entries` replace everything from the first
    one's index on. `hard_state` is the newest one, None when it is unchanged.
    """

    def __init__(
        self,
        snapshot: SnapshotMeta | None = None,
        entries: Sequence[Entry] = (),
        hard_state: HardState | None = None,
    ) -> None:
        self.snapshot = snapshot
        self.entries = entries
        self.hard_state = hard_state
        self.refill_term: Term | None = None

    @property
    def changes_members(self) -> bool:
        """Is one of the entries a change of members?"""
        return any(entry.kind is not EntryKind.NORMAL for entry in self.entries)


def merged(readies: Sequence[Ready]) -> LogWrite:
    """Merge Readies, which must be in the order of their numbers. Raises `ValueError`."""
    first, *others = readies
    batch = LogWrite(first.snapshot, first.entries, first.hard_state)
    for ready in others:
        hard_state = batch.hard_state if ready.hard_state is None else ready.hard_state
        if ready.snapshot is not None:
            batch = LogWrite(ready.snapshot, ready.entries, hard_state)
        else:
            batch = LogWrite(batch.snapshot, _replace(batch.entries, ready.entries), hard_state)
    for ready in readies:
        if ready.refill_term is not None:
            batch.refill_term = ready.refill_term
    return batch


def _replace(entries: Sequence[Entry], newer: Sequence[Entry]) -> Sequence[Entry]:
    """Replace `entries` by the `newer` ones, from the index of the first newer one on."""
    if not entries or not newer:
        return newer or entries
    keep = newer[0].index - entries[0].index
    if keep > len(entries):
        raise ValueError(f"entry {newer[0].index} does not follow {entries[-1].index}")
    return [*entries[: max(keep, 0)], *newer]
