"""The page's list of changes, in which the removal of a namespace is one row. Worker's thread."""

from collections import Counter
from dataclasses import dataclass, field
from typing import Final

from kvshim.base.json_values import JsonObject
from kvshim.inspection.history import HistoryQuery, WithoutRoutine, describe, is_status_update
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes.keys import parse_key, resource_prefix
from kvshim.inspection.kubernetes.manifests import is_terminating
from kvshim.inspection.kubernetes.noise import ALLOCATIONS
from kvshim.inspection.source import Change, Edit, Moment, Selection
from kvshim.inspection.ui.shapes import change_json, label, window_json

HIDDEN_PER_ROW: Final = 40
"""A status update is recognized only by its values, and a quiet day has little else."""
MEMBERS_MAX: Final = 300


@dataclass(slots=True)
class _Removal:
    """The objects that were deleted in a terminating namespace."""

    counts: Counter[str] = field(default_factory=Counter)
    members: list[JsonObject] = field(default_factory=list)


class ChangeList:
    """Reads once, newest first. Raises `KvshimError`, also `Outdated`."""

    def __init__(self, inspector: Inspector, query: HistoryQuery, *, folds: bool) -> None:
        self._inspector = inspector
        self._query = query
        self._folds = folds
        self._keys = WithoutRoutine(inspector, query)
        until = inspector.locate(query.until)[2]
        self._source, self._reach, self._window = inspector.window(query.since, until, 0)
        self._namespaces = resource_prefix("namespaces", prefix=inspector.prefix)
        self._rows: list[JsonObject] = []
        self._hidden = 0
        self._terminating: dict[str, Change] = {}
        """The namespaces that are terminating where the reading is, with their last changes."""
        self._removals: dict[str, _Removal] = {}
        """Those of them that have a row."""

    def read(self, limit: int) -> JsonObject:
        after, through = self._window.after.revision, self._window.through.revision
        selection, gaps, unread = self._keys.selection, list(self._window.gaps), None
        with self._inspector.progress("Reading changes") as advance:
            if self._folds:  # the slider may be in the middle of a removal
                ends = (each.last.revision for each in self._reach.periods)
                last = min(each for each in ends if each >= through)
                own = Selection(Selection.of_prefix(self._namespaces).keys, selection.contains)
                for change in self._source.changes(own, through, last):
                    self._enter(change)
                    self._leave(change)
            for change in self._source.changes(selection, after, through):
                advance(through - change.revision, through - after)
                while gaps and change.revision <= gaps[-1][0].revision:
                    gaps.pop()  # a removal may have begun in it
                    self._terminating.clear()
                    self._removals.clear()
                self._enter(change)
                name = parse_key(change.key, self._inspector.prefix)
                namespace = name.name if name.resource == "namespaces" else name.namespace
                is_full = len(self._rows) >= limit or self._hidden >= limit * HIDDEN_PER_ROW
                if namespace in (self._removals if is_full else self._terminating):
                    self._add_to_removal(namespace, change)
                elif self._removals and name.resource in ALLOCATIONS and not change.created:
                    pass
                elif change.deleted or not self._query.only_deletions:
                    if is_full:
                        unread = unread or Moment(change.revision, change.time_ms)
                    else:
                        self._add(change)
                self._leave(change)
                if unread and not self._removals:
                    break
        return {
            "changes": self._rows,
            "has_more": unread is not None,
            "unread": unread and unread._asdict(),
            "omitted_routine": self._keys.omitted,
            "omitted_status": self._hidden,
            "window": window_json(self._window),
        }

    def _add(self, change: Change) -> None:
        edit = self._edit(change)
        if self._query.without_status and is_status_update(self._inspector, edit):
            self._hidden += 1
        else:
            self._rows.append(self._row(edit))

    def _add_to_removal(self, namespace: str, change: Change) -> None:
        if (removal := self._removals.get(namespace)) is None:
            removal = self._removals[namespace] = _Removal()
            row = self._row(self._edit(self._terminating[namespace]))
            self._rows.append({**row, "counts": removal.counts, "members": removal.members})
        name = parse_key(change.key, self._inspector.prefix)
        if change.deleted and name.namespace:
            removal.counts[label(name.resource)] += 1
            if len(removal.members) < MEMBERS_MAX:
                removal.members.append(self._row(Edit(change, None, None)))

    def _enter(self, change: Change) -> None:
        """Note the last change of a namespace's removal."""
        if self._folds and change.key.startswith(self._namespaces):
            edit = self._edit(change)
            if self._is_terminating(change.key, edit.after or edit.before):
                name = parse_key(change.key, self._inspector.prefix).name
                self._terminating.setdefault(name, change)

    def _leave(self, change: Change) -> None:
        """Note the first change of a namespace's removal."""
        is_namespace = change.key.startswith(self._namespaces)
        if is_namespace and not self._is_terminating(change.key, self._edit(change).before):
            name = parse_key(change.key, self._inspector.prefix).name
            self._terminating.pop(name, None)
            self._removals.pop(name, None)

    def _is_terminating(self, key: bytes, stored: bytes | None) -> bool:
        return bool(stored and is_terminating(self._inspector.decoder.decode(key, stored).content))

    def _edit(self, change: Change) -> Edit:
        return next(self._source.edits([change]))

    def _row(self, edit: Edit) -> JsonObject:
        return change_json(describe(self._inspector, edit, with_diff=False))
