"""Imports versions that another store has made, with their revisions.

They come in the order of their creation, or as the present versions alone, in any order. The id of
its first version names a life. Where compaction has removed that version, only its revision is
known, and the life gets a synthetic id in that revision, which no version has. For the only user of
a store.
"""

from typing import Final

from kvshim.base.errors import StorageError
from kvshim.base.types import KeyValue, Revision
from kvshim.store.backend import statements as sql
from kvshim.store.backend.version_ids import REVISION_MAX, SUB_MAX, first_id, last_id, revision_of
from kvshim.store.mvcc.encoding import checksum, encode_deletion, encode_put
from kvshim.store.mvcc.store import WriteBatch

_FIRST_SYNTHETIC_SUB: Final = 1 << 23
"""Sub-revisions from here on name lives whose first version is unknown."""


class Loader:
    """Writes into one batch, and advances it to the revision of each imported version."""

    def __init__(self, batch: WriteBatch) -> None:
        self._batch = batch
        self._keys = batch.keys

    def put(self, version: KeyValue) -> None:
        """Import a version at its revision.

        Raises `StorageError` if it does not follow the stored one.
        """
        version_id = self._new_id(version.mod_revision, version.sub)
        present = self._keys.live(version.key)
        if present is not None:
            create_id, version_before = present[0], present[2]
            follows = (revision_of(create_id), version_before + 1)
            if (version.create_revision, version.version) != follows:
                raise _misplaced_error(version, "does not follow the key's previous version")
        elif version.version == 1 and version.create_revision == version.mod_revision:
            create_id = version_id
        else:
            create_id = self._synthetic_create_id(version)
        self._write(version, version_id, create_id)

    def put_present(self, version: KeyValue) -> None:
        """Import a present version whose sub-revision is not known."""
        bounds = first_id(version.mod_revision), last_id(version.mod_revision)
        row = self._keys.one(sql.NEWEST_AT, bounds)
        newest = None if row is None else row[0]
        self.put(version._replace(sub=0 if newest is None else (newest & SUB_MAX) + 1))

    def delete(self, revision: Revision, sub: int, key: bytes) -> None:
        """Import a deletion at its revision. It may be all that compaction has left of a life.

        Raises `StorageError` if it does not fit there.
        """
        version_id = self._new_id(revision, sub)
        present = self._keys.live(key)
        create_id = version_id if present is None else present[0]
        pair = encode_deletion(key, revision)
        self._keys.delete(key, create_id, version_id, checksum(pair, b"", b""), pair)
        self._advance(revision)

    def _write(self, version: KeyValue, version_id: int, create_id: int) -> None:
        key, value, lease, number = version.key, version.value, version.lease, version.version
        head, tail = encode_put(
            key, version.create_revision, version.mod_revision, number, value, lease
        )
        row = (create_id, version_id, number, lease, value, head, tail)
        self._keys.put(key, row, checksum(head, tail, value))
        self._advance(version.mod_revision)

    def _synthetic_create_id(self, version: KeyValue) -> int:
        if not 0 < version.create_revision <= version.mod_revision or version.version < 1:
            raise _misplaced_error(version, "has an invalid create revision or version number")
        first, last = first_id(version.create_revision), last_id(version.create_revision)
        row = self._keys.one(sql.OLDEST_LIFE_AT, (first | _FIRST_SYNTHETIC_SUB, last))
        oldest = None if row is None else row[0]
        create_id = last if oldest is None else oldest - 1
        if create_id < first | _FIRST_SYNTHETIC_SUB:
            raise _misplaced_error(version, "was created in a revision with too many changes")
        return int(create_id)

    def _new_id(self, revision: int, sub: int) -> int:
        if not 0 < revision <= REVISION_MAX or not 0 <= sub < _FIRST_SYNTHETIC_SUB:
            raise StorageError(
                f"revision {revision}.{sub} is outside the range that kvshim supports"
            )
        return first_id(revision) | sub

    def _advance(self, revision: Revision) -> None:
        if revision > self._batch.revision:
            self._batch.advance(revision)


def _misplaced_error(version: KeyValue, what: str) -> StorageError:
    return StorageError(
        f"version {version.version} of key {version.key!r} at revision {version.mod_revision}"
        f" {what}"
    )
