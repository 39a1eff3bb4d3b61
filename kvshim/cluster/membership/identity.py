"""The ids of a new cluster and its first member, computed as etcd computes them.

Identical flags give identical ids, so a node that replaces an etcd member keeps the ids that
dashboards and scripts know (etcd `server/etcdserver/api/membership`). Other clusters get
a random id.
"""

import hashlib
import secrets
import struct
from collections.abc import Iterable, Mapping
from typing import Final

from kvshim.base.types import ClusterID
from kvshim.pb.kvshim.member_pb2 import Member
from raft.types import Index, MemberId, Term

FIRST_INDEX: Final = Index(1)
FIRST_TERM: Final = Term(1)
"""The entry that represents a new cluster's initial members. It is committed without a vote."""


def member_id_of(peer_urls: Iterable[str], cluster_token: str) -> MemberId:
    """The id of a member of a cluster bootstrapped by flags."""
    return MemberId(
        _first_eight_bytes("".join(sorted(peer_urls)).encode() + cluster_token.encode())
    )


def cluster_id_of(member_ids: Iterable[MemberId]) -> ClusterID:
    """The id of the cluster that these members form."""
    joined = b"".join(member.to_bytes(8, "big") for member in sorted(member_ids))
    return ClusterID(_first_eight_bytes(joined))


def new_cluster_id() -> int:
    """A random id for a new cluster."""
    return secrets.randbits(64) or 1


def founding_id(members: Iterable[Member], founders: Mapping[int, int]) -> int:
    """An id for this bootstrap of a cluster, equal on all of its initial members.

    Another bootstrap with the same flags gets a different id. 0 if a member runs an older version,
    which has no incarnation.
    """
    ids = sorted(member.id for member in members)
    if any(member_id not in founders for member_id in ids):
        return 0
    pairs = b"".join(struct.pack(">QQ", member_id, founders[member_id]) for member_id in ids)
    return int.from_bytes(hashlib.sha256(pairs).digest()[:8], "big") or 1


def _first_eight_bytes(data: bytes) -> int:
    return int.from_bytes(hashlib.sha1(data, usedforsecurity=False).digest()[:8], "big")
