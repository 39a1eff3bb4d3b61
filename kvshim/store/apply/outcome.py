"""Results of applied commands: answers for waiting clients, and effects for the event loop.

Plain values, created in a batch and handed to the event loop only at its end.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from kvshim.base.rpc import Answer
from kvshim.base.types import KeyRange, LeaseID, Revision
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.mvcc.events import Event
from kvshim.store.mvcc.records import LeaseRecord


@dataclass(frozen=True, slots=True)
class LeaseGranted:
    """A lease was granted. `ttl` is in seconds, already raised to the minimum."""

    lease: LeaseID
    ttl: int


@dataclass(frozen=True, slots=True)
class LeaseRevoked:
    """A lease and its keys were deleted."""

    lease: LeaseID


@dataclass(frozen=True, slots=True)
class LeaseCheckpointed:
    """The next leader gives the lease `remaining_ttl` seconds, or its full time if that is 0."""

    lease: LeaseID
    remaining_ttl: int


@dataclass(frozen=True, slots=True)
class AlarmChanged:
    """An alarm of a member was raised or cleared. The numbers are etcd's."""

    member: int
    alarm: int
    raised: bool


@dataclass(frozen=True, slots=True)
class MembersChanged:
    """The members of the cluster after a change."""

    members: tuple[Member, ...]


@dataclass(frozen=True, slots=True)
class VersionRaised:
    """The cluster's version was raised to this one."""

    version: int


@dataclass(frozen=True, slots=True)
class PermissionsChanged:
    """Authentication is on, and has just been enabled or its users or roles have changed."""


type Effect = (
    LeaseGranted
    | LeaseRevoked
    | LeaseCheckpointed
    | AlarmChanged
    | MembersChanged
    | VersionRaised
    | PermissionsChanged
)


class Applied:
    """The result of one command: a response, or the error in its place, and its effects.

    If there are too many events, `in_history` has a range with all their keys instead.
    """

    __slots__ = ("effects", "events", "in_history", "response")

    def __init__(
        self,
        response: Answer,
        events: Sequence[Event] = (),
        effects: Sequence[Effect] = (),
        in_history: KeyRange | None = None,
    ) -> None:
        self.response = response
        self.events = events
        self.effects = effects
        self.in_history = in_history


class BatchOutcome:
    """The results of one committed batch of commands, in log order.

    `revision` and `applied_index` are the store's after the batch. `answers` pairs each command's
    id with its result. Events in the ranges `in_history` are left out of `events`. Most writes make
    one of these, and mypyc does not compile the creation of a named tuple.
    """

    __slots__ = ("answers", "applied_index", "effects", "events", "in_history", "revision")

    def __init__(  # noqa: PLR0917
        self,
        revision: Revision,
        applied_index: int,
        answers: Sequence[tuple[int, Answer]],
        events: Sequence[Event],
        effects: Sequence[Effect],
        in_history: Sequence[KeyRange] = (),
    ) -> None:
        self.revision = revision
        self.applied_index = applied_index
        self.answers = answers
        self.events = events
        self.effects = effects
        self.in_history = in_history


@dataclass(frozen=True, slots=True)
class StoreReplaced:
    """A snapshot replaced the store: its content, for the components that cache a part of it.

    `compacted` is the revision up to which its rows are physically removed. `alarms` are pairs of
    member and alarm, by etcd's numbers. `version` is the cluster's. `was_wrong`: the old store
    needed a repair, or held revisions that the log in PostgreSQL has lost.
    """

    revision: Revision
    applied_index: int
    compacted: Revision
    leases: Sequence[LeaseRecord]
    alarms: Sequence[tuple[int, int]]
    members: Sequence[Member]
    version: int
    was_wrong: bool


type Outcome = BatchOutcome | StoreReplaced
