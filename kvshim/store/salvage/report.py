"""What a salvage costs, and why one fails. Plain values."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, IntEnum
from typing import Final

from kvshim.base.errors import StorageError
from kvshim.base.types import KeyRange
from kvshim.pb.kvshim.member_pb2 import Member

LOSSES_LISTED: Final = 100


class Grade(IntEnum):
    """How much the damaged store proves about the new one."""

    LOSSY = 0
    """There are losses."""
    INFERRED = 1
    """No loss is known, but there is no proof: `kv` was rebuilt, or the log is missing."""
    PROVEN = 2
    """Nothing present is lost. Old versions are, which counts as a compaction."""
    WHOLE = 3
    """Nothing is lost: the compact revision and the hashes are those of an undamaged member."""


class LossKind(Enum):
    KEY = "key"
    """The key existed, and is absent now."""
    UNCERTAIN = "uncertain"
    """Keys in the range may be missing, outdated, or back after their deletion."""
    WRITE = "write"
    """An entry of the log was discarded."""
    LEASE = "lease"
    USER = "user"
    ROLE = "role"
    AUTH = "auth"
    """Whether authentication was enabled is unknown. It is enabled now."""
    SETTING = "setting"


@dataclass(frozen=True, slots=True)
class Loss:
    """One item of the price."""

    kind: LossKind
    text: str
    """A clause for the operator, without keys or values."""
    keys: KeyRange | None = None
    """For `KEY`, where it is a single key, and for `UNCERTAIN`."""


UNKNOWN_KEYS: Final = "possibly an unknown number of keys or their latest changes"

_COUNTED: Final = {
    LossKind.KEY: ("1 key", "{} keys"),
    LossKind.UNCERTAIN: (UNKNOWN_KEYS,) * 2,
    LossKind.WRITE: ("1 logged write", "{} logged writes"),
    LossKind.LEASE: ("the TTL of leases",) * 2,
    LossKind.USER: ("users",) * 2,
    LossKind.ROLE: ("roles",) * 2,
    LossKind.AUTH: ("the authentication setting",) * 2,
    LossKind.SETTING: ("cluster settings",) * 2,
}
_UNPROVEN: Final = "any writes that the damage has hidden"


@dataclass(frozen=True, slots=True)
class Report:
    """Lists the losses. Its numbers are the old store's in an estimate, else the draft's."""

    grade: Grade
    reason: str
    """Why the grade is not higher. Names no key."""
    losses: tuple[Loss, ...]
    """The first `LOSSES_LISTED`; `Hooks.on_loss` gets all."""
    counts: Mapping[LossKind, int]
    keys_kept: int
    loses_history: bool
    needs_root: bool
    """Authentication stays enabled, and the user root is lost."""
    index: int
    term: int
    revision: int
    members: tuple[Member, ...]
    bytes_needed: int
    silent_donors: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    """The texts of the losses that must not scroll away in a long list."""

    def summary(self) -> str:
        """What is lost, to follow the word "loses". Names no key: notifications quote it."""
        parts = [
            forms[count > 1].format(count)
            for kind, forms in _COUNTED.items()
            if (count := self.counts.get(kind, 0))
        ]
        if self.loses_history:
            parts.append("old versions of keys")
        if not parts:
            return "nothing" if self.grade is Grade.WHOLE else _UNPROVEN
        return " and ".join(filter(None, (", ".join(parts[:-1]), parts[-1])))


class SalvageError(StorageError):
    """No store was built, and nothing was changed. It is not a new finding of damage."""


class NoRoom(SalvageError):
    """The disk lacks the space for a second store."""

    def __init__(self, missing_bytes: int) -> None:
        missing_mib = -(-missing_bytes >> 20)
        super().__init__(f"rebuilding the store needs {missing_mib} MiB more free disk space")
        self.missing_bytes = missing_bytes


class BelowGrade(SalvageError):
    """The price is higher than the caller accepts."""

    def __init__(self, report: Report) -> None:
        super().__init__(f"rebuilding the store loses {report.summary()}: {report.reason}")
        self.report = report


class Unsalvageable(SalvageError):
    """The store is missing, foreign or newer, has no schema, or does not match its WAL or log."""


class Interrupted(SalvageError):
    """The caller cancelled, or the store changed meanwhile. It may be tried again."""
