"""Finds in the history when removals began.

An object is marked first, and deleted when its finalizers have run. One command removes many
objects in turn, and nothing but their times connects them.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes.helm import record_status, recorded_in
from kvshim.inspection.kubernetes.keys import Name, make_key, parse_key
from kvshim.inspection.kubernetes.lifecycle import has_finished, is_leaving, left_to_controller
from kvshim.inspection.kubernetes.noise import ROUTINE_RESOURCES
from kvshim.inspection.kubernetes.paths import lookup
from kvshim.inspection.kubernetes.values import Value
from kvshim.inspection.periods import When
from kvshim.inspection.source import Change, Moment, NotKept, Selection, Source

NEAR_MS: Final = 60_000
_PAUSE_MS: Final = 5_000
"""Removals that follow each other this closely are of one command, however long it takes."""
_REVISION_MS: Final = 200
"""Stands in for the time between two revisions, where a source has no times."""
_ROUTINE: Final = ("", "endpoints", "ipaddresses", *ROUTINE_RESOURCES)


class Removal(NamedTuple):
    name: Name
    began: Moment
    value: Value
    """The version before it."""

    @property
    def is_routine(self) -> bool:
        name, content = self.name, self.value.content
        if lookup(content, ("spec", "persistentVolumeReclaimPolicy")) == "Delete":
            return True  # it follows its claim
        return has_finished(name, content) or bool(
            left_to_controller(name, content, lambda _: None)
        )


class Removals:
    """Of the objects that `accepts` takes. Values show Secrets."""

    def __init__(self, inspector: Inspector, accepts: Callable[[Name], bool]) -> None:
        self._inspector = inspector
        self._prefix = prefix = inspector.prefix
        self._decoder = inspector.decoder.showing_secrets()

        def accepts_key(key: bytes) -> bool:
            name = parse_key(key, prefix)
            return name.resource not in _ROUTINE and accepts(name)

        self._keys = Selection(accepts=accepts_key)

    def between(
        self, source: Source, after: int, through: int, leaving: Iterable[Name] = ()
    ) -> Iterator[Removal]:
        """Those that ended in a period, and those of `leaving` that began in it; newest first."""
        pending, ended = {make_key(name, self._prefix) for name in leaving}, set()
        for change in source.changes(self._keys, after, through):
            if change.deleted or self._ends_uninstall(source, change):
                pending.add(change.key)
                ended.add(change.key)
            yield from self._begun_by(source, change, pending)
        pending &= ended
        earlier = source.changes(Selection(accepts=pending.__contains__), 0, after)
        while pending and (older := next(earlier, None)):
            yield from self._begun_by(source, older, pending)

    def before(
        self, moment: Moment, belongs: Callable[[Removal], bool], leaving: Iterable[Name] = ()
    ) -> list[Removal]:
        """Those of the minute up to a moment, and further back while `belongs` takes them."""
        found: list[Removal] = []
        since = _shifted(moment, -NEAR_MS)
        while True:
            source, _, window = self._inspector.window(since, moment, 0)
            more = self.between(source, window.after.revision, moment.revision, leaving)
            found += (each for each in more if not each.is_routine)
            first = min((each.began for each in found if belongs(each)), default=None)
            if first is None or window.after.revision >= moment.revision:
                return found
            since, moment = _shifted(first, -_PAUSE_MS), window.after

    def after(self, source: Source, moment: Moment, newest: int) -> list[Removal]:
        """Those of the minute after a moment."""
        with suppress(NotKept):
            start = source.moment_of(moment.revision + 1)
            newest = min(newest, _shifted(start, NEAR_MS).resolve(source).revision)
        return [e for e in self.between(source, moment.revision, newest) if not e.is_routine]

    def _ends_uninstall(self, source: Source, change: Change) -> bool:
        """`helm uninstall --keep-history` deletes no record."""
        if not recorded_in(parse_key(change.key, self._prefix)):
            return False
        (edit,) = source.edits([change])
        record = self._decoder.decode(change.key, edit.after or b"")
        return record_status(record.content) == "uninstalled"

    def _begun_by(self, source: Source, change: Change, pending: set[bytes]) -> Iterator[Removal]:
        if change.key not in pending:
            return
        (edit,) = source.edits([change])
        if edit.before is None:
            pending.remove(change.key)
        elif not is_leaving((value := self._decoder.decode(change.key, edit.before)).content):
            pending.remove(change.key)
            name = parse_key(change.key, self._prefix)
            yield Removal(name, Moment(change.revision, change.time_ms), value)


def _shifted(moment: Moment, by_ms: int) -> When:
    if moment.time_ms is None:
        return When(revision=max(1, moment.revision + by_ms // _REVISION_MS))
    return When(time_ms=moment.time_ms + by_ms, is_default=True)
