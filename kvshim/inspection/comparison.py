"""How the objects of two moments differ.

Only each key's first and last change in the window are read, so no store is rebuilt for it.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import StrEnum, auto
from functools import cached_property
from itertools import batched
from typing import Final

from kvshim.inspection.history import HistoryQuery, WithoutRoutine
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes import diff
from kvshim.inspection.kubernetes.keys import Name, parse_key
from kvshim.inspection.kubernetes.lifecycle import left_to_controller
from kvshim.inspection.kubernetes.noise import (
    are_whole_objects,
    differs_only_in_status,
    without_noise,
)
from kvshim.inspection.kubernetes.values import Decoder, Format, Value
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


@dataclass(frozen=True)
class NetChange:
    """A key's values at both ends of a window; None where it did not exist. Decoded on demand."""

    key: bytes
    name: Name
    outcome: Outcome
    stored: tuple[bytes | None, bytes | None]
    decoder: Decoder

    @cached_property
    def old(self) -> Value | None:
        return self._decode(self.stored[0])

    @cached_property
    def new(self) -> Value | None:
        return self._decode(self.stored[1])

    def _decode(self, stored: bytes | None) -> Value | None:
        return None if stored is None else self.decoder.decode(self.key, stored)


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
            row
            for each in net_changes(inspector, source, scope, window, with_routine=query.with_noise)
            if not query.only_deletions or each.outcome in (Outcome.DELETED, Outcome.RECREATED)
            if not scope.exclusions_of(each.name) and (row := _difference(each, query))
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
    with inspector.progress("Comparing objects") as advance:
        for done, (first, outcome, stored) in enumerate(_with_values(source, found)):
            advance(done, len(found))
            if outcome is Outcome.MODIFIED and (
                stored[0] == stored[1] or (not with_routine and differs_only_in_status(*stored))
            ):
                continue
            name = parse_key(first.key, inspector.prefix)
            net = Outcome.CREATED if first.created else outcome
            if _may_match(
                scope, change := NetChange(first.key, name, net, stored, inspector.decoder)
            ):
                yield change


def _with_values(
    source: Source, ends: list[tuple[Change, Change, Outcome]]
) -> Iterator[tuple[Change, Outcome, tuple[bytes | None, bytes | None]]]:
    for some in batched(ends, _KEYS_AT_ONCE, strict=False):
        wanted = {change for first, last, _ in some for change in (first, last)}
        ordered = sorted(wanted, key=lambda change: (change.revision, change.sub))
        edits = {edit.change: edit for edit in source.edits(ordered)}
        for first, last, outcome in some:
            yield first, outcome, (edits[first].before, edits[last].after)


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


def _may_match(scope: Scope, change: NetChange) -> bool:
    if not (scope.labels or scope.release):
        return change.stored != (None, None)
    return any(
        (value.format is Format.ENCRYPTED and scope.is_near(change.name))
        or scope.selects(change.name, value.content)
        for value in (change.old, change.new)
        if value
    )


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


def _difference(change: NetChange, query: DiffQuery) -> Difference | None:
    """None for noise that was not asked for."""
    key, name, outcome = change.key, change.name, change.outcome
    if outcome is Outcome.DELETED and not query.with_diffs:
        return Difference(key, name, outcome, "", "", (), "")
    old, new, found = change.old, change.new, None
    if not query.with_noise:
        quiet = without_noise(old), without_noise(new)
        if found := diff.changes(*quiet):
            old, new = quiet
        elif are_whole_objects(old, new):  # otherwise, unknown fields may differ
            return None
    summary = _summary(change, old, new, found) if old and new else ""
    # That a key was created or deleted is certain, whatever its value is.
    shown = (new, old) if query.with_diffs or summary else ()
    warning = next((each.warning for each in shown if each and each.warning), "")
    lines = tuple(diff.unified(old, new)) if query.with_diffs else ()
    return Difference(key, name, outcome, diff.manager(old, new, found), summary, lines, warning)


def _summary(
    change: NetChange, old: Value, new: Value, found: list[diff.FieldChange] | None
) -> str:
    """What a controller manages follows from another object's change, and gets only one line."""
    if change.outcome is Outcome.RECREATED and old.format is new.format is Format.OBJECT:
        old, new = _without_identity(old), _without_identity(new)
        found = diff.changes(old, new)
        if not (old.warning or new.warning or found):
            return "unchanged"
    is_managed = left_to_controller(change.name, new.content, lambda _: None)
    return diff.summary(old, new, 1 if is_managed else _FIELDS_MAX, found)


def _without_identity(value: Value) -> Value:
    metadata = {**value.content.get("metadata", {}), "uid": None, "creationTimestamp": None}
    return replace(value, content={**value.content, "metadata": metadata})
