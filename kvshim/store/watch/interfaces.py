"""What this package needs from the store: protocols for events and the history.

The hub can be tested on any store that implements them.
"""

from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import Protocol

from kvshim.base.types import EventKind, KeyRange, Revision


class WatchedEvent(Protocol):
    """One change of one key, immutable, encoded once for all watchers."""

    @property
    def kind(self) -> EventKind: ...

    @property
    def revision(self) -> Revision: ...

    @property
    def key(self) -> bytes: ...

    @property
    def size(self) -> int:
        """Approximate bytes of the event, encoded with the previous pair."""

    def encoded(self, with_prev: bool, /) -> bytes:  # noqa: FBT001 - as `mvcc.events.Event` has it
        """The event framed as field 11 of `WatchResponse`."""

    def drop_encoded(self) -> None:
        """Free what `encoded` has cached."""


class HistoryView(Protocol):
    """One snapshot of the store."""

    @property
    def revision(self) -> Revision: ...

    @property
    def compact_revision(self) -> Revision: ...

    def history(
        self,
        keys: KeyRange,
        start: Revision,
        end: Revision,
        max_bytes: int,
        /,
        *,
        with_prev: bool = True,
    ) -> tuple[Sequence[WatchedEvent], Revision]:
        """Events of complete revisions from `start` to `end` inclusive, in order, until
        `max_bytes`.

        The second value is the revision to continue from, `end + 1` when nothing is left. Without
        `with_prev` the events lack what they replaced. Raises `RevisionTooLarge`.
        """


class HistoryStore(Protocol):
    """The store: committed revisions, readable on any thread, and snapshots."""

    @property
    def revision(self) -> Revision: ...

    @property
    def compact_revision(self) -> Revision: ...

    def read(self) -> AbstractContextManager[HistoryView]: ...
