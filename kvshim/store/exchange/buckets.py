"""The buckets of etcd's database file, and the encoding of their keys and values.

As in etcd 3.7 (`server/storage/schema`): revisions of versions as HashKV hashes them, users, roles,
leases and alarms as protobuf, members as JSON, numbers as eight bytes, big-endian.
"""

import json
import struct
from collections.abc import Iterable, Iterator
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.pb.etcd.auth_pb2 import Role, User
from kvshim.pb.etcd.lease_pb2 import Lease
from kvshim.pb.etcd.rpc_pb2 import AlarmMember
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.mvcc.records import AuthRecords, LeaseRecord
from raft.types import Membership

ALARM: Final = b"alarm"
AUTH: Final = b"auth"
AUTH_ROLES: Final = b"authRoles"
AUTH_USERS: Final = b"authUsers"
CLUSTER: Final = b"cluster"
KEY: Final = b"key"
LEASE: Final = b"lease"
MEMBERS: Final = b"members"
MEMBERS_REMOVED: Final = b"members_removed"
META: Final = b"meta"

AUTH_ENABLED: Final = b"authEnabled"
AUTH_REVISION: Final = b"authRevision"
CONF_STATE: Final = b"confState"
CONSISTENT_INDEX: Final = b"consistent_index"
FINISHED_COMPACTION: Final = b"finishedCompactRev"
SCHEDULED_COMPACTION: Final = b"scheduledCompactRev"
TERM: Final = b"term"
UNCONFIRMED: Final = b"kvshimUnconfirmedRevision"
"""kvshim's only addition: the revision of a snapshot that may lack acknowledged writes. etcd
ignores the key but keeps it, so it says nothing about a file with a later revision.
"""

STORAGE_VERSION: Final = "3.6.0"
"""The etcd version that a file requires. The file has nothing newer, so 3.6 accepts it, and 3.7
upgrades it.
"""

_REVISION_KEY: Final = struct.Struct(">QcQ")
_U64: Final = struct.Struct(">Q")
_TOMBSTONE_MARK: Final = b"t"
_LEASE_ID: Final = struct.Struct(">q")

Pairs = Iterable[tuple[bytes, bytes]]


class InvalidEtcdFile(KvshimError):
    """The file contains data that etcd would not write. The message describes it."""


def revision_key(revision: int, sub: int, suffix: bytes = b"") -> bytes:
    """The bucket key of a version."""
    return _REVISION_KEY.pack(revision, b"_", sub) + suffix


def tombstone_key(revision: int, sub: int) -> bytes:
    """The bucket key of a deletion."""
    return revision_key(revision, sub, _TOMBSTONE_MARK)


def parse_revision_key(key: bytes) -> tuple[int, int, bool]:
    """(revision, sub-revision, whether it is a deletion)."""
    if len(key) not in (_REVISION_KEY.size, _REVISION_KEY.size + 1) or key[
        _REVISION_KEY.size :
    ] not in (b"", _TOMBSTONE_MARK):
        raise InvalidEtcdFile(f"invalid revision {key!r} in bucket 'key'")
    revision, separator, sub = _REVISION_KEY.unpack_from(key)
    if separator != b"_":
        raise InvalidEtcdFile(f"invalid revision {key!r} in bucket 'key'")
    return revision, sub, len(key) > _REVISION_KEY.size


def number(value: int) -> bytes:
    return _U64.pack(value)


def parse_number(value: bytes | None) -> int:
    """The number, or 0 for None."""
    if value is None:
        return 0
    if len(value) != _U64.size:
        raise InvalidEtcdFile(f"{value!r} is not an 8-byte integer")
    return int(_U64.unpack(value)[0])


def auth_pairs(auth: AuthRecords | None, revision_without_auth: int) -> Pairs:
    if auth is None:
        return [(AUTH_REVISION, number(revision_without_auth))]
    return [
        (AUTH_ENABLED, b"\x01" if auth.enabled else b"\x00"),
        (AUTH_REVISION, number(auth.revision)),
    ]


def user_pairs(users: Iterable[bytes]) -> Iterator[tuple[bytes, bytes]]:
    for user in users:
        yield User.FromString(user).name, user


def role_pairs(roles: Iterable[bytes]) -> Iterator[tuple[bytes, bytes]]:
    for role in roles:
        yield Role.FromString(role).name, role


def lease_pairs(leases: Iterable[LeaseRecord]) -> Pairs:
    """etcd sorts by the bytes, which puts negative ids last."""
    return sorted(
        (
            _LEASE_ID.pack(lease.id),
            Lease(ID=lease.id, TTL=lease.ttl, RemainingTTL=lease.remaining_ttl).SerializeToString(),
        )
        for lease in leases
    )


def alarm_pairs(alarms: Iterable[tuple[int, int]]) -> Pairs:
    return sorted(
        (AlarmMember(memberID=member, alarm=kind).SerializeToString(), b"")  # type: ignore[arg-type]
        for member, kind in alarms
    )


def member_pairs(members: Iterable[Member]) -> Pairs:
    """The members without spares, which do not exist in etcd and hold no data."""
    return sorted(
        (_member_key(member.id), _member_json(member)) for member in members if not member.spare
    )


def removed_pairs(removed: Iterable[int]) -> Pairs:
    return sorted((_member_key(member), b"removed") for member in removed)


def meta_pairs(
    *, index: int, term: int, compact_revision: int, membership: Membership, version: str
) -> Pairs:
    """The compaction counts as finished, since the file has no version that it would remove."""
    voters: dict[str, object] = {"voters": sorted(membership.voters)}
    if membership.learners:
        voters["learners"] = sorted(membership.learners)
    pairs = [
        (CONF_STATE, _json({**voters, "auto_leave": False})),
        (CONSISTENT_INDEX, number(index)),
    ]
    if compact_revision >= 0:
        compacted = revision_key(compact_revision, 0)
        pairs += [(FINISHED_COMPACTION, compacted), (SCHEDULED_COMPACTION, compacted)]
    return [*pairs, (b"storageVersion", version.encode()), (TERM, number(term))]


def cluster_pairs(version: str) -> Pairs:
    return [(b"clusterVersion", version.encode())]


def _member_key(member: int) -> bytes:
    return b"%x" % member


def _member_json(member: Member) -> bytes:
    fields: dict[str, object] = {"id": member.id, "peerURLs": list(member.peer_urls)}
    if member.learner:
        fields["isLearner"] = True
    if member.name:
        fields["name"] = member.name
    if member.client_urls:
        fields["clientURLs"] = list(member.client_urls)
    return _json(fields)


def _json(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()
