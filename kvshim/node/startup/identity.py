"""The ids of a new cluster and its first member, computed as etcd computes them.

Identical flags give identical ids, so a node that replaces an etcd member keeps the ids that
dashboards and scripts know (etcd `server/etcdserver/api/membership`). Other clusters get
a random id.
"""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Iterable

from kvshim.base.types import ClusterID
from raft.types import MemberId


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


def _first_eight_bytes(data: bytes) -> int:
    return int.from_bytes(hashlib.sha1(data, usedforsecurity=False).digest()[:8], "big")
