"""What changed: the newest changes of some keys, with their times, managers and diffs."""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum, auto
from itertools import islice
from typing import Final

from kvshim.inspection.inspector import Inspector, Target
from kvshim.inspection.kubernetes import diff
from kvshim.inspection.kubernetes.keys import Name, parse_key, resource_prefix
from kvshim.inspection.kubernetes.noise import (
    COMPACTOR_KEY,
    ROUTINE_RESOURCES,
    differs_only_in_status,
    is_noise,
)
from kvshim.inspection.periods import NOT_GIVEN, When, Window
from kvshim.inspection.source import Change, Edit, Reach, Selection, consistently

DEFAULT_WINDOW_MS: Final = 24 * 3_600_000


class Action(StrEnum):
    CREATED = auto()
    MODIFIED = auto()
    DELETED = auto()


@dataclass(frozen=True, slots=True)
class HistoryQuery:
    target: Target
    since: When = NOT_GIVEN
    """By default 24 hours before `until`, or the store's last compaction if that is earlier."""
    until: When = NOT_GIVEN
    limit: int | None = None
    only_deletions: bool = False
    with_routine: bool = False
    """Include Events and Leases, even if the target does not name them. They bury all else."""
    with_diffs: bool = False
    without_status: bool = False
    """Leave out status updates and heartbeats."""


@dataclass(frozen=True, slots=True)
class HistoryRow:
    change: Change
    name: Name
    action: Action
    manager: str
    """The program that made the change, by its own account; empty if unknown."""
    summary: str
    diff: tuple[str, ...]
    warning: str
    """Why a value could not be read in full, or empty."""
    is_status_only: bool = False


@dataclass(frozen=True, slots=True)
class KeyHistory:
    reach: Reach
    window: Window
    rows: tuple[HistoryRow, ...]
    """Oldest first."""
    has_more: bool
    """Whether the limit has left out older changes in the window."""
    omitted_routine: bool
    """Whether changes of Events or Leases were left out."""


def history(inspector: Inspector, query: HistoryQuery) -> KeyHistory:
    """Raises `KvshimError`."""
    return consistently(lambda: _history(inspector, query))


def _history(inspector: Inspector, query: HistoryQuery) -> KeyHistory:
    keys = WithoutRoutine(inspector, query)
    _, _, until = inspector.locate(query.until)
    source, reach, window = inspector.window(query.since, until, DEFAULT_WINDOW_MS)
    after, through = window.after.revision, window.through.revision

    with inspector.progress("Reading changes") as advance:

        def wanted() -> Iterator[Change]:
            for change in source.changes(keys.selection, after, through):
                if change.deleted or not query.only_deletions:
                    advance(through - change.revision, through - after)
                    yield change

        changes = wanted()
        kept = (
            describe(inspector, edit, with_diff=query.with_diffs)
            for edit in source.edits(changes)
            if not (query.without_status and is_status_update(inspector, edit))
        )
        rows = list(islice(kept, query.limit))
        has_more = next(kept if query.without_status else changes, None) is not None
    return KeyHistory(reach, window, tuple(reversed(rows)), has_more, keys.omitted)


def is_status_update(inspector: Inspector, edit: Edit) -> bool:
    """Whether a change is only a status update or a heartbeat. Much cheaper than `describe`."""
    change, before, after = edit
    if before is None or after is None:
        return False
    decoded = (inspector.decoder.decode(change.key, each) for each in (before, after))
    return differs_only_in_status(before, after) or is_noise(*decoded)


def describe(inspector: Inspector, edit: Edit, *, with_diff: bool) -> HistoryRow:
    """One change as people read it."""
    change, decode = edit.change, inspector.decoder.decode
    old = None if edit.before is None else decode(change.key, edit.before)
    new = None if edit.after is None else decode(change.key, edit.after)
    action = Action.CREATED if change.created else Action.MODIFIED
    if change.deleted:
        action = Action.DELETED
    if action is Action.MODIFIED and old is None:
        manager, summary, lines = "", "changed (the previous value is no longer kept)", []
    else:
        manager, summary = diff.manager(old, new), diff.summary(old, new)
        lines = diff.unified(old, new) if with_diff else []
    # That a key was created or deleted is certain, whatever its value is.
    shown = (new, old) if with_diff or action is Action.MODIFIED else ()
    warning = next((each.warning for each in shown if each is not None and each.warning), "")
    name = parse_key(change.key, inspector.prefix)
    is_status_only = differs_only_in_status(edit.before, edit.after) or is_noise(old, new)
    return HistoryRow(change, name, action, manager, summary, tuple(lines), warning, is_status_only)


class WithoutRoutine:
    """The query's keys, without what Kubernetes writes all the time unless that was asked for."""

    def __init__(self, inspector: Inspector, query: HistoryQuery) -> None:
        self.omitted = False
        self.selection = self._all = query.target.selection
        self._routine = tuple(
            resource_prefix(each, prefix=inspector.prefix) for each in ROUTINE_RESOURCES
        )
        name = query.target.name
        if not (query.with_routine or name.resource or name.name):
            self.selection = Selection(self._all.keys, self._accepts)

    def _accepts(self, key: bytes) -> bool:
        if not self._all.contains(key):
            return False
        is_routine = key.startswith(self._routine) or key == COMPACTOR_KEY
        self.omitted |= is_routine
        return not is_routine
