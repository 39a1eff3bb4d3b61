"""Finds the entry that a restore must reach: for a time, a revision, a pin or the newest state."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from kvshim.backup.destination.destinations import Destination
from kvshim.backup.layout import catalog
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.changes import TimeMark
from kvshim.backup.layout.encryption import KeyFileError, Keyring
from kvshim.backup.layout.histories import History, replaced_by
from kvshim.backup.layout.names import ChangesName
from kvshim.backup.layout.spans import PRECISION_MS, Span, runs_of, spans_of
from kvshim.backup.layout.times import STEP_BACK_MS_MAX, format_start, format_time
from kvshim.backup.restore.rebuild import DamagedChanges, read_changes
from kvshim.backup.restore.restore_selection import BackupNotFound, choose, first_manifest

_WRONG_CLOCK_MS: Final = 60_000
"""Status reports no smaller difference. Within it, the sender's clock may as well be behind."""


@dataclass(frozen=True, slots=True)
class RestoreTarget:
    """The state to restore."""

    history: History
    timeline: Timeline
    index: int
    """The last entry to apply. For a restore to a revision, this is an upper bound."""
    time_ms: int
    missing: str = ""
    """Describes the part of the requested state that is missing; empty if none is."""
    backup: FullBackup | None = None
    """The full backup to start from, if not the newest one up to `index`."""


class TimeSeenTwice(BackupNotFound):
    """The operator must choose among `targets`, which are in the order in which they happened."""

    def __init__(self, time_ms: int, targets: Sequence[RestoreTarget]) -> None:
        super().__init__(
            f"the backups hold {format_time(time_ms)} more than once, because a clock went back:"
            " repeat the command with the --occurrence of one candidate"
        )
        self.targets = targets
        self.candidates = [
            f"--occurrence {number}: entry {target.index} of cluster {target.history.label},"
            f" while the clock ran from {format_start(target.timeline.begins_ms)} to"
            f" {format_time(target.timeline.end.time_ms)}"
            for number, target in enumerate(targets, 1)
        ]


def newest_target(history: History) -> RestoreTarget:
    """The newest state that can be restored."""
    timeline = history.latest
    at, time_ms = timeline.end.entry, timeline.restore_point_ms
    missing = ""
    if history.newest.index > at.index:
        missing = (
            f"the changes from {format_time(time_ms)} to {format_time(history.newest.time_ms)} "
            "depend on a file that is missing or still being uploaded"
        )
    return RestoreTarget(history, timeline, index=at.index, time_ms=time_ms, missing=missing)


def pinned_target(history: History, pin: str) -> RestoreTarget:
    """The state of a pinned backup. Raises `BackupNotFound`."""
    for timeline, backup in reversed(history.full_backups):
        if pin in backup.pins:
            return RestoreTarget(
                history, timeline, backup.index, backup.name.time_ms, backup=backup
            )
    raise BackupNotFound(f"a file of the backup pinned as {pin} is missing")


# -- a time


async def target_at(
    destination: Destination,
    lineage: Sequence[History],
    keys: Keyring,
    time_ms: int,
    occurrence: int | None = None,
) -> RestoreTarget:
    """The state at a time, or else the last one before it. Raises `KvshimError`.

    If clocks showed the time more than once, `occurrence` must choose; 1 is the first.
    """
    targets = [await _last_target_at(destination, lineage, keys, time_ms)]
    head = targets[0].history
    for history in (head, *replaced_by(head, lineage)):
        for timeline in reversed(history.restorable_timelines):
            if earlier := await _earlier_occurrence(
                destination, history, timeline, keys, time_ms, later=targets[0]
            ):
                targets.insert(0, earlier)
    if occurrence is None and len(targets) > 1:
        raise TimeSeenTwice(time_ms, targets)
    if occurrence is not None and occurrence > len(targets):
        raise BackupNotFound(
            f"the backups hold no occurrence {occurrence} of {format_time(time_ms)}: omit"
            " --occurrence"
        )
    return targets[(occurrence or 1) - 1]


async def _earlier_occurrence(
    destination: Destination,
    history: History,
    timeline: Timeline,
    keys: Keyring,
    time_ms: int,
    *,
    later: RestoreTarget,
) -> RestoreTarget | None:
    """A timeline's state at a time, if a clock went back between that state and `later`.

    A clock that goes back begins a timeline. Timelines also overlap while two members send, but
    then they agree on the state, except for the differences between good clocks.
    """
    is_same_log = history is later.history
    last, end_ms = timeline.end
    if is_same_log and timeline.name >= later.timeline.name:
        return None
    begun_ms = min(later.timeline.name.begun_ms, later.timeline.begins_ms)
    overlaps_later = end_ms > begun_ms + STEP_BACK_MS_MAX
    reaches_time = time_ms < end_ms + PRECISION_MS
    if not overlaps_later or not reaches_time:
        return None
    earlier = await _held(destination, history, timeline, keys, time_ms)
    if earlier is None or not is_same_log:
        return earlier
    soon: RestoreTarget | None = earlier
    if last.index > later.timeline.first_index:  # both were written at once
        soon = await _held(destination, history, timeline, keys, time_ms + STEP_BACK_MS_MAX)
        if soon is not None and soon.missing:
            return None
    return earlier if soon is not None and soon.index < later.index else None


async def _held(
    destination: Destination, history: History, timeline: Timeline, keys: Keyring, time_ms: int
) -> RestoreTarget | None:
    """The state at a time, if this timeline holds it."""
    for span, window in await _spans_before(
        destination, replace(history, timelines=[timeline]), time_ms
    ):
        if span.holds(time_ms):
            try:
                return await _moment(destination, history, window, keys, time_ms)
            except KeyFileError as error:  # only a restore of this state needs its key
                backup = _backup_at(window, time_ms)
                assert backup is not None
                return RestoreTarget(
                    history,
                    window,
                    index=backup.index,
                    time_ms=backup.name.time_ms,
                    missing=str(error),
                )
    return None


async def _last_target_at(
    destination: Destination, lineage: Sequence[History], keys: Keyring, time_ms: int
) -> RestoreTarget:
    head, *replaced = lineage
    spans = await _spans_before(destination, head, time_ms)
    if not any(span.holds(time_ms) for span, *_ in spans):
        older = [
            history
            for history in replaced
            if any(timeline.begins_ms <= time_ms for timeline in history.restorable_timelines)
        ]
        covering = [
            history
            for history in older
            if any(time_ms <= timeline.end.time_ms for timeline in history.restorable_timelines)
        ]
        if covering or (older and not spans):
            head = await choose(destination, covering or older, lineage)
            spans = await _spans_before(destination, head, time_ms)
    if not spans:
        oldest = min(
            backup.name.time_ms for history in lineage for _, backup in history.full_backups
        )
        raise BackupNotFound(
            f"{format_time(time_ms)} is earlier than the oldest backup, {format_start(oldest)}"
        )
    for span, window in spans:
        if span.holds(time_ms):
            return await _moment(destination, head, window, keys, time_ms)
    span, window = max(spans, key=lambda pair: pair[0].to_ms)
    target = await _moment(destination, head, window, keys, span.to_ms, asked_ms=time_ms)
    if time_ms > max(timeline.end.time_ms for timeline in head.restorable_timelines):
        missing = f"{format_time(time_ms)} is later than the newest backup of cluster {head.label}"
    else:
        missing = f"the backups have a gap starting at {format_time(span.to_ms)}"
    return replace(
        target, missing=missing, time_ms=target.time_ms if target.missing else span.to_ms
    )


async def _spans_before(
    destination: Destination, history: History, time_ms: int
) -> list[tuple[Span, Timeline]]:
    """Each timeline's last span that starts by `time_ms`, with its changes; newest first."""
    last_spans = []
    for timeline in reversed(history.restorable_timelines):
        if (backup := _backup_at(timeline, time_ms)) is not None:
            window = await _window(destination, timeline, backup, time_ms)
            spans = spans_of(window, runs_of(window.changes))
            last_spans.append((max(span for span in spans if span.from_ms <= time_ms), window))
    return last_spans


def _backup_at(timeline: Timeline, time_ms: int) -> FullBackup | None:
    """The full backup from which a time is restored.

    Backup times need not increase: a member with a wrong clock may have taken one.
    """
    earlier = [
        backup for backup in reversed(timeline.full_backups) if backup.name.time_ms <= time_ms
    ]
    exact = (backup for backup in earlier if time_ms < backup.name.time_ms + PRECISION_MS)
    return next(exact, earlier[0] if earlier else None)


async def _window(
    destination: Destination, timeline: Timeline, backup: FullBackup, time_ms: int
) -> Timeline:
    """The timeline with the changes from a full backup up to a time.

    The changes up to the next full backup are enough, unless that backup's time is wrong.
    """
    later = [other.index for other in timeline.full_backups if other.index > backup.index]
    for last in later:
        window = await catalog.with_changes(destination, timeline, backup.index, last)
        reaches = any(file.time_ms >= time_ms for file in window.changes)
        if reaches or not window.leads(backup.index, last):
            return window
    return await catalog.with_changes(destination, timeline, backup.index) if later else timeline


async def _moment(
    destination: Destination,
    history: History,
    window: Timeline,
    keys: Keyring,
    time_ms: int,
    *,
    asked_ms: int = 0,
) -> RestoreTarget:
    """The last restore point up to `time_ms`, which must be in one of the timeline's spans.

    `asked_ms` is the later time for which that one stands in.
    """
    backup = _backup_at(window, time_ms)
    assert backup is not None
    chain = window.since(backup.index)
    needed = next((i for i, file in enumerate(chain) if file.time_ms >= time_ms), len(chain))
    point, damage = TimeMark(backup.name.time_ms, backup.index), ""
    for name in reversed(chain[: needed + 1]):
        try:
            changes = await read_changes(destination, window, name, window.cipher(keys))
        except DamagedChanges as error:
            damage = str(error)
            continue
        if moments := [moment for moment in changes.moments if moment.time_ms <= time_ms]:
            last, is_hidden = moments[-1], _hides_changes(backup, chain, asked_ms or time_ms)
            if last.index >= backup.index and (last.time_ms >= backup.name.time_ms or is_hidden):
                point = last
            break
    missing = damage if time_ms >= point.time_ms + PRECISION_MS else ""
    return RestoreTarget(history, window, index=point.index, time_ms=point.time_ms, missing=missing)


def _hides_changes(backup: FullBackup, following: Sequence[ChangesName], time_ms: int) -> bool:
    """Has a member whose clock was ahead dated the backup after the changes that follow it?

    Its own time then restores that backup, and any later time includes those changes.
    """
    is_dated_ahead = following[0].time_ms < backup.name.time_ms - _WRONG_CLOCK_MS
    return is_dated_ahead and time_ms >= backup.name.time_ms + PRECISION_MS


# -- a revision


async def target_of_revision(
    destination: Destination, lineage: Sequence[History], revision: int
) -> RestoreTarget:
    """The backup and the entries in which a revision must be.

    Raises `KvshimError`. Only the replay shows whether the revision exists.
    """
    starts = []
    for history in lineage:
        if (oldest := await first_manifest(destination, history.full_backups)) is not None:
            starts.append((oldest.manifest.revision, history))
    if not starts:
        raise BackupNotFound("the manifests of all full backups are damaged")
    fitting = [(first, history) for first, history in starts if first <= revision]
    if not fitting:
        raise BackupNotFound(
            f"the oldest backup is at revision {min((first for first, _ in starts))}"
        )
    history = max(fitting, key=lambda start: start[0])[1]
    backups = history.full_backups
    low, high = 0, len(backups)
    while high - low > 1:  # a damaged manifest counts as the next one that can be read
        middle = (low + high) // 2
        there = await first_manifest(destination, backups[middle:high])
        fits = there is not None and there.manifest.revision <= revision
        low, high = (middle, high) if fits else (low, middle)
    timeline, backup = await _start_for(destination, backups[: low + 1], revision)
    # The next readable manifest is above the revision, and bounds the changes to look at.
    following = [
        (its_timeline, later) for its_timeline, later in backups[high:] if its_timeline is timeline
    ]
    above = await first_manifest(destination, following)
    index = timeline.end.entry.index if above is None else above.backup.index
    return RestoreTarget(history, timeline, index, backup.name.time_ms, backup=backup)


async def _start_for(
    destination: Destination, backups: Sequence[tuple[Timeline, FullBackup]], revision: int
) -> tuple[Timeline, FullBackup]:
    """The last of these backups, unless its timeline ends too early, and another one continues.

    Timelines overlap when two members have sent at once.
    """
    timeline, backup = last = backups[-1]
    longest = max(reversed(backups), key=lambda start: start[0].end.entry.index)
    if longest[0] is timeline or (own := await first_manifest(destination, [last])) is None:
        return last
    entries = timeline.end.entry.index - backup.index  # each adds one revision, or none
    return last if own.manifest.revision + entries >= revision else longest
