"""What a backup job reports to its node, one line of JSON for each report. Pure."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Annotated, Final

from kvshim.backup.layout.markers import HistoryId, Mark
from kvshim.backup.layout.names import EntryName
from kvshim.backup.layout.position import Position
from kvshim.backup.layout.restorable import Restorable
from kvshim.backup.work.pruning import Pruned
from kvshim.base.errors import KvshimError
from kvshim.base.json_values import Key, from_json, to_json


@dataclass(frozen=True, slots=True)
class Uploaded:
    """The full backup and its manifest are in the destination, so it can be restored."""

    stem: Annotated[str, Key("sent")]
    stamp_ms: int
    """The cluster's running time that the backup is stamped with."""


@dataclass(frozen=True, slots=True)
class Verified:
    """The full backup is verified, and pinned if that was requested."""

    stem: Annotated[str, Key("proved")]


@dataclass(frozen=True, slots=True)
class ChangesIntact:
    """The changes were read back. `stamp_ms` is as in `Uploaded`."""

    files: Annotated[int, Key("read_back")]
    stamp_ms: int


@dataclass(frozen=True, slots=True)
class FoundHistory:
    """A history in the destination that has this cluster's id."""

    label: str
    history: HistoryId | None
    number: int
    """The number of its newest timeline."""
    begun_ms: int
    stamp_ms: int
    keys: Sequence[str]
    """Names of the keys that its retained backups need; an empty name means unencrypted."""
    replaced: Sequence[str]
    """Labels of the other histories that it has replaced."""
    position: Position | None
    """None without a complete full backup."""
    recorded_ms: int | None = None
    """Moments and gaps are uploaded up to this time. A full backup may make `position` later."""
    revision_max: int = 0
    """An upper bound on its revisions."""
    is_dismissed: bool = False
    preceding: Sequence[EntryName] = ()
    """The entries before an empty last one, while a member must choose among several histories."""
    dismissal: str = ""
    """The marker that would dismiss it; empty without a `position`."""
    newest: Mark | None = None
    """Its latest recorded activity."""
    ahead_ms: int | None = None
    """For how long it has run since its first entry after `SurveyJob.log_end`, if it has one."""


@dataclass(frozen=True, slots=True)
class Surveyed:
    """The contents of the destination before retention is applied."""

    next_number: int
    """The number for a new timeline."""
    histories: Sequence[FoundHistory]
    heads: Sequence[Restorable] = ()
    """The histories that were neither replaced nor dismissed; see `SurveyJob.all_clusters`."""


@dataclass(frozen=True, slots=True)
class RetentionApplied:
    """Expired backups were deleted or, in a dry run, counted."""

    pruned: Pruned


@dataclass(frozen=True, slots=True)
class OpensOldTimelines:
    """The job is about to download full backups written by 0.2.0, to find out who owns them."""

    opens_old: bool = True


@dataclass(frozen=True, slots=True)
class Rebuilt:
    """The store is rebuilt from this full backup."""

    stem: Annotated[str, Key("rebuilt")]


@dataclass(frozen=True, slots=True)
class Failed:
    """The job did not finish. Its earlier reports are still valid."""

    error: str


type JobReport = (
    Uploaded
    | Verified
    | ChangesIntact
    | Surveyed
    | RetentionApplied
    | OpensOldTimelines
    | Rebuilt
    | Failed
)
type OnReport = Callable[[JobReport], None]


_KINDS: Final[dict[str, type[JobReport]]] = {
    "sent": Uploaded,
    "proved": Verified,
    "read_back": ChangesIntact,
    "histories": Surveyed,
    "pruned": RetentionApplied,
    "opens_old": OpensOldTimelines,
    "rebuilt": Rebuilt,
    "error": Failed,
}
"""Each kind of report, by a JSON key that no other kind has."""


@dataclass(frozen=True, slots=True)
class JobResult:
    """All reports of a job that has ended."""

    reports: Sequence[JobReport]

    def find[R: JobReport](self, kind: type[R]) -> R | None:
        """The first report of this kind, if there is one."""
        return next((report for report in self.reports if isinstance(report, kind)), None)

    def require[R: JobReport](self, kind: type[R]) -> R:
        """Like `find`, but raises `KvshimError` with the job's error if it did not get that far."""
        if (report := self.find(kind)) is None:
            raise KvshimError(self.error)
        return report

    @property
    def error(self) -> str:
        """Why the job did not finish; empty if it did."""
        failed = self.find(Failed)
        return "" if failed is None else failed.error


def encode_report(report: JobReport) -> str:
    """The report as one line of JSON, without the newline."""
    return json.dumps(to_json(report))


def decode_report(line: str | bytes) -> JobReport | None:
    """The inverse of `encode_report`. Raises `ValueError`.

    None for an unknown kind: after a package upgrade, the child is newer than the running node.
    """
    values = json.loads(line)
    return next((from_json(kind, values) for key, kind in _KINDS.items() if key in values), None)
