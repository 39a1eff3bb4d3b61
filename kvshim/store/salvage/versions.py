"""Verifies a row of `history`, and corrects what its checksum can prove. Pure.

The key and the numbers are stored twice: as plain columns, and in the encoded pair. Either copy
will do if it gives the stored checksum. No checksum is ever computed for a doubtful value.
"""

from google.protobuf.message import DecodeError

from kvshim.pb.etcd.kv_pb2 import Event
from kvshim.store.backend.session import Row
from kvshim.store.backend.version_ids import first_id, revision_of, sub_of
from kvshim.store.mvcc.encoding import checksum, encode_deletion, encode_put
from kvshim.store.mvcc.row_check import matches_checksum
from kvshim.store.salvage.inputs import Version


def intact_version(row: Row) -> Version | None:
    """The version as it was written, except perhaps for its sub-revisions."""
    if len(row) != len(Version._fields):
        return None
    stored = Version(*row)
    if not isinstance(stored.create_id, int) or not isinstance(stored.value, bytes):
        return None
    return _from_columns(stored) or _from_pair(stored)


def deletion(key: bytes, create_id: int, version_id: int) -> Version:
    """The version that ends a life."""
    pair = encode_deletion(key, revision_of(version_id))
    return Version(version_id, create_id, 0, 0, 1, checksum(pair, b"", b""), key, pair, b"", b"")


def _from_columns(row: Version) -> Version | None:
    version_id, create_id, version, lease, deleted, crc, key, _, _, value = row
    if (type(key), type(version), type(lease)) != (bytes, int, int):
        return None
    if deleted:
        rebuilt = deletion(key, create_id, version_id)
        return rebuilt if rebuilt.crc == crc else None
    create, mod = revision_of(create_id), revision_of(version_id)
    head, tail = encode_put(key, create, mod, version, value, lease)
    if checksum(head, tail, value) != crc:
        return None
    return Version(version_id, create_id, version, lease, 0, crc, key, head, tail, value)


def _from_pair(row: Version) -> Version | None:
    if not matches_checksum(row.value, row.head, row.tail, row.crc):
        return None
    try:
        pair = Event.FromString(row.head + row.value + row.tail).kv
    except DecodeError:
        return None
    create_id = first_id(pair.create_revision) | sub_of(row.create_id)
    corrected = row._replace(
        id=first_id(pair.mod_revision) | sub_of(row.id),
        create_id=create_id if pair.version else row.create_id,
        version=pair.version,
        lease=pair.lease,
        deleted=not pair.version,
        key=pair.key,
    )
    return _from_columns(corrected)
