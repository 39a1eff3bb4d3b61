"""The values that all of `raft` and its users share: entries, members, snapshots, errors.

"Thesis" is Ongaro, "Consensus: Bridging Theory and Practice".
"""

import struct
from collections.abc import Iterable
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, NewType, Self

Index = NewType("Index", int)
"""Position in the log, from 1; 0 stands for an empty log."""

Term = NewType("Term", int)

MemberId = NewType("MemberId", int)

NOBODY: Final = MemberId(0)
"""No member: no known leader, or no vote cast."""

ENTRY_OVERHEAD_BYTES: Final = 16
"""Added to the length of an entry's data wherever bytes are limited."""

ENTRY_BYTES_MAX: Final = 56 << 20
"""The longest data of an entry. One frame between members holds an entry and other messages."""


class LogError(Exception):
    """The log has failed or cannot be opened; the text is a message for the operator."""


class SnapshotCancelled(LogError):
    """The state machine is stopping, and has given up copying or checking a snapshot."""


class LogDamaged(LogError):
    """The log's files lack what they once held. `finding` is the message without its advice."""

    def __init__(self, finding: str) -> None:
        super().__init__(f"{finding}: restore it from a backup")
        self.finding = finding


class UnexpectedLogError(LogError):
    """The log has failed by an error that it does not expect, which is the cause of this one."""

    def __init__(self, what: str, cause: Exception) -> None:
        super().__init__(f"{what}: {str(cause) or repr(cause)}")
        self.__cause__ = cause

    @classmethod
    def of(cls, what: str, error: Exception) -> LogError:
        """The error itself if the log expects it."""
        return error if isinstance(error, LogError) else cls(what, error)


class ProposalDropped(Exception):
    """The proposal was not accepted and never will be: it is safe to propose it again."""


class NoLeader(ProposalDropped):
    """No leader is known."""


class TooManyProposals(ProposalDropped):
    """The queue of proposals not yet durable is full."""


class NotLeader(ProposalDropped):
    """Only the leader can do this."""


class TransferInProgress(ProposalDropped):
    """The leader is transferring leadership and accepts no proposals (thesis 3.10)."""


class ConfChangeRefused(ProposalDropped):
    """The change of members breaks a rule, which the text names."""


class EntryKind(IntEnum):
    """What `Entry.data` holds; stored and sent as this number."""

    NORMAL = 0
    CONF_CHANGE = 1


@dataclass(slots=True, init=False)
class Entry:
    """An entry of the log. A new leader's first entry is NORMAL and has no data.

    Treat as frozen: log, messages and state machine share one object.
    """

    index: Index
    term: Term
    data: bytes
    kind: EntryKind

    def __init__(
        self, index: Index, term: Term, data: bytes, kind: EntryKind = EntryKind.NORMAL
    ) -> None:
        self.index = index
        self.term = term
        self.data = data
        self.kind = kind

    @property
    def size(self) -> int:
        """The entry's bytes for limits."""
        return len(self.data) + ENTRY_OVERHEAD_BYTES


def data_bytes(entries: Iterable[Entry]) -> int:
    """Return the bytes of the entries' data."""
    size = 0
    for entry in entries:
        size += len(entry.data)
    return size


class ChangeKind(IntEnum):
    """One step of membership (thesis 4.1); stored in the log as this number."""

    ADD_LEARNER = 1
    ADD_VOTER = 2
    PROMOTE = 3
    DEMOTE = 4
    REMOVE = 5
    OPEN_BALLOT = 6
    """In this change and the next, `member` is the id of a ballot (`Membership.ballots`)."""
    CLOSE_BALLOT = 7


@dataclass(frozen=True, slots=True)
class ConfChange:
    """A change of one member. `context` belongs to the log's user, such as addresses."""

    kind: ChangeKind
    member: MemberId
    context: bytes = b""

    @property
    def leaving(self) -> MemberId:
        """The member that this change removes or demotes, or `NOBODY`."""
        return self.member if self.kind in (ChangeKind.REMOVE, ChangeKind.DEMOTE) else NOBODY

    def encode(self) -> bytes:
        """Return the change as an entry's data."""
        return _CHANGE.pack(self.kind, self.member) + self.context

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Read a change from an entry's data."""
        kind, member = _CHANGE.unpack_from(data)
        return cls(ChangeKind(kind), MemberId(member), data[_CHANGE.size :])


_CHANGE: Final = struct.Struct(">BQ")


@dataclass(frozen=True, slots=True)
class Membership:
    """The members: voters, and learners that only receive the log."""

    voters: frozenset[MemberId] = frozenset()
    learners: frozenset[MemberId] = frozenset()
    ballots: tuple[int, ...] = ()
    """The open ballots, oldest first: ids that at most one member ever wins. Of two voters, one
    that has won them all is a quorum by itself."""

    @classmethod
    def of(
        cls, voters: Iterable[int], learners: Iterable[int] = (), ballots: Iterable[int] = ()
    ) -> Self:
        """Make a membership of plain numbers."""
        return cls(
            frozenset(map(MemberId, voters)), frozenset(map(MemberId, learners)), tuple(ballots)
        )

    @property
    def members(self) -> list[MemberId]:
        """All members, sorted by id."""
        return sorted(self.voters | self.learners)

    @property
    def majority(self) -> int:
        """How many voters are a majority."""
        return len(self.voters) // 2 + 1

    def after(self, change: ConfChange) -> Membership:
        """Return the membership after a change. Raises `ConfChangeRefused`.

        Only one voter is added or removed at a time, so that every old majority shares a member
        with every new one (thesis 4.1). That closes all ballots; `raft.core.membership` says when a
        leader may propose it.
        """
        member, voters, learners, ballots = change.member, self.voters, self.learners, self.ballots
        alone = frozenset((member,))
        known = member in voters or member in learners
        match change.kind:
            case ChangeKind.OPEN_BALLOT if len(voters) != 2 or member in ballots:
                raise ConfChangeRefused("a ballot needs exactly two voters, and a new id")
            case ChangeKind.OPEN_BALLOT:
                return Membership(voters, learners, (*ballots, member))
            case ChangeKind.CLOSE_BALLOT:
                return Membership(voters, learners, tuple(b for b in ballots if b != member))
            case ChangeKind.ADD_LEARNER | ChangeKind.ADD_VOTER if member == NOBODY or known:
                raise ConfChangeRefused(f"member {member:x} is already in the cluster")
            case ChangeKind.ADD_LEARNER:
                return Membership(voters, learners | alone, ballots)
            case ChangeKind.ADD_VOTER:
                return Membership(voters | alone, learners)
            case ChangeKind.PROMOTE if member not in learners:
                raise ConfChangeRefused(f"member {member:x} is not a learner")
            case ChangeKind.PROMOTE:
                return Membership(voters | alone, learners - alone)
            case ChangeKind.DEMOTE if member not in voters:
                raise ConfChangeRefused(f"member {member:x} is not a voter")
            case ChangeKind.REMOVE if not known:
                raise ConfChangeRefused(f"member {member:x} is not in the cluster")
            case ChangeKind.DEMOTE | ChangeKind.REMOVE if voters == alone:
                raise ConfChangeRefused(f"member {member:x} is the last voter")
            case ChangeKind.DEMOTE:
                return Membership(voters - alone, learners | alone)
            case ChangeKind.REMOVE if member in learners:
                return Membership(voters, learners - alone, ballots)
            case ChangeKind.REMOVE:
                return Membership(voters - alone, learners)


@dataclass(frozen=True, slots=True)
class SnapshotMeta:
    """The last entry that a snapshot covers, and the membership as of that entry."""

    index: Index
    term: Term
    membership: Membership
