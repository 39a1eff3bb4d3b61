"""The requests and replies with which members compare and repair their stores.

They travel as JSON (`kvshim.base.json_values`), and the previous release uses the same keys.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from kvshim.base.json_values import HEX, OMIT_NONE, Key


@dataclass(frozen=True, slots=True)
class StoreHashes:
    """The hashes that a member has without reading its store."""

    segments: Sequence[Sequence[int]] = ()
    """(number, hash) of each segment of the log, as it was applied."""
    compactions: Sequence[Sequence[int]] = ()
    """(hash, previous compact revision, revision) of each compaction."""
    revision: int = 0
    index: int = 0
    """A log entry at which the member has that revision, or a later one."""


@dataclass(frozen=True, slots=True)
class HashRequest:
    """Asks for the hash of all that a member holds at a revision."""

    revision: int
    index: Annotated[int | None, OMIT_NONE] = None
    """A log entry at which some member has that revision, or a later one."""


@dataclass(frozen=True, slots=True)
class HashReply:
    """Either a hash with the compact revision that it starts from, or the reason for a refusal."""

    hash: Annotated[int | None, OMIT_NONE] = None
    compact_revision: Annotated[int | None, OMIT_NONE, Key("compact")] = None
    refused: Annotated[str | None, OMIT_NONE] = None

    @property
    def result(self) -> tuple[int, int] | None:
        """(hash, compact revision); None for a refusal."""
        if self.hash is None or self.compact_revision is None:
            return None
        return self.hash, self.compact_revision


@dataclass(frozen=True, slots=True)
class CheckReply:
    """Has a member's store passed the whole check?"""

    passed: bool


@dataclass(frozen=True, slots=True)
class TablesHash:
    """The hash of a member's leases, users and alarms."""

    hash: int


@dataclass(frozen=True, slots=True)
class CompareRequest:
    """Asks the leader to compare a repaired member with the others."""

    member: Annotated[int, HEX]
    attempt: str = ""
    """See `kvshim.cluster.integrity.polled_job.PolledJob.poll`."""
    automatic: Annotated[bool | None, OMIT_NONE] = None
    """True if no operator has asked for the repair."""


@dataclass(frozen=True, slots=True)
class CompareReply:
    """How that member compares with the others at a revision. Members are hexadecimal ids."""

    revision: int
    equal: bool
    differing: Annotated[Sequence[str], Key("named")] = ()
    unanswered: Annotated[Sequence[str], Key("silent")] = ()


@dataclass(frozen=True, slots=True)
class RepairRequest:
    """Asks a member to replace its store."""

    attempt: str = ""
    """See `kvshim.cluster.integrity.polled_job.PolledJob.poll`."""


@dataclass(frozen=True, slots=True)
class RepairFailure:
    """Why a member could not replace or compare its store."""

    reason: Annotated[str, Key("failed")]


@dataclass(frozen=True, slots=True)
class AppliedEntries:
    """The last entries that a member has applied, up to the index that it was asked for."""

    applied: int
    entries: Sequence[Sequence[int]]
    """(index, term, checksum), the newest first. The checksum of a compacted entry is 0."""


@dataclass(frozen=True, slots=True)
class StoreRequest:
    """Asks a member for its store, as of the entry `applied` or a later one."""

    member: Annotated[int, HEX]
    applied: int


@dataclass(frozen=True, slots=True)
class VersionsRequest:
    """Asks a member for its intact versions with these ids, from `offset` in their encoded form."""

    first_id: int
    last_id: int
    offset: int = 0


@dataclass(frozen=True, slots=True)
class VersionsPart:
    """A part of a `Donation`. `length` and `crc` are those of the whole text of its versions."""

    text: str
    length: int
    crc: int
    through_id: int
    is_complete: bool
    revision: int
    compact_revision: int
