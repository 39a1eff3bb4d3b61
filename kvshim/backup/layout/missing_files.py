"""Which files a history lacks, for `kvshim backup list` and `verify`."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from kvshim.backup.destination.destinations import Destination
from kvshim.backup.layout import catalog
from kvshim.backup.layout.histories import History
from kvshim.backup.layout.names import PRUNED, TimelineName
from kvshim.backup.layout.spans import Run, lost_entries
from kvshim.backup.layout.times import format_start, format_time


async def with_current_full_backups(destination: Destination, history: History) -> History:
    """The history with its current full backups: retention may have run since it was read."""
    timelines = [
        await catalog.with_full_backups(destination, timeline) for timeline in history.timelines
    ]
    return replace(history, timelines=timelines)


def missing_files(history: History, runs: Mapping[TimelineName, Sequence[Run]]) -> list[str]:
    """One message for each missing or empty file. `runs` must cover all changes."""
    if not history.restorable_timelines:
        return ["there is no complete full backup yet"]
    messages: list[str] = []
    for timeline in history.timelines:
        messages += (
            f"the full backup taken at {format_start(backup.name.time_ms)} is missing a file"
            for backup in timeline.unfinished
            if backup.was_complete
            or (PRUNED in backup.suffixes and backup.index == history.pruned_index)
        )
        messages += (
            f"the file with entries {lost.start} to {lost.stop - 1} is missing from "
            f"{timeline.folder}"
            for lost in lost_entries(timeline, runs[timeline.name], history.pruned_index)
        )
    at, time_ms = history.latest.end.entry, history.latest.restore_point_ms
    if any(
        not timeline.full_backups and timeline.newest.index > at.index
        for timeline in history.timelines
    ):
        messages.append(
            f"the changes since {format_time(time_ms)} have no full backup to start from"
        )
    return messages
