"""HashKV: a CRC-32C whose value is etcd's for the same history.

etcd hashes its bucket name and then, in order of revision, each version's key (main revision, `_`,
sub-revision, big-endian, and `t` after a deletion) and its encoded pair. The rules of etcd 3.7's
`storage/mvcc/hash.go` select the versions: everything above the compact revision, and below it only
what is alive at the hashed revision; if nothing is alive there, what a finished compaction keeps.
The lives of the keys answer both, so the value does not depend on the progress of physical
compaction.

As in etcd, each compaction also hashes the versions that it is about to compact, as of the
compaction before it, and HashKV answers with that hash for a compacted revision. Each version is
read once.
"""

import struct
import threading
from collections.abc import Callable
from contextlib import closing
from typing import Final

from kvshim.base.errors import CorruptStore, FutureRevision, RevisionCompacted
from kvshim.base.types import Revision
from kvshim.store.backend.version_ids import SUB_BITS, SUB_MAX, last_id
from kvshim.store.mvcc.encoding import encode_tombstone, extend, unframe
from kvshim.store.mvcc.records import KeyValueHash
from kvshim.store.mvcc.view import ReadView

_BUCKET: Final = b"key"
_TOMBSTONE: Final = b"t"
_ZEROS_BYTES: Final = 64 << 10
_revision_key: Final = struct.Struct(">QcQ").pack

STEP_ROWS: Final = 20_000
STEP_BYTES: Final = 8 << 20
"""Versions visited, and bytes hashed, in one snapshot."""

DEAD_MAX: Final = 32_768
"""Ids in `HashRun.dead`, about 1 MiB."""

BEFORE_ALL: Final = Revision(-1)
"""A revision below the first one: nothing was written up to here."""

COMPACTION_HASHES_MAX: Final = 10
"""etcd keeps as many."""


class HashRun:
    """The hash of a history in steps, each a short read.

    The hashed versions do not change any more. Only physical compaction could remove them, so the
    caller retains their revision while the run lasts, and each snapshot checks them.
    """

    def __init__(self, compact: Revision, at: Revision, alive_at: Revision) -> None:
        """Versions up to `compact` count if they are alive at `alive_at`."""
        self.compact_revision = compact
        self.at = at
        self._crc: int = extend(0, _BUCKET)
        self.finished = False
        # A client may name a revision so far below the first that it has no id.
        at, alive_at = max(at, BEFORE_ALL), max(alive_at, BEFORE_ALL)
        self._bounds = (last_id(compact), last_id(at), last_id(alive_at))
        self.after_id = 0
        """The last version that was visited."""
        self.dead: list[int] = []
        """The first versions up to `compact` that are dead at `at`, for physical compaction."""
        self._dead_max = DEAD_MAX if alive_at == at else 0
        self._bytes_hashed = 0
        self._windows: list[tuple[int, int]] = []

    @classmethod
    def of_revision(cls, view: ReadView, revision: int) -> HashRun:
        """The run for HashKV; 0 is the newest revision.

        Raises `RevisionCompacted`, `FutureRevision`.
        """
        compact = view.compact_revision
        if 0 < revision < compact:
            raise RevisionCompacted
        if revision > view.revision:
            raise FutureRevision
        at = Revision(revision) if revision != 0 else view.revision
        return cls(compact, at, at if view.any_alive(max(at, BEFORE_ALL)) else compact)

    @classmethod
    def of_compaction(cls, view: ReadView, previous: Revision, revision: Revision) -> HashRun:
        """The run for a compaction.

        A compaction at a deletion keeps that deletion, so something is left.
        """
        kept = view.any_alive(revision) or view.any_deleted_at(revision)
        return cls(previous, revision, revision if kept else previous)

    def step(self, view: ReadView, rows_max: int = STEP_ROWS, bytes_max: int = STEP_BYTES) -> None:
        """Hash more versions.

        Raises `RevisionCompacted` if versions are gone that the hash needs, and `CorruptStore`.
        """
        if not view.is_intact(self.compact_revision):
            raise RevisionCompacted
        try:
            self._hash_rows(view, rows_max, bytes_max)
        except (TypeError, IndexError) as error:  # a column is NULL, or a head is truncated
            raise CorruptStore("the store is corrupt: a key version is malformed") from error

    def _hash_rows(self, view: ReadView, rows_max: int, bytes_max: int) -> None:
        crc, size, visited = self._crc, 0, 0
        with closing(view.hashed_versions(self._bounds, self.after_id)) as rows:
            for row in rows:
                version_id: int = row[0]
                deleted_key: bytes | None = row[1]
                value: bytes | None = row[3]
                tail: bytes = row[4]
                if value is not None:
                    start: bytes = _revision_key(version_id >> SUB_BITS, b"_", version_id & SUB_MAX)
                    if deleted_key is None:
                        hashed = b"".join((start, unframe(row[2]), value, tail))
                    else:
                        hashed = start + _TOMBSTONE + encode_tombstone(deleted_key)
                    crc = extend(crc, hashed)
                    size += len(hashed)
                    self._bytes_hashed += len(hashed)
                elif len(self.dead) < self._dead_max:
                    self.dead.append(version_id)
                self._crc, self.after_id = crc, version_id
                visited += 1
                if size >= bytes_max or visited >= rows_max:
                    return
        self.finished = True

    def finish(self, view: ReadView, on_step: Callable[[], None] | None = None) -> KeyValueHash:
        """Hash all remaining versions in one snapshot. `on_step` may raise to cancel that."""
        while not self.finished:
            if on_step is not None:
                on_step()
            self.step(view)
        return self.result()

    def prepend_window(self, view: ReadView, after_id: int, until_id: int) -> None:
        """Hash the versions in a window of ids, for a reader that goes from the last to the first.

        It has no effect before `join_windows`. Raises `RevisionCompacted`.
        """
        compact_id, at_id, alive_id = self._bounds
        window = HashRun(self.compact_revision, self.at, self.at)
        window._bounds = (compact_id, min(at_id, until_id), alive_id)
        window._crc, window.after_id = 0, after_id
        window.finish(view)
        self._windows.append((window._crc, window._bytes_hashed))

    def join_windows(self) -> None:
        """Finish the run, once its windows cover all ids. `dead` stays as it is."""
        self._crc = extend(0, _BUCKET)
        for crc, size in reversed(self._windows):
            self._crc = _joined(self._crc, crc, size)
        self.finished = True

    def dead_until(self) -> int:
        """The id up to which `dead` is complete, in a finished run."""
        return self._bounds[0] if len(self.dead) < self._dead_max else max(self.dead, default=0)

    def result(self) -> KeyValueHash:
        """The hash of a finished run."""
        return KeyValueHash(self._crc, self.compact_revision, self.at)


def _joined(first: int, second: int, second_bytes: int) -> int:
    """The CRC of two texts end to end. A CRC is affine, so zeros can stand in for the second."""
    of_zeros = 0
    for done in range(0, second_bytes, _ZEROS_BYTES):
        zeros = bytes(min(_ZEROS_BYTES, second_bytes - done))
        first, of_zeros = extend(first, zeros), extend(of_zeros, zeros)
    return first ^ of_zeros ^ second


class CompactionHashes:
    """The hashes of the newest compactions. Any thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._hashes: list[KeyValueHash] = []

    def add(self, hashed: KeyValueHash) -> None:
        """Add a hash, and drop the one of the oldest revision if there are too many."""
        with self._lock:
            self._hashes.append(hashed)
            self._hashes.sort(key=lambda known: known.hash_revision)
            del self._hashes[:-COMPACTION_HASHES_MAX]

    def all(self) -> list[KeyValueHash]:
        """All hashes, by revision."""
        with self._lock:
            return list(self._hashes)

    def get(self, revision: int) -> KeyValueHash | None:
        """The hash made when a revision was compacted, or None."""
        with self._lock:
            return next((one for one in self._hashes if one.hash_revision == revision), None)


def hash_kv(view: ReadView, revision: int) -> KeyValueHash:
    """Hash the history up to a revision. Raises `RevisionCompacted`, `FutureRevision`."""
    known = view.compaction_hash(revision)
    if known is not None:
        return known
    return HashRun.of_revision(view, revision).finish(view)


def hash_all(view: ReadView, on_step: Callable[[], None] | None = None) -> int:
    """Hash everything that all members hold alike: history, leases, alarms and users."""
    return hash_rest(view, HashRun.of_revision(view, 0).finish(view, on_step).hash)


def hash_rest(view: ReadView, history_hash: int) -> int:
    """`hash_all`, given the hash of the history up to the newest revision."""
    return hash_small_tables(
        view, extend(history_hash, b"revision" + struct.pack(">q", view.revision))
    )


def hash_small_tables(view: ReadView, start: int = 0) -> int:
    """Hash what has no checksums: the compact revision, leases, alarms, users and roles."""
    pieces = [struct.pack(">q", view.compact_revision), b"lease"]
    pieces += [struct.pack(">qqq", one.id, one.ttl, one.remaining_ttl) for one in view.leases()]
    pieces.append(b"alarm")
    pieces += [struct.pack(">Qq", member, kind) for member, kind in view.alarms()]
    auth = view.auth()
    if auth is not None:
        pieces += [b"auth", struct.pack(">?q", auth.enabled, auth.revision)]
        pieces += [*auth.users, *auth.roles]
    return extend(start, b"".join(pieces))
