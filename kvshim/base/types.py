"""The value types that all packages share: revisions, leases, key ranges, versions and events.

Plain values: nothing here reads a clock, a disk or a socket. Safe on every thread.
"""

from enum import IntEnum
from typing import Final, NamedTuple, NewType

Revision = NewType("Revision", int)
"""A main revision of the store: 1 when it is empty, one more for each command that changes keys."""

LeaseID = NewType("LeaseID", int)
ClusterID = NewType("ClusterID", int)

NO_LEASE: Final = LeaseID(0)

HEALTH_SECONDS: Final = 5.0
"""A connection to a member counts as healthy after this long: etcd's `HealthInterval`."""


def prefix_end(prefix: bytes) -> bytes | None:
    """The first key after all that begin with `prefix`; None if there is none."""
    body = prefix.rstrip(b"\xff")
    return body[:-1] + bytes([body[-1] + 1]) if body else None


class KeyRange(NamedTuple):
    """Keys from `start` up to, not including, `end`.

    With an `end` of None the range has no upper bound.
    """

    start: bytes
    end: bytes | None

    @classmethod
    def of(cls, key: bytes, range_end: bytes) -> KeyRange:
        """Convert etcd's (key, range_end) pair: an empty end means one key, a zero byte "from
        key".
        """
        if not range_end:
            return cls(key, key + b"\x00")
        if range_end == b"\x00":
            return cls(key, None)
        return cls(key, range_end)

    @classmethod
    def of_prefix(cls, prefix: bytes) -> KeyRange:
        """All keys that begin with `prefix`."""
        return cls(prefix, prefix_end(prefix))

    @property
    def is_single(self) -> bool:
        """True when the range can contain only one key."""
        return self.end == self.start + b"\x00"

    @property
    def is_prefix(self) -> bool:
        """True when the range is all keys that begin with `start`."""
        return self.end == prefix_end(self.start)

    @property
    def is_empty(self) -> bool:
        """True when the range can contain no key."""
        return self.end is not None and self.end <= self.start

    def after(self, key: bytes) -> KeyRange:
        """The part after `key`."""
        return KeyRange(key + b"\x00", self.end)

    def through(self, key: bytes) -> KeyRange:
        """The part up to and including `key`."""
        return KeyRange(self.start, key + b"\x00")

    def contains(self, key: bytes) -> bool:
        """True when `key` is in the range."""
        return self.start <= key and (self.end is None or key < self.end)

    def overlaps(self, other: KeyRange) -> bool:
        """True when a key can be in both ranges. Neither may be empty."""
        starts_before_end = other.end is None or self.start < other.end
        return starts_before_end and (self.end is None or other.start < self.end)

    def hull(self, other: KeyRange) -> KeyRange:
        """The smallest range that contains both."""
        end = None if self.end is None or other.end is None else max(self.end, other.end)
        return KeyRange(min(self.start, other.start), end)


class KeyValue(NamedTuple):
    """One version of one key, as in `mvccpb.KeyValue`, with its sub-revision.

    It is a tuple, because each write creates several: a frozen dataclass takes three times as long.
    """

    key: bytes
    value: bytes
    create_revision: Revision
    mod_revision: Revision
    version: int
    lease: LeaseID
    sub: int = 0


class EventKind(IntEnum):
    """The numbers of `mvccpb.Event.EventType`."""

    PUT = 0
    DELETE = 1
