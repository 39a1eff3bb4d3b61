"""The newest state of a history in a destination, and the command that restores it. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Self

from kvshim.advice.machine import Machine
from kvshim.backup.layout.histories import History
from kvshim.backup.layout.markers import HistoryId, Predecessor
from kvshim.backup.layout.names import EntryName
from kvshim.backup.layout.times import format_time
from kvshim.cluster.operator.newest_data import Candidate, End, Origin


@dataclass(frozen=True, slots=True)
class Restorable:
    """A history that has a complete full backup."""

    cluster_id: int
    history: HistoryId | None
    tag: str
    at: EntryName
    time_ms: int
    has_gap: bool
    """Later changes exist, but a file before them is missing."""
    dismissal: str
    """The file that `kvshim backup dismiss` creates for it."""
    contents: str = ""
    """How much it holds, in words; empty if that is unknown."""
    surplus: str = ""
    """See `Candidate.surplus`."""
    begun_ms: int = 0
    first_timeline: int = 0
    """The number of its oldest timeline. All histories of a cluster id share one series."""
    predecessors: Sequence[Predecessor] = ()
    was_dismissed: bool = False
    """The operator has dismissed it once, although it may have grown since."""

    @classmethod
    def of(cls, history: History) -> Self:
        timeline = history.latest
        at, time_ms = timeline.end.entry, timeline.restore_point_ms
        has_gap = history.newest.index > at.index
        dismissal = timeline.folder + history.dismissal.file
        return cls(
            cluster_id=history.cluster_id,
            history=history.id,
            tag=history.tag,
            at=at,
            time_ms=time_ms,
            has_gap=has_gap,
            dismissal=dismissal,
            begun_ms=history.begun_ms,
            first_timeline=history.timelines[0].name.number,
            predecessors=tuple(history.predecessors),
            was_dismissed=any(each.dismissals for each in history.timelines),
        )

    @property
    def label(self) -> str:
        """A value for `--cluster` that stays unique if another history gets the same id."""
        return f"{self.cluster_id:x}-{self.tag}"

    def candidate(self, machine: Machine, options: Sequence[str], *, is_fork: bool) -> Candidate:
        """These backups as a source of data. `options` are those of `NodeSetup.restore_options`."""
        source = [*options, "--cluster", self.label]
        if self.has_gap:
            source.append("--allow-missing")
        return Candidate(
            origin=Origin.BACKUPS,
            title=f"the backups of cluster {self.label} as of {format_time(self.time_ms)}",
            end=End(self.at.term, self.at.index),
            machine=machine,
            source=source,
            is_fork=is_fork,
            surplus=self.surplus,
            label=self.label,
        )
