"""Reads of the store, all answered from one snapshot.

A `ReadView` belongs to the thread that opened it and ends with its `with` block. The batch and the
transaction of the writer are views too, and also see what they have written. Every read of keys
verifies the rows that it returns, and raises `DamagedRow`.
"""

import json
from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from typing import Any, Final, NamedTuple

from kvshim.base.errors import (
    CorruptStore,
    DamagedEvent,
    DamagedRow,
    FutureRevision,
    RevisionCompacted,
    RevisionTooLarge,
)
from kvshim.base.types import EventKind, KeyRange, KeyValue, LeaseID, Revision
from kvshim.store.backend import schema
from kvshim.store.backend import statements as sql
from kvshim.store.backend.session import Row, Session
from kvshim.store.backend.statements import (
    CREATE_ID,
    DELETED,
    HEAD,
    ID,
    KEY,
    LEASE,
    TAIL,
    VALUE,
    VERSION,
)
from kvshim.store.backend.value_prefetch import ValuePrefetch
from kvshim.store.backend.version_ids import first_id, last_id, revision_of, sub_of
from kvshim.store.mvcc import auth_switch
from kvshim.store.mvcc.count_cache import CountCache
from kvshim.store.mvcc.encoding import key_pieces
from kvshim.store.mvcc.events import PastEvent
from kvshim.store.mvcc.lost_value import LostValue
from kvshim.store.mvcc.records import AuthRecords, KeyValueHash, LeaseRecord
from kvshim.store.mvcc.row_check import (
    damaged,
    is_intact_change,
    matches_encoding,
    of_type,
    sum_of_checksums,
    verified,
    verified_pair,
)

SELECT_ROWS: Final = 256
"""Rows that `select` fetches at a time, so that no statement stays open between two fetches."""

HISTORY_REVISIONS_MAX: Final = 20_000
"""Revisions that one call of `history` visits. Bounds the time of a scan that finds nothing."""

REVISION_BYTES_MAX: Final = 256 << 20
"""Size of the events of one revision, which a watcher gets in one response."""

CHUNK_BYTES: Final = 1 << 20
"""Bytes that one statement should join, so that no slice of a response is much longer."""

CHUNK_BYTES_MAX: Final = 4 * CHUNK_BYTES
"""The limit for a chunk whose pairs are longer than the previous ones. A single pair may
exceed it.
"""

FIRST_PART_ROWS: Final = 512
"""A page of 500 keys, kube-apiserver's size, is one part."""

CHUNK_ROWS_MAX: Final = 4096

U32: Final = (1 << 32) - 1
U64: Final = 1 << 64
I64_MAX: Final = (1 << 63) - 1


_new: Final = tuple.__new__


class RangeSize(NamedTuple):
    """The first keys of a range: size of their framed pairs in bytes, their number, the last one.

    `is_last` is true when the range ends with them.
    """

    size: int
    rows: int
    last_key: bytes | None
    is_last: bool

    @property
    def rows_for_next(self) -> int:
        """How many rows of this size make about `CHUNK_BYTES`."""
        return max(1, min(CHUNK_ROWS_MAX, CHUNK_BYTES * self.rows // max(1, self.size)))


class RangePart(NamedTuple):
    """Adjacent keys: the range that contains only them, their number, bytes of their framed
    pairs.
    """

    keys: KeyRange
    rows: int
    size: int


class Chunk(NamedTuple):
    """Framed pairs end to end, and their extent."""

    pairs: bytes
    extent: RangeSize


def key_value(key: bytes, row: Row, value: bytes) -> KeyValue:
    """A version with the numbers of a row."""
    version_id, version, lease = row[ID], row[VERSION], row[LEASE]
    create, mod = revision_of(row[CREATE_ID]), revision_of(version_id)
    # KeyValue's own constructor is interpreted, and takes longer than all the rest of a comparison.
    return _new(KeyValue, (key, value, create, mod, version, lease, sub_of(version_id)))


def joined_pair(row: Row) -> bytes:
    """The framed pair of a verified row."""
    return b"".join((row[HEAD], row[VALUE], row[TAIL]))


class ReadView:
    """One snapshot. `counts` caches counts at committed revisions."""

    __slots__ = (
        "_known_hash",
        "_prefetch",
        "_session",
        "compact_revision",
        "counts",
        "revision",
        "walked_id",
    )

    def __init__(
        self,
        session: Session,
        revision: Revision,
        compact_revision: Revision,
        counts: CountCache | None,
        *,
        walked_id: int = 0,
        known_hash: Callable[[int], KeyValueHash | None] | None = None,
        prefetch: ValuePrefetch | None = None,
    ) -> None:
        self._session = session
        self.revision = revision
        self.compact_revision = compact_revision
        self.counts = counts
        self.walked_id = walked_id
        self._known_hash = known_hash
        self._prefetch = prefetch

    @property
    def format_version(self) -> int:
        """The cluster version of the store."""
        row = self._session.one(schema.READ_FORMAT_VERSION)
        assert row is not None
        return int(row[0])

    def read_unless[T](self, is_late: Callable[[], bool], read: Callable[[], T]) -> T | None:
        """See `Session.read_unless`."""
        return self._session.read_unless(is_late, read)

    # --- live keys -----------------------------------------------------------------------------

    def get(self, key: bytes) -> KeyValue | None:
        """The key's present version."""
        row = self._session.one(sql.GET_LIVE_ROW, (key,))
        return None if row is None else self._present(row)

    def _present(self, row: Row) -> KeyValue:
        verified(row)
        return key_value(row[KEY], row, row[VALUE])

    def lost_value(self, key: bytes) -> LostValue:
        """What is known of a present key's value that is `WITHHELD`. Raises `DamagedRow`."""
        row = self._session.one(sql.GET_LIVE_ROW, (key,))
        if row is None:
            raise damaged(key, None)
        return LostValue(row)

    def select(self, keys: KeyRange, limit: int = 0) -> Iterator[KeyValue]:
        """Present versions in key order, the first `limit` of them if it is above 0."""
        left = limit if limit > 0 else I64_MAX
        while left > 0:
            wanted = min(left, SELECT_ROWS)
            rows = self._session.all(*sql.LIVE_ROWS.bind(keys, None, wanted))
            for row in rows:
                yield self._present(row)
            if len(rows) < wanted:
                return
            left -= wanted
            keys = keys.after(rows[-1][KEY])

    def count(self, keys: KeyRange, at: Revision | None = None) -> int:
        """Keys in the range, at present or at a readable revision."""
        if at is None or at >= self.revision:
            row = self._session.one(*sql.LIVE_COUNT.bind(keys))
        else:
            row = self._session.one(*sql.COUNT_AT.bind(keys, last_id(at)))
        assert row is not None
        return int(row[0])

    # --- sizes of versions, with `KEY_BYTES_READ` of their keys; unverified ----------------------

    def keys_ending_in(
        self, ending: bytes, keys: KeyRange, limit: int
    ) -> tuple[bytes | None, list[bytes]]:
        """Of the first `limit` present keys: the last one, and those with this ending."""
        ((last, found),) = self._session.all(*sql.KEYS_ENDING_IN.bind(keys, ending, limit))
        return last, [bytes.fromhex(key) for key in json.loads(found)]

    def key_sizes(
        self, keys: KeyRange, at: Revision, limit: int
    ) -> tuple[bytes | None, list[tuple[bytes, int]]]:
        """Of the first `limit` keys at a revision: the last one, and each with its size."""
        ((last, found),) = self._session.all(*sql.KEY_SIZES_AT.bind(keys, last_id(at), limit))
        return last, [(bytes.fromhex(row[0]), int(row[1])) for row in json.loads(found)]

    def change_sizes(self, after_id: int, limit: int) -> list[tuple[int, bytes, bool, int, int]]:
        """The next versions: id, key, whether it deletes, size, and the replaced size or 0."""
        ((found,),) = self._session.all(sql.CHANGE_SIZES, (after_id, limit))
        rows = sorted(json.loads(found))
        return [(row[0], bytes.fromhex(row[1]), bool(row[2]), row[3], row[4]) for row in rows]

    # --- keys at a revision ----------------------------------------------------------------------

    def readable(self, revision: int) -> Revision:
        """The revision that a request for `revision` reads; 0 and less mean the newest.

        Raises `FutureRevision` and `RevisionCompacted`, in etcd's order.
        """
        if revision > self.revision:
            raise FutureRevision
        at = Revision(revision) if revision > 0 else self.revision
        if at < self.compact_revision:
            raise RevisionCompacted
        return at

    def is_intact(self, at: Revision) -> bool:
        """True while every version that is alive at a revision still exists, compacted or not.

        Physical compaction may have removed what the versions below `walked_id` replaced.
        """
        return self.walked_id <= last_id(at) + 1

    def pair(self, key: bytes, at: Revision) -> bytes | None:
        """One key's framed pair."""
        if at >= self.revision:
            row = self._session.one(sql.GET_LIVE_PAIR, (key,))
        else:
            row = self._session.one(sql.GET_PAIR_AT, (key, None, last_id(at)))
        return None if row is None else verified_pair(key, row)

    def parts(self, keys: KeyRange, at: Revision, limit: int) -> Iterator[RangePart]:
        """The first `limit` keys of a range in parts of about `CHUNK_BYTES`. Reads no value."""
        left, wanted = limit, FIRST_PART_ROWS
        while left > 0:
            extent = self._short_extent(keys, at, min(left, wanted))
            if extent.last_key is None:
                return
            yield RangePart(keys.through(extent.last_key), extent.rows, extent.size)
            if extent.is_last:
                return
            left -= extent.rows
            keys = keys.after(extent.last_key)
            wanted = extent.rows_for_next

    def chunk(self, keys: KeyRange, at: Revision, rows: int) -> Chunk:
        """The first `rows` framed pairs of a range, or fewer if they would be very long."""
        extent = self._short_extent(keys, at, rows)
        if extent.last_key is None:
            return Chunk(b"", extent)
        return Chunk(self.pairs(keys.through(extent.last_key), at), extent)

    def pairs(self, keys: KeyRange, at: Revision) -> bytes:
        """All framed pairs of a short range, end to end."""
        if self._prefetch is None:
            return self._verified_pairs(keys, at)
        before = self._prefetch.before_chunk(self._session, keys, last_id(at))
        pairs = self._verified_pairs(keys, at)
        self._prefetch.after_chunk(before, len(pairs))
        return pairs

    def _verified_pairs(self, keys: KeyRange, at: Revision) -> bytes:
        statement = sql.LIVE_CHUNK if at >= self.revision else sql.CHUNK_AT
        row = self._session.one(*statement.bind(keys, last_id(at)))
        assert row is not None
        pairs: bytes = row[0] or b""
        if sum_of_checksums(pairs) == row[1]:
            return pairs
        # Row by row, to find the damaged one.
        return b"".join([joined_pair(each) for each in self._verified_rows(keys, at, -1)])

    def _short_extent(self, keys: KeyRange, at: Revision, rows: int) -> RangeSize:
        """As many of the first `rows` keys as do not make a very long chunk, at least one."""
        extent = self.extent(keys, at, rows)
        while extent.size > CHUNK_BYTES_MAX and extent.rows > 1:
            extent = self.extent(keys, at, extent.rows_for_next)
        return extent

    def extent(self, keys: KeyRange, at: Revision, limit: int) -> RangeSize:
        """The extent of the first `limit` keys. Reads no value."""
        statement = sql.LIVE_EXTENT if at >= self.revision else sql.EXTENT_AT
        row = self._session.one(*statement.bind(keys, last_id(at), limit))
        assert row is not None
        size, rows, last_key = row
        return RangeSize(size, rows, last_key, rows < limit)

    def versions(self, keys: KeyRange, at: Revision, limit: int) -> list[KeyValue]:
        """Versions in key order; a `limit` of -1 means all."""
        rows = self._verified_rows(keys, at, limit)
        return [key_value(row[KEY], row, row[VALUE]) for row in rows]

    def _verified_rows(self, keys: KeyRange, at: Revision, limit: int) -> list[Row]:
        statement = sql.LIVE_ROWS if at >= self.revision else sql.ROWS_AT
        rows = self._session.all(*statement.bind(keys, last_id(at), limit))
        return [verified(row) for row in rows]

    def versions_without_values(self, keys: KeyRange, at: Revision, limit: int) -> list[KeyValue]:
        """Versions in key order, without their values; a `limit` of -1 means all."""
        is_present = at >= self.revision
        statement = sql.LIVE_BARE if is_present else sql.BARE_AT
        rows = self._session.all(*statement.bind(keys, last_id(at), limit))
        versions = []
        while rows:  # frees each row at once: there may be a million
            row = rows.pop()
            if is_present:
                key, is_confirmed = row[-2], row[-1]
            else:
                key, is_confirmed = row[KEY], matches_encoding(row, row[VALUE])
            if not is_confirmed:
                raise damaged(key, row[ID])
            versions.append(key_value(key, row, b""))
        versions.reverse()
        return versions

    def key_pairs(self, keys: KeyRange, limit: int) -> tuple[list[bytes], int, bytes] | None:
        """The first `limit` present keys: framed pairs without value and lease, number, last key.

        None if a row is damaged: `versions_without_values` names it.
        """
        chunks: list[bytes] = []
        pieces: list[bytes] = []
        count, last_key = 0, b""
        with closing(self._session.iterate(*sql.LIVE_KEYS.bind(keys, None, limit))) as rows:
            for row in rows:
                key: bytes | None = row[3]
                if key is None:
                    return None
                pieces.extend(key_pieces(key, revision_of(row[0]), revision_of(row[1]), row[2], 0))
                count, last_key = count + 1, key
                if count % SELECT_ROWS == 0:
                    chunks.append(b"".join(pieces))
                    pieces = []
        chunks.append(b"".join(pieces))
        return chunks, count, last_key

    def pair_of(self, version: KeyValue) -> bytes:
        """The framed pair of a version that this view has returned."""
        row = self._session.one(sql.GET_PAIR, (first_id(version.mod_revision) | version.sub,))
        assert row is not None
        return verified_pair(version.key, row)

    # --- events ----------------------------------------------------------------------------------

    def history(
        self,
        keys: KeyRange,
        start: Revision,
        end: Revision,
        max_bytes: int,
        *,
        with_prev: bool = True,
    ) -> tuple[list[PastEvent], Revision]:
        """Events of complete revisions from `start` to `end`, and the revision to continue from.

        In order of (revision, sub). Stops after the revision in which `max_bytes` are exceeded, and
        after `HISTORY_REVISIONS_MAX` revisions. At the compact revision itself only each key's last
        change is left, without what it replaced. Raises `RevisionCompacted` if `start` is below it,
        `RevisionTooLarge` for a revision that no response can hold, and `DamagedEvent`.
        """
        if start < self.compact_revision:
            raise RevisionCompacted
        end = Revision(min(end, self.revision, start + HISTORY_REVISIONS_MAX - 1))
        events: list[PastEvent] = []
        size = 0
        for event in self._read_events(keys, start, end, int(with_prev)):
            if size > max_bytes and event.revision != events[-1].revision:
                return events, event.revision
            if size > REVISION_BYTES_MAX:
                before = [earlier for earlier in events if earlier.revision != event.revision]
                if not before:
                    raise RevisionTooLarge(event.revision)
                return before, event.revision
            events.append(event)
            size += event.size
        return events, Revision(max(start, end + 1))

    def _read_events(
        self, keys: KeyRange, start: Revision, end: Revision, with_prev: int
    ) -> Iterator[PastEvent]:
        first, last = first_id(start), last_id(end)
        if keys.is_single:
            rows = self._session.iterate(
                sql.EVENTS_OF_KEY[with_prev], (keys.start, b"", first, last)
            )
        else:
            rows = self._session.iterate(*sql.EVENTS_IN_RANGE[with_prev].bind(keys, first, last))
        compacted: dict[bytes, PastEvent] = {}
        for row in rows:
            try:
                event = self._past_event(row, with_prev)
            except DamagedRow as error:
                rows.close()  # the error's traceback would keep the statement open
                raise DamagedEvent(error, revision_of(row[ID])) from None
            if event.revision != self.compact_revision and compacted:
                yield from sorted(compacted.values(), key=lambda event: event.sub)
                compacted = {}
            if event.revision == self.compact_revision:
                compacted[row[KEY]] = event
            else:
                yield event
        yield from sorted(compacted.values(), key=lambda event: event.sub)

    def _past_event(self, row: Row, with_prev: int) -> PastEvent:
        if not is_intact_change(row):
            raise damaged(row[KEY], row[ID])
        revision = revision_of(row[ID])
        prev = None
        if with_prev and revision > self.compact_revision:
            if row[DELETED] and revision_of(row[CREATE_ID]) == revision:
                # The life began in this revision, so the previous version belongs to an earlier
                # life.
                prev = self.pair(row[KEY], Revision(revision - 1))
            elif row[-1] is not None:
                prev = verified_pair(row[KEY], row[DELETED + 1 :])
        kind = EventKind.DELETE if row[DELETED] else EventKind.PUT
        return PastEvent(kind, revision, sub_of(row[ID]), joined_pair(row), prev)

    # --- everything, for hashing -----------------------------------------------------------------

    def any_alive(self, at: Revision) -> bool:
        """True when some key is alive at a revision."""
        row = self._session.one(sql.ANY_ALIVE, (last_id(at),))
        return row is not None and bool(row[0])

    def any_deleted_at(self, revision: Revision) -> bool:
        """True when some key was deleted at a revision."""
        row = self._session.one(sql.ANY_DELETED, (first_id(revision), last_id(revision)))
        return row is not None and bool(row[0])

    def compaction_hash(self, revision: int) -> KeyValueHash | None:
        """The hash made when a revision was compacted, or None."""
        return None if self._known_hash is None else self._known_hash(revision)

    def hashed_versions(
        self, bounds: tuple[int, int, int], after_id: int
    ) -> Generator[tuple[Any, ...]]:
        """(id, key if it is a deletion, head, value if the hash covers it, tail), in order.

        `bounds` are the last ids of the compact revision, of the hashed revision, and of the
        revision at which a version up to the compact revision must be alive.
        """
        return self._session.iterate(sql.HASHED_VERSIONS, (*bounds, after_id))

    def exported_versions(
        self, compact: tuple[int, int], after_id: int, until_id: int
    ) -> Generator[tuple[Any, ...]]:
        """The rows that a finished compaction leaves, for the caller to verify.

        `compact` are the first and last id of the compact revision. The other versions have a row
        too, whose last column is false.
        """
        return self._session.iterate(sql.EXPORTED_VERSIONS, (*compact, after_id, until_id))

    def rows(self, statement: str, parameters: tuple[Any, ...]) -> list[tuple[Any, ...]]:
        """The rows of one of the backend's statements, for modules that read more than keys."""
        return self._session.all(statement, parameters)

    def iterate(self, statement: str, parameters: tuple[Any, ...]) -> Generator[tuple[Any, ...]]:
        """As `rows`, one at a time. The caller must close the iterator."""
        return self._session.iterate(statement, parameters)

    def connection(self) -> Session:
        """For the check of the pages."""
        return self._session

    # --- leases, alarms, meta ------------------------------------------------------------------

    def leases(self) -> list[LeaseRecord]:
        """All leases, by id."""
        return [LeaseRecord(*of_type(int, row)) for row in self._session.all(schema.ALL_LEASES)]

    def lease(self, lease: LeaseID) -> LeaseRecord | None:
        """One lease."""
        row = self._session.one(schema.ONE_LEASE, (lease,))
        return None if row is None else LeaseRecord(*of_type(int, row))

    def lease_keys(self, lease: LeaseID, limit: int = -1) -> list[bytes]:
        """The live keys attached to a lease, in key order; the first `limit` of them."""
        rows = self._session.all(schema.LEASE_KEYS, (lease, limit))
        if any(attached != lease for _, attached in rows):
            raise CorruptStore("the store is corrupt: the index of leases does not match the keys")
        return [key for key, _ in rows]

    def alarms(self) -> list[tuple[int, int]]:
        """(member id, alarm type) of the active alarms, in that order."""
        rows = [of_type(int, row) for row in self._session.all(schema.ALL_ALARMS)]
        return sorted((member % U64, kind) for member, kind in rows)

    def auth(self) -> AuthRecords | None:
        """Users and roles; None until a command has changed them."""
        record = self.meta(auth_switch.META_NAME)
        if self._session.one(schema.HAS_AUTH) is None:
            if record is not None:
                raise CorruptStore("authentication is on, but the tables of users are missing")
            return None
        row = self._session.one(schema.GET_AUTH)
        if row is None:
            raise CorruptStore("the authentication setting is missing")
        enabled, revision = of_type(int, row)
        users = [of_type(bytes, user)[0] for user in self._session.all(schema.ALL_USERS)]
        roles = [of_type(bytes, role)[0] for role in self._session.all(schema.ALL_ROLES)]
        is_enabled = bool(enabled) or auth_switch.proves_enabled(record, revision)
        return AuthRecords(is_enabled, revision, users, roles)

    def meta(self, name: str) -> bytes | None:
        """A named value of the node's own."""
        row = self._session.one(schema.GET_META, (name,))
        return None if row is None else of_type(bytes, row)[0]
