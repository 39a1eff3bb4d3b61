"""Finds the moment that an undo returns to, if the user gives none."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

from kvshim.base.errors import KvshimError
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes.helm import is_uninstalled, record_status, recorded_in
from kvshim.inspection.kubernetes.keys import Name, make_key, parse_key
from kvshim.inspection.kubernetes.lifecycle import is_leaving
from kvshim.inspection.kubernetes.manifests import Manifest
from kvshim.inspection.kubernetes.undo import intent
from kvshim.inspection.kubernetes.values import Format
from kvshim.inspection.periods import When
from kvshim.inspection.removals import NEAR_MS, Removal, Removals
from kvshim.inspection.source import Moment, Selection, Source
from kvshim.inspection.undo_scope import Scope

DELETION: Final = "its deletion"
CHANGE: Final = "its last change"


class CannotUndo(KvshimError):
    """The message says why, and what to do instead."""


class Onset(NamedTuple):
    """The first change that is undone."""

    moment: Moment
    event: str = DELETION


@dataclass(frozen=True, slots=True)
class OnsetSearch:
    inspector: Inspector
    scope: Scope
    newest: int

    def find(self) -> Onset:
        """Raises `CannotUndo`."""
        scope = self.scope
        if scope.labels:
            return self._ask(
                self._last_removal,
                lambda since: f"nothing of {scope} was deleted {since}: check -l, or pass --at",
            )
        found = [
            (self._of_object(name), str(name))
            for name in scope.names
            if Name("namespaces", "", name.namespace) not in scope.names
        ]
        if scope.release:
            onset = self._ask(
                self._last_uninstall,
                lambda since: (
                    f"{scope.release} was not uninstalled {since}: check its name and -n,"
                    " or pass --at for objects that it lost, or --since for an upgrade"
                ),
            )
            found.append((onset, str(scope.release)))
        (first, one), (last, other) = min(found), max(found)
        start, end = first.moment.time_ms, last.moment.time_ms
        if start and end and end - start > NEAR_MS:
            raise CannotUndo(
                f"{one} changed at {first.moment}, and {other} only at {last.moment}: undo them"
                f" one at a time, or pass --revision {first.moment.revision - 1}"
            )
        return first

    def _ask(
        self, search: Callable[[Source], Onset | None], problem: Callable[[str], str]
    ) -> Onset:
        """Asks the store first, since backups may be slow or unreachable."""
        store = self.inspector.store
        if store is not None and (found := search(store)):
            return found
        source = self.inspector.source
        source.reach()  # a source keeps to its last reach
        if source is not store and (found := search(source)):
            return found
        reach = source.reach()  # the search may have found gaps
        text = problem(f"since {reach.oldest}, as far as {reach.origin} can tell")
        gaps = (f"History has a gap from {last} to {first}." for last, first in reach.gaps)
        raise reach.error(CannotUndo, " ".join([f"{text}.", *gaps]))

    def _of_object(self, name: Name) -> Onset:
        key = make_key(name, self.inspector.prefix)
        stored = (self.inspector.store or self.inspector.source).state(self.newest).get(key)

        def problem(since: str) -> str:
            if stored is None:
                return (
                    f"{name} does not exist, and its deletion did not begin {since}: check the"
                    " name and -n, or pass an older backup in --from"
                )
            if name.resource == "namespaces":
                return (
                    f"{name} exists, and was not deleted {since}: pass --at for objects that were"
                    " deleted in it, --since for changes, or --include-existing for all"
                )
            return (
                f"{name} exists, and was not changed {since}: pass --include-existing for its"
                " manifest"
            )

        last = self._ask(partial(self._last_edit, key, stored.value if stored else None), problem)
        if last.event == CHANGE:
            # A controller creates a deleted object again, and fills it in with further writes.
            removals = Removals(self.inspector, name.__eq__).before(last.moment, lambda _: False)
            return Onset(removals[0].began) if removals else last
        return last

    def _last_edit(self, key: bytes, current: bytes | None, source: Source) -> Onset | None:
        """The start of the object's last deletion, or the last change that a user could make."""
        name = parse_key(key, self.inspector.prefix)
        now = None if current is None else intent(self._object(key, current))
        expected, deleted = current, False
        changes = source.changes(Selection.of_key(key), 0, self.newest)
        for change, before, after in source.edits(changes):
            moment = Moment(change.revision, change.time_ms)
            if after != expected:
                raise CannotUndo(
                    f"{name} changed during a gap in the history, after {moment}: choose a moment"
                    " with --at or --revision; `kvshim history` shows the gaps"
                )
            expected, deleted = before, deleted or change.deleted
            if before is None or (name.resource == "namespaces" and not deleted):
                continue
            old = self._object(key, before)
            if not is_leaving(old) and (deleted or intent(old) != now):
                return Onset(moment, DELETION if deleted else CHANGE)
        return None

    def _last_uninstall(self, source: Source) -> Onset | None:
        prefix, release = self.inspector.prefix, self.scope.release
        records = Selection(accepts=lambda key: recorded_in(parse_key(key, prefix)) == release)
        for change, before, after in source.edits(source.changes(records, 0, self.newest)):
            old, new = (each and self._object(change.key, each) for each in (before, after))
            moment = Moment(change.revision, change.time_ms)
            if is_uninstalled(new) and not is_uninstalled(old):
                return Onset(moment)
            if new is None and record_status(old) == "deployed":  # not by Helm
                return self._first_removal(moment)
        return None

    def _last_removal(self, source: Source) -> Onset | None:
        for each in self._removals().between(source, 0, self.newest):
            if self._is_selected(each) and not each.is_routine:
                return self._first_removal(each.began)
        return None

    def _first_removal(self, last: Moment) -> Onset:
        """Of the selected objects whose removals led up to one. They may have ended after it."""
        removals, source = self._removals(), self.inspector.source
        source.reach()
        later = [each.name for each in removals.between(source, last.revision, self.newest)]
        found = filter(self._is_selected, removals.before(last, self._is_selected, later))
        first = min((each.began for each in found), default=last)
        namespaces = filter(None, self.scope.namespaces)
        return Onset(min((self._termination(each, first) for each in namespaces), default=first))

    def _termination(self, namespace: str, moment: Moment) -> Moment:
        """When a namespace began to terminate, if it was terminating at a moment."""
        inspector, name = self.inspector, Name("namespaces", "", namespace)
        source, _, before = inspector.locate(When(revision=moment.revision - 1))
        stored = source.state(before.revision).get(make_key(name, inspector.prefix))
        if stored is None or not is_leaving(self._object(stored.key, stored.value)):
            return moment
        found = Removals(inspector, name.__eq__).between(
            inspector.source, 0, before.revision, [name]
        )
        return next((each.began for each in found), moment)

    def _removals(self) -> Removals:
        scope = self.scope
        return Removals(self.inspector, scope.is_near if scope.release else scope.covers)

    def _is_selected(self, removal: Removal) -> bool:
        return self.scope.selects(removal.name, removal.value.content)

    def _object(self, key: bytes, stored: bytes) -> Manifest:
        value = self.inspector.decoder.showing_secrets().decode(key, stored)
        if value.format is not Format.OBJECT:
            name = parse_key(key, self.inspector.prefix)
            raise CannotUndo(f"{name}: {value.warning or 'not a Kubernetes object'}")
        return dict(value.content)
