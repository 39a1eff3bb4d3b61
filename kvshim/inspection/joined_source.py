"""The `Source` for a store and its backups, which supply only what the store has compacted."""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.cluster.operator.admin_socket import NotRunning
from kvshim.inspection.backups_source import BackupsSource
from kvshim.inspection.source import (
    AmbiguousTime,
    Change,
    Edit,
    Moment,
    NotKept,
    Outdated,
    Period,
    Reach,
    Selection,
    State,
)
from kvshim.inspection.store_source import StoreSource

RELIST_SECONDS: Final = 30.0
"""How often to list backups again that fail, or that end before the store begins."""


class JoinedSource:
    """Backups that cannot be opened are a note in `reach`; the store still answers.

    `backups` is a result of `open_backups`, if there is one already.
    """

    def __init__(
        self,
        store: StoreSource,
        open_backups: Callable[[], BackupsSource],
        backups: BackupsSource | None = None,
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        self._store = store
        self._open_backups = open_backups
        self._now = now
        self._backups = backups
        self._replaced: BackupsSource | None = None
        """The previous backups stay open, since a caller may still hold one of their states."""
        self._listed_at = float("-inf") if backups is None else now()
        self._failure = ""
        own = store.reach()
        self._oldest, self._newest = own.oldest.revision, own.newest.revision
        """The store's revisions as of the last `reach`."""

    def reach(self) -> Reach:
        own = self._store.reach()
        self._oldest, self._newest = own.oldest.revision, own.newest.revision
        if self._oldest <= 1:  # nothing is older
            return own
        if (backups := self._current_backups()) is None:
            return Reach(own.periods, own.origin, (*own.notes, *filter(None, [self._failure])))
        past = backups.estimated_reach()
        periods = [each for each in past.periods if each.first.revision < self._oldest]
        if periods and periods[-1].last.revision >= self._oldest:
            periods[-1] = Period(periods[-1].first, own.newest)
        else:
            periods += own.periods
        return Reach(tuple(periods), f"{own.origin} and its backups", own.notes + past.notes)

    def moment_at(self, time_ms: int) -> Moment:
        try:
            return self._store.moment_at(time_ms)
        except AmbiguousTime:
            raise
        except NotKept as error:
            moment = self._require_backups(error).moment_at(time_ms)
        return self.moment_of(moment.revision) if moment.revision > self._oldest else moment

    def moment_of(self, revision: int) -> Moment:
        try:
            return self._store.moment_of(revision)
        except NotKept as error:
            return self._backups_with(revision, error).moment_of(revision)

    def state(self, revision: int) -> State:
        try:
            return self._store.state(revision)
        except NotKept as error:
            return self._backups_with(revision, error).state(revision)

    def changes(self, selection: Selection, after: int, through: int) -> Iterator[Change]:
        oldest = self._oldest
        if through > oldest:
            yield from self._store.changes(selection, max(after, oldest), through)
        if max(after, 1) < oldest and (backups := self._backups or self._current_backups()):
            try:
                yield from backups.changes(selection, after, min(through, oldest))
            except Outdated:
                self._listed_at = self._now()  # a new listing would forget the gap
                raise

    def edits(self, changes: Iterable[Change]) -> Iterator[Edit]:
        for change in changes:
            if change.revision > self._oldest or self._backups is None:
                yield from self._store.edits([change])
            else:
                yield self._backups.edit(change)

    def close(self) -> None:
        with ExitStack() as sources:
            for source in (self._store, self._backups, self._replaced):
                if source is not None:
                    sources.callback(source.close)

    def _current_backups(self) -> BackupsSource | None:
        """Backups that were listed long ago no longer reach the store, which has compacted more."""
        old = self._backups
        if old is not None and old.last_revision >= self._oldest:
            return old
        if self._now() >= self._listed_at + RELIST_SECONDS:
            try:
                self._backups = self._open_backups()
            except KvshimError as error:
                self._failure = f"Older changes are not available: {error}."
                if isinstance(error, NotRunning):  # asking again costs nothing
                    return old
            else:
                if self._replaced is not None:
                    self._replaced.close()
                self._replaced = old
            self._listed_at = self._now()
        return self._backups

    def _require_backups(self, refusal: NotKept) -> BackupsSource:
        if (backups := self._current_backups()) is None:
            raise NotKept(f"{refusal}. {self._failure}" if self._failure else str(refusal))
        return backups

    def _backups_with(self, revision: int, refusal: NotKept) -> BackupsSource:
        if revision > self._newest:
            raise refusal
        return self._require_backups(refusal)
