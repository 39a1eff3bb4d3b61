"""The cluster's version, and the commands that each version adds.

Apply thread; any thread for the table. A member stops at an unknown command, so a new kind waits
until every member knows it. The leader raises the cluster's version through the log once all
members have announced support, and every proposer respects `LEAST_VERSIONS`. The version is kv.db's
`user_version`, so a snapshot carries it and an older binary refuses the file.
"""

from collections.abc import Mapping
from typing import Final, Protocol

from kvshim.base.errors import StorageError
from kvshim.base.version import AUTOMATIC_VERSION, FORMAT_VERSION
from kvshim.pb.kvshim.command_pb2 import ClusterVersionRequest, ClusterVersionResponse
from kvshim.store.apply.outcome import Applied, VersionRaised

ROLES_VERSION: Final = 3
"""Adds spares (a learner that leaves the core and stays a member) and failure domains."""

FIRST_NODE_VERSION: Final = 8
"""From this version on a lost first node loses its vote, and is managed like those that joined."""

AUTH_VERSION: Final = 4
"""Adds users and roles."""

NOTES_VERSION: Final = 6
"""From this version on NOSPACE admits the put by which an API server announces a compaction."""

CORRUPT_VERSION: Final = 6
"""From this version on CORRUPT refuses what etcd refuses, and no longer users and members."""

USER_ORDER_VERSION: Final = 6
"""From this version on the users of a deleted role are written in the order of their names."""

RETENTION_VERSION: Final = 9
"""From this version on members publish how long they want backups to be kept."""

TIE_BREAKER_VERSION: Final = 10
"""Adds ballots. Only turning the tie-breaker on raises a cluster to this version."""

LOG_FORMATS: Final[Mapping[int, int]] = {7: 3, 8: 4}
"""The format to which members raise raft.db from each version on: it rules out a downgrade."""

LEAST_VERSIONS: Final[Mapping[str, int]] = {
    "put": 1,
    "delete_range": 1,
    "txn": 1,
    "compaction": 1,
    "lease_grant": 1,
    "lease_revoke": 1,
    "lease_checkpoint": 1,
    "alarm": 1,
    "member_attributes": 1,
    "member_update": 1,
    "token_add": 1,
    "token_spend": 1,
    # Version 2 added it. It is proposed only when all members have announced the version that it
    # names.
    "cluster_version": 1,
    # Only logs in PostgreSQL contain it.
    "history_lost": 1,
    # The proposer first asks every member whether it knows this command.
    "log_move": 1,
    "spare": ROLES_VERSION,
    "role_numbers": ROLES_VERSION,
    "tie_breaker": TIE_BREAKER_VERSION,
    "auth_enable": AUTH_VERSION,
    "auth_disable": AUTH_VERSION,
    "login": AUTH_VERSION,
    "user_add": AUTH_VERSION,
    "user_delete": AUTH_VERSION,
    "user_change_password": AUTH_VERSION,
    "user_grant_role": AUTH_VERSION,
    "user_revoke_role": AUTH_VERSION,
    "role_add": AUTH_VERSION,
    "role_delete": AUTH_VERSION,
    "role_grant_permission": AUTH_VERSION,
    "role_revoke_permission": AUTH_VERSION,
}
"""The cluster version from which each kind of command may be proposed."""


class Versioned(Protocol):
    """The batch that is being applied."""

    @property
    def format_version(self) -> int: ...
    def raise_format_version(self, version: int) -> None: ...


def kinds_above(version: int) -> frozenset[str]:
    """The kinds of command that wait until a cluster of this version has risen by itself.

    Whoever proposes a later kind raises the version first. Waiting slows down all other commands.
    """
    return frozenset(
        kind for kind, least in LEAST_VERSIONS.items() if version < least <= AUTOMATIC_VERSION
    )


def apply_cluster_version(batch: Versioned, request: ClusterVersionRequest) -> Applied:
    """Raise the version; it never decreases. Raises `StorageError` for one that this binary does
    not support.
    """
    if request.version > FORMAT_VERSION:
        raise StorageError(
            f"the cluster version is now {request.version}, but this binary only supports up to"
            f" {FORMAT_VERSION}: upgrade kvshim on this node; the data was not modified"
        )
    if request.version <= batch.format_version:
        return Applied(ClusterVersionResponse())
    batch.raise_format_version(request.version)
    return Applied(ClusterVersionResponse(), effects=(VersionRaised(request.version),))
