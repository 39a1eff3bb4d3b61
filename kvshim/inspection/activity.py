"""When things changed: the number of changes in equal parts of a period."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from kvshim.inspection.history import (
    DEFAULT_WINDOW_MS,
    HistoryQuery,
    WithoutRoutine,
    is_status_update,
)
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.periods import Window
from kvshim.inspection.source import Change, Source, consistently

UPDATES_MAX: Final = 2000
"""Only its values tell a status update. If a period has more updates, no value is read."""
_PROGRESS_ROWS: Final = 1024


@dataclass(frozen=True, slots=True)
class Activity:
    window: Window
    by_time: bool
    """Whether `start` and `end` are times. They are revisions if the window's times are unknown."""
    start: int
    end: int
    changes: list[int]
    """For each part, oldest first. A part includes its end."""
    deletions: list[int]
    """How many of those are deletions."""
    has_status: bool
    """Whether status updates are counted: on request, or beyond `UPDATES_MAX`."""


def activity(
    inspector: Inspector, query: HistoryQuery, parts: int, require_wanted: Callable[[], None]
) -> Activity:
    """Counts what `history` would list without a limit, in at most this many parts.

    `require_wanted` is called before each value is read, and raises to stop. Raises `KvshimError`.
    """
    return consistently(lambda: _activity(inspector, query, parts, require_wanted))


def _activity(
    inspector: Inspector, query: HistoryQuery, parts: int, require_wanted: Callable[[], None]
) -> Activity:
    selection = WithoutRoutine(inspector, query).selection
    _, _, until = inspector.locate(query.until)
    source, _, window = inspector.window(query.since, until, DEFAULT_WINDOW_MS)
    after, through = window.after.revision, window.through.revision
    times = _times(source, window, query.since.time_ms or 0)
    start, end = times or (after, through)
    parts = min(parts, max(end - start, 1))
    changes, deletions, position = [0] * parts, [0] * parts, end
    updates: dict[Change, int] = {}
    has_status = not query.without_status
    with inspector.progress("Counting changes") as advance:
        for number, change in enumerate(source.changes(selection, after, through)):
            # A change without a time is counted with the next one that has a time.
            position = (change.time_ms or position) if times else change.revision
            part = ((position - start) * parts - 1) // max(end - start, 1)
            part = min(max(part, 0), parts - 1)
            changes[part] += change.deleted or not query.only_deletions
            deletions[part] += change.deleted
            if not (has_status or change.created or change.deleted or query.only_deletions):
                updates[change] = part
                has_status = len(updates) > UPDATES_MAX
            if number % _PROGRESS_ROWS == 0:
                advance(through - change.revision, through - after)
        for edit in source.edits(() if has_status else updates):
            require_wanted()
            changes[updates[edit.change]] -= is_status_update(inspector, edit)
    return Activity(window, times is not None, start, end, changes, deletions, has_status)


def _times(source: Source, window: Window, since_ms: int) -> tuple[int, int] | None:
    start, end = window.after.time_ms, window.through.time_ms
    if start is None and window.after.revision == 1 < window.through.revision:
        start = source.moment_of(2).time_ms  # nothing was written at revision 1
    if start is None and since_ms and not window.is_clipped:
        start = since_ms
    if start is None or end is None or max(start, since_ms) >= end:
        return None
    return max(start, since_ms), end
