"""One command's changes: puts and deletes keys at the next revision, and collects the events.

A transaction reads what it has written. Its revision is the batch's until it changes something,
then one more.
Runs in a batch, possibly on the event loop: must not block.

Its memory is bounded, however much one command changes. A range is deleted in parts. Events that
become too many are dropped, and watchers read them from the history. A command that changes more
keys than one revision has ids continues in the next revision.
"""

from array import array
from collections.abc import Callable
from typing import Final

from kvshim.base.errors import DamagedRow
from kvshim.base.types import EventKind, KeyRange, KeyValue, LeaseID, Revision
from kvshim.store.backend import statements as sql
from kvshim.store.backend.session import Row
from kvshim.store.backend.statements import CREATE_ID, HEAD, ID, KEY, TAIL, VALUE, VERSION
from kvshim.store.backend.version_ids import first_id, revision_of, sub_of
from kvshim.store.mvcc.batch_session import BatchSession
from kvshim.store.mvcc.encoding import checksum, encode_deletion, encode_put
from kvshim.store.mvcc.events import Event
from kvshim.store.mvcc.row_check import WITHHELD, damaged
from kvshim.store.mvcc.view import ReadView, joined_pair, key_value

_Pieces = tuple[bytes, ...]

_NO_EVENTS: Final[list[Event]] = []

EVENTS_BYTES_MAX: Final = 32 << 20
"""Approximate memory that the events of one batch may take."""

EVENT_BYTES: Final = 512
"""Memory that an event takes besides its values."""

PART_ROWS: Final = 1_000
"""Keys of a range that are deleted at a time."""


class BatchChanges(ReadView):
    """What the commands of one batch have written. `WriteBatch` adds the SQLite transaction."""

    __slots__ = ("creations", "deletions", "events_bytes", "keys", "put_bytes", "puts", "written")

    def __init__(self, keys: BatchSession, revision: Revision, compact_revision: Revision) -> None:
        super().__init__(keys, revision, compact_revision, None)
        self.keys = keys
        self.written = array("I")
        """32 bits for everything that was written, in order; a version counts by its checksum."""
        self.puts = 0
        self.put_bytes = 0
        """Bytes of keys and values."""
        self.creations = self.deletions = 0
        self.events_bytes = 0

    def advance(self, revision: Revision) -> None:
        """Set the revision at which a command ended. Its `WriteTxn` calls this."""
        self.revision = revision


class WriteTxn(ReadView):
    """`WriteBatch.begin` creates it, `finish` ends it. See the module's docstring."""

    __slots__ = (
        "_batch",
        "_changes",
        "_events",
        "_keys",
        "_originals",
        "base_revision",
        "in_history",
    )

    def __init__(self, batch: BatchChanges) -> None:
        super().__init__(batch._session, batch.revision, batch.compact_revision, None)
        self.base_revision = batch.revision
        self._batch = batch
        self._changes = 0
        self._events: list[Event] = []
        self.in_history: KeyRange | None = None
        """Set once events were dropped: a range that contains all keys changed so far."""
        # The framed pair of each changed key before this transaction; None if it was absent.
        self._originals: dict[bytes, _Pieces | None] = {}
        self._keys = batch.keys

    def get(self, key: bytes) -> KeyValue | None:
        """The key's present version. Here and in `select`, the value may be `WITHHELD`."""
        row = self._keys.live(key)
        return None if row is None else key_value(key, row, row[VALUE])

    def _present(self, row: Row) -> KeyValue:
        row = self._keys.usable(row)
        return key_value(row[KEY], row, row[VALUE])

    def may_withhold(self, error: DamagedRow) -> bool:
        """See `ApplyHooks.may_withhold`."""
        return self._keys.may_withhold(error)

    def pair(self, key: bytes, at: Revision) -> bytes | None:
        """One key's framed pair."""
        if at < self.revision:
            return super().pair(key, at)
        row = self._keys.live(key)
        if row is not None and row[VALUE] is WITHHELD:
            raise damaged(key, row[ID])
        return None if row is None else joined_pair(row)

    def put(self, key: bytes, value: bytes, lease: LeaseID) -> None:
        """Write a version."""
        self._put(key, value, lease, 0)

    def keep_withheld(self, key: bytes, lease: LeaseID) -> None:
        """Write a version with the key's damaged value, which fails its checksum as before."""
        lost = self.lost_value(key)
        self._batch.events_bytes += EVENTS_BYTES_MAX + 1  # only events of the history are verified
        self._put(key, lost.stored, lease, lost.checksum_error())
        self._keys.write_and_invalidate()  # a cached row counts as verified

    def _put(self, key: bytes, value: bytes, lease: LeaseID, checksum_error: int) -> None:
        version_id = self._next_id()
        revision = self.revision
        row = self._keys.live(key)
        if row is None:
            create_id, version = version_id, 1
            self._batch.creations += 1
        else:
            create_id, version = row[CREATE_ID], row[VERSION] + 1
        create = revision_of(create_id)
        head, tail = encode_put(key, create, revision, version, value, lease)
        crc = checksum(head, tail, value) ^ checksum_error
        self._keys.put(key, (create_id, version_id, version, lease, value, head, tail), crc)
        self._batch.written.append(crc)
        self._batch.puts += 1
        self._batch.put_bytes += len(key) + len(value)
        self._batch.events_bytes += (
            EVENT_BYTES + len(value) + (0 if row is None else len(row[VALUE]))
        )
        if self._batch.events_bytes > EVENTS_BYTES_MAX:
            self._drop_events(KeyRange.of(key, b""))
        else:
            original = self._original(key, row)
            self._events.append(
                Event(
                    EventKind.PUT,
                    revision,
                    sub_of(version_id),
                    key,
                    (head, value, tail),
                    original if create < revision else None,
                )
            )

    def delete_key(self, key: bytes, on_deleted: Callable[[KeyValue], None] | None = None) -> int:
        """Like `delete_range`, for one key."""
        row = self._keys.live(key)
        if row is None:
            return 0
        self._batch.events_bytes += EVENT_BYTES + len(row[VALUE])
        if self._batch.events_bytes > EVENTS_BYTES_MAX:
            self._drop_events(KeyRange.of(key, b""))
        self._delete(key, row, on_deleted)
        return 1

    def delete_range(
        self, keys: KeyRange, on_deleted: Callable[[KeyValue], None] | None = None
    ) -> int:
        """Delete the live keys of a range; returns how many.

        Calls `on_deleted` with each deleted version, in key order.
        """
        if keys.is_single:
            return self.delete_key(keys.start, on_deleted)
        if self.extent(keys, self.revision, EVENTS_BYTES_MAX // EVENT_BYTES + 1).is_last:
            return self._delete_parts(keys, on_deleted)
        self._batch.events_bytes += EVENTS_BYTES_MAX + 1  # make no events only to drop them
        # Keys come in another order than the index of lives has, so its pages are needed often.
        with self._keys.page_cache_of(EVENTS_BYTES_MAX // 2):
            return self._delete_parts(keys, on_deleted)

    def _delete_parts(self, keys: KeyRange, on_deleted: Callable[[KeyValue], None] | None) -> int:
        count = 0
        while True:
            part = self._short_extent(keys, self.revision, PART_ROWS)
            if part.last_key is None:
                return count
            here = keys.through(part.last_key)
            needs_values = self._batch.events_bytes <= EVENTS_BYTES_MAX or on_deleted is not None
            if not needs_values and self._names_own_versions(here):
                self._drop_events(here)
                self._delete_without_events(here)
            else:
                rows = self._session.all(*sql.LIVE_ROWS.bind(here, None, -1))
                rows = [self._keys.usable(row) for row in rows]
                self._batch.events_bytes += sum([EVENT_BYTES + len(row[VALUE]) for row in rows])
                if self._batch.events_bytes > EVENTS_BYTES_MAX:
                    self._drop_events(here)
                for row in rows:
                    self._delete(row[KEY], row, on_deleted)
            count += part.rows
            if part.is_last:
                return count
            keys = keys.after(part.last_key)

    def _names_own_versions(self, keys: KeyRange) -> bool:
        """True if `history` confirms these keys: a deletion gives each a valid checksum."""
        return self._session.one(*sql.FIRST_UNCONFIRMED.bind(keys)) is None

    def _delete_without_events(self, keys: KeyRange) -> None:
        """Write the same rows as `_delete` would for each key, by fewer statements."""
        deletions: list[object] = []
        for key, create_id in self._session.all(*sql.LIVE_LIVES.bind(keys)):
            version_id = self._next_id()
            pair = encode_deletion(key, self.revision)
            crc = checksum(pair, b"", b"")
            deletions += (version_id, create_id, crc, key, pair)
            self._batch.written.append(crc)
            self._batch.deletions += 1
        self._keys.delete_range(keys, deletions)

    def _delete(self, key: bytes, row: Row, on_deleted: Callable[[KeyValue], None] | None) -> None:
        """Delete a key, whose row has the form of `BatchSession.live`. Its event is counted."""
        version_id = self._next_id()
        pair = encode_deletion(key, self.revision)
        crc = checksum(pair, b"", b"")
        self._keys.delete(key, row[CREATE_ID], version_id, crc, pair)
        self._batch.written.append(crc)
        self._batch.deletions += 1
        if on_deleted is not None:
            on_deleted(key_value(key, row, row[VALUE]))
        if self._batch.events_bytes <= EVENTS_BYTES_MAX:
            self._events.append(
                Event(
                    EventKind.DELETE,
                    self.revision,
                    sub_of(version_id),
                    key,
                    (pair,),
                    self._original(key, row),
                )
            )

    def finish(self) -> list[Event]:
        """End the transaction, and advance the batch to its revision.

        Returns the events in order of change, none if `in_history` is set.
        """
        events, self._events = self._events, _NO_EVENTS
        self._batch.advance(self.revision)
        return events

    def _drop_events(self, keys: KeyRange) -> None:
        """Drop all events of this command, which take too much memory with those about `keys`."""
        for event in self._events:
            keys = keys.hull(KeyRange.of(event.key, b""))
        self._events, self._originals = [], {}
        self.in_history = keys if self.in_history is None else self.in_history.hull(keys)

    def _next_id(self) -> int:
        """The id of the next change. After the last id of a revision comes the next revision."""
        version_id = first_id(self.base_revision + 1) + self._changes
        self._changes += 1
        self.revision = revision_of(version_id)
        return version_id

    def _original(self, key: bytes, row: Row | None) -> _Pieces | None:
        """The previous pair of an event: the version before this revision."""
        if key not in self._originals:
            if row is None or row[VALUE] is WITHHELD:
                self._originals[key] = None
            else:
                self._originals[key] = (row[HEAD], row[VALUE], row[TAIL])
        return self._originals[key]
