"""The end of a cluster's backups, and reading the log entries that follow it."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

from kvshim.backup.layout.markers import HistoryId
from kvshim.backup.layout.names import EntryName, TimelineName, cluster_folder
from kvshim.backup.layout.times import latest_time
from kvshim.base.json_values import Key
from raft.interface import Index
from raft.storage.log_reader import LogPart, read_after

PART_BYTES: Final = 2 << 20
"""Limit on the entries in one file of changes: a 1 Mbit/s link sends it within the timeout."""


@dataclass(frozen=True, slots=True)
class Position:
    """The end of a timeline.

    Members share it, so that a new sender can continue without listing the destination.
    """

    timeline: TimelineName
    history: HistoryId | None
    """None for a history written entirely by 0.2.0."""
    at: EntryName
    """The last entry that was sent."""
    time_ms: int
    """The latest time at which that entry was still the last one."""
    key: str
    cluster_version: int
    full_backup_index: Annotated[int, Key("copy_index")] = 0
    """The entry of the newest full backup; 0 while the first is in progress."""
    full_backup_ms: Annotated[int, Key("copy_ms")] = 0
    verified_ms: Annotated[int, Key("proved_ms")] = 0
    manifest: str = ""
    """The file that marks the newest full backup as complete."""

    @property
    def restore_point_ms(self) -> int:
        """The latest time that can be restored. A full backup may arrive before its changes."""
        if self.at.index > self.full_backup_index:
            return latest_time([self.full_backup_ms, self.time_ms])
        return max(self.full_backup_ms, self.time_ms)

    def folder(self, cluster_id: int) -> str:
        """The timeline's folder in the destination."""
        return f"{cluster_folder(cluster_id)}{self.timeline}/"


def read_following(log_path: Path, at: EntryName, last: int) -> LogPart | None:
    """Read the entries after `at` up to `last`, limited to `PART_BYTES`. Blocks.

    None if the log has a different entry at the index of `at`, or none yet. Raises `Compacted`.
    """
    part = read_after(log_path, Index(at.index), Index(last), PART_BYTES)
    if part is None or not EntryName(at.index, part.previous_term, part.previous_crc).agrees(at):
        return None
    return part
