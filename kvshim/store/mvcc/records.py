"""Small records that the store keeps besides keys. Plain values."""

from dataclasses import dataclass
from typing import NamedTuple

from kvshim.base.types import LeaseID, Revision


@dataclass(frozen=True, slots=True)
class LeaseRecord:
    """A replicated lease. Times are in seconds; `remaining_ttl` is 0 without a checkpoint."""

    id: LeaseID
    ttl: int
    remaining_ttl: int = 0


class KeyValueHash(NamedTuple):
    """HashKV's answer. All versions above `compact_revision` and up to `hash_revision` count."""

    hash: int
    compact_revision: Revision
    hash_revision: Revision


class AuthRecords(NamedTuple):
    """The replicated users and roles: encoded `authpb.User` and `authpb.Role`, by name."""

    enabled: bool
    revision: int
    users: list[bytes]
    roles: list[bytes]
