"""Writes a consistent snapshot of the store as an etcd database file, while the server runs.

The first read transaction reads everything except the versions, and fixes the revision. The
versions up to it follow in short reads, as for HashKV. Versions are immutable, and each step renews
the export's hold on its revision, so physical compaction keeps the rows that the file needs. No
long read holds the WAL, and nothing is copied twice. The file has the history that a finished
compaction would leave: up to the compact revision, only the keys that exist at that revision and
the deletions made at it.

One step at a time, on any thread.
"""

from contextlib import closing
from dataclasses import dataclass
from typing import BinaryIO, Final

from kvshim.auth.state import FIRST_REVISION
from kvshim.base.errors import RevisionCompacted
from kvshim.base.types import Revision
from kvshim.store.apply.members import members_of, membership_of, removed_of
from kvshim.store.backend import schema
from kvshim.store.backend.session import Row
from kvshim.store.backend.statements import HEAD, ID, VALUE
from kvshim.store.backend.version_ids import first_id, last_id, revision_of, sub_of
from kvshim.store.bbolt.writer import BboltWriter
from kvshim.store.exchange import buckets
from kvshim.store.mvcc.encoding import encode_tombstone, unframe
from kvshim.store.mvcc.row_check import damaged, is_intact_change
from kvshim.store.mvcc.store import Store
from kvshim.store.mvcc.view import ReadView

STEP_ROWS: Final = 20_000
STEP_BYTES: Final = 4 << 20
"""Versions and bytes visited in one read."""


@dataclass(frozen=True, slots=True)
class _State:
    """The file's contents, except the bucket of versions, which is too large for memory."""

    revision: Revision
    compact_revision: Revision
    leading: list[tuple[bytes, buckets.Pairs]]
    trailing: list[tuple[bytes, buckets.Pairs]]


class Export:
    """Call `step` until it returns False, and `close` in any case.

    If the store `may_lack_writes`, the file gets a mark, which an import refuses.
    """

    def __init__(self, store: Store, file: BinaryIO, *, may_lack_writes: bool = False) -> None:
        self._store = store
        self._may_lack_writes = may_lack_writes
        self._writer = BboltWriter(file)
        self._state: _State | None = None
        self._after_id = 0
        self._retained = store.retained_revisions.retain(store.compact_revision)
        self.bytes_total = 0
        """The length of the complete file."""

    def step(self) -> bool:
        """Write the next part. True if there is more to do.

        Raises `RevisionCompacted` if the file needs versions that are gone, `DamagedRow`,
        `StorageError` and `OSError`.
        """
        self._store.retained_revisions.renew(self._retained)
        with self._store.read() as view:
            if self._state is None:
                self._state = _read_state(view, may_lack_writes=self._may_lack_writes)
                self._begin(self._state)
            state = self._state
            _check_not_compacted(view, state.compact_revision)
            pairs = self._next_versions(view, state)
        if pairs is not None:
            self._writer.add(pairs)
            return True
        for name, content in state.trailing:
            self._writer.begin(name)
            self._writer.add(content)
        self.bytes_total = self._writer.finish()
        return False

    @property
    def revision(self) -> int:
        """The file's revision; 0 before the first step."""
        return 0 if self._state is None else self._state.revision

    def close(self) -> None:
        """Release the revision for compaction."""
        self._store.retained_revisions.release(self._retained)

    def _begin(self, state: _State) -> None:
        for name, content in state.leading:
            self._writer.begin(name)
            self._writer.add(content)
        self._writer.begin(buckets.KEY)

    def _next_versions(self, view: ReadView, state: _State) -> list[tuple[bytes, bytes]] | None:
        """The next pairs of the bucket of versions, possibly none. None after the last."""
        compact, until = state.compact_revision, last_id(state.revision)
        bounds = (first_id(max(compact, 0)), last_id(compact))
        pairs: list[tuple[bytes, bytes]] = []
        size = visited = 0
        with closing(view.exported_versions(bounds, self._after_id, until)) as rows:
            for row in rows:
                if row[-1]:
                    pairs.append(_exported(row))
                self._after_id = row[ID]
                size += len(row[HEAD] or b"") + len(row[VALUE] or b"")
                visited += 1
                if size >= STEP_BYTES or visited >= STEP_ROWS:
                    break
        return pairs if visited else None


def _exported(row: Row) -> tuple[bytes, bytes]:
    """A version as a pair of etcd's bucket. Raises `DamagedRow`."""
    _, version_id, _, _, value, head, tail, key, _, deleted, _ = row
    if not is_intact_change(row):
        raise damaged(key, version_id)
    revision, sub = revision_of(version_id), sub_of(version_id)
    if deleted:
        return buckets.tombstone_key(revision, sub), encode_tombstone(key)
    return buckets.revision_key(revision, sub), unframe(head) + value + tail


def _check_not_compacted(view: ReadView, compact_revision: Revision) -> None:
    """Raise `RevisionCompacted` when a later compaction has removed versions that the file
    needs.
    """
    ((*_, target, cursor),) = view.rows(schema.READ_STATE, ())
    has_begun = target > compact_revision and cursor > first_id(compact_revision)  # under 0.3.0
    if has_begun or not view.is_intact(compact_revision):
        raise RevisionCompacted


def _read_state(view: ReadView, *, may_lack_writes: bool) -> _State:
    ((revision, compact_revision, index, term, *_),) = view.rows(schema.READ_STATE, ())
    auth = view.auth()
    meta = buckets.meta_pairs(
        index=index,
        term=term,
        compact_revision=compact_revision,
        membership=membership_of(view),
        version=buckets.STORAGE_VERSION,
    )
    if may_lack_writes:
        meta = sorted([*meta, (buckets.UNCONFIRMED, buckets.number(revision))])
    leading = [
        (buckets.ALARM, buckets.alarm_pairs(view.alarms())),
        (buckets.AUTH, buckets.auth_pairs(auth, FIRST_REVISION)),
        (buckets.AUTH_ROLES, buckets.role_pairs(auth.roles if auth else ())),
        (buckets.AUTH_USERS, buckets.user_pairs(auth.users if auth else ())),
        (buckets.CLUSTER, buckets.cluster_pairs(buckets.STORAGE_VERSION)),
    ]
    trailing = [
        (buckets.LEASE, buckets.lease_pairs(view.leases())),
        (buckets.MEMBERS, buckets.member_pairs(members_of(view))),
        (buckets.MEMBERS_REMOVED, buckets.removed_pairs(removed_of(view))),
        (buckets.META, meta),
    ]
    return _State(revision, compact_revision, leading, trailing)
