"""How the objects of two moments differ.

Only each key's first and last change in the window are read, so no store is rebuilt for it.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import StrEnum, auto
from itertools import batched
from typing import Final, NamedTuple

from kvshim.inspection.history import HistoryQuery, WithoutRoutine
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes import diff
from kvshim.inspection.kubernetes.keys import Name, parse_key
from kvshim.inspection.kubernetes.lifecycle import left_to_controller
from kvshim.inspection.kubernetes.noise import differs_only_in_status, is_noise, without_noise
from kvshim.inspection.kubernetes.values import Format, Value
from kvshim.inspection.periods import When, Window
from kvshim.inspection.source import Change, Reach, Selection, Source, consistently
from kvshim.inspection.undo_scope import Scope

_FIELDS_MAX: Final = 8
_KEYS_AT_ONCE: Final = 1000
"""Their values are held in memory, and read in the order of the backups' blocks."""


class Outcome(StrEnum):
    CREATED = auto()
    MODIFIED = auto()
    DELETED = auto()
    RECREATED = auto()
    """Deleted, and then created under the same name."""


class NetChange(NamedTuple):
    """A key's values at both ends of a window; None where it did not exist."""

    key: bytes
    name: Name
    outcome: Outcome
    old: Value | None
    new: Value | None


@dataclass(frozen=True, slots=True)
class DiffQuery:
    scope: Scope
    since: When
    until: When
    only_deletions: bool
    with_noise: bool
    with_diffs: bool


@dataclass(frozen=True, slots=True)
class Difference:
    key: bytes
    name: Name
    outcome: Outcome
    manager: str
    summary: str
    """A line for each changed field. Empty unless the object exists at both moments."""
    diff: tuple[str, ...]
    warning: str


@dataclass(frozen=True, slots=True)
class Comparison:
    reach: Reach
    window: Window
    rows: list[Difference]
    """By namespace, resource and name."""


def compare(inspector: Inspector, query: DiffQuery) -> Comparison:
    """Raises `KvshimError`."""
    scope = query.scope

    def attempt() -> Comparison:
        source, reach, window = inspector.window(query.since, inspector.locate(query.until)[2], 0)
        rows = [
            _difference(each, query)
            for each in net_changes(inspector, source, scope, window, with_routine=query.with_noise)
            if not query.only_deletions or each.outcome in (Outcome.DELETED, Outcome.RECREATED)
            if query.with_noise or not is_noise(each.old, each.new)
            if not scope.exclusions_of(each.name)
        ]
        rows.sort(key=lambda row: (row.name.namespace, row.name))
        return Comparison(reach, window, rows)

    return consistently(attempt)


def net_changes(
    inspector: Inspector,
    source: Source,
    scope: Scope,
    window: Window,
    *,
    with_routine: bool = False,
) -> Iterator[NetChange]:
    """The selected keys that differ between the ends of a window, including excluded ones."""
    found = _ends(inspector, source, _keys(inspector, scope, with_routine=with_routine), window)
    for some in batched(found, _KEYS_AT_ONCE, strict=False):
        wanted = {change for first, last, _ in some for change in (first, last)}
        ordered = sorted(wanted, key=lambda change: (change.revision, change.sub))
        edits = {edit.change: edit for edit in source.edits(ordered)}
        for first, last, outcome in some:
            key, stored = first.key, (edits[first].before, edits[last].after)
            if outcome is Outcome.MODIFIED and (
                stored[0] == stored[1] or (not with_routine and differs_only_in_status(*stored))
            ):
                continue
            name = parse_key(key, inspector.prefix)
            old, new = (None if e is None else inspector.decoder.decode(key, e) for e in stored)
            if any(_may_match(scope, name, each) for each in (old, new) if each):
                yield NetChange(key, name, Outcome.CREATED if first.created else outcome, old, new)


def _keys(inspector: Inspector, scope: Scope, *, with_routine: bool) -> Selection:
    targets = [
        inspector.select("", name.name) if name.resource == "namespaces" and name.name else target
        for name, target in zip(scope.names, scope.targets, strict=True)
    ]
    if scope.release:  # it may have objects in any namespace
        targets.append(inspector.select())
    queries = (HistoryQuery(each, with_routine=with_routine) for each in targets)
    parts = [WithoutRoutine(inspector, query).selection for query in queries]
    return Selection(accepts=lambda key: any(each.contains(key) for each in parts))


def _may_match(scope: Scope, name: Name, value: Value) -> bool:
    if value.format is Format.ENCRYPTED and scope.is_near(name):
        return True
    return not (scope.labels or scope.release) or scope.selects(name, value.content)


def _ends(
    inspector: Inspector, source: Source, keys: Selection, window: Window
) -> list[tuple[Change, Change, Outcome]]:
    """The first and last change of each key, unless it exists at neither end of the window."""
    after, through = window.after.revision, window.through.revision
    ends: dict[bytes, tuple[Change, Change, Outcome]] = {}
    with inspector.progress("Reading changes") as advance:
        for first in source.changes(keys, after, through):
            advance(through - first.revision, through - after)
            _, last, outcome = ends.pop(first.key, (first, first, Outcome.MODIFIED))
            if first.deleted:
                outcome = Outcome.DELETED if last.deleted else Outcome.RECREATED
            if not (first.created and last.deleted):
                ends[first.key] = first, last, outcome
    return list(ends.values())


def _difference(change: NetChange, query: DiffQuery) -> Difference:
    key, name, outcome, old, new = change
    if not query.with_noise:
        quiet = without_noise(old), without_noise(new)
        if diff.changes(*quiet):  # otherwise, only unknown fields may differ besides the status
            old, new = quiet
    summary = _summary(name, outcome, old, new) if old and new else ""
    # That a key was created or deleted is certain, whatever its value is.
    shown = (new, old) if query.with_diffs or summary else ()
    warning = next((each.warning for each in shown if each and each.warning), "")
    lines = tuple(diff.unified(old, new)) if query.with_diffs else ()
    return Difference(key, name, outcome, diff.manager(old, new), summary, lines, warning)


def _summary(name: Name, outcome: Outcome, old: Value, new: Value) -> str:
    """What a controller manages follows from another object's change, and gets only one line."""
    if outcome is Outcome.RECREATED and old.format is new.format is Format.OBJECT:
        old, new = _without_identity(old), _without_identity(new)
        if not (old.warning or new.warning or diff.changes(old, new)):
            return "unchanged"
    is_managed = left_to_controller(name, new.content, lambda _: None)
    return diff.summary(old, new, 1 if is_managed else _FIELDS_MAX)


def _without_identity(value: Value) -> Value:
    metadata = {**value.content.get("metadata", {}), "uid": None, "creationTimestamp": None}
    return replace(value, content={**value.content, "metadata": metadata})
