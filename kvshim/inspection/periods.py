"""Turns the times and revisions that a user gives into moments and windows of a source."""

from dataclasses import dataclass
from typing import Final

from kvshim.inspection.source import AmbiguousTime, Moment, NotKept, Reach, Source


@dataclass(frozen=True, slots=True)
class When:
    """A time or a revision; with neither, the newest state."""

    time_ms: int | None = None
    revision: int | None = None
    is_default: bool = False
    """The user did not name the time. If a clock showed it twice, a window begins at the first."""

    @property
    def given(self) -> bool:
        return self.time_ms is not None or self.revision is not None

    def resolve(self, source: Source) -> Moment:
        """Raises `NotKept`."""
        if self.revision is not None:
            return source.moment_of(self.revision)
        if self.time_ms is not None:
            return source.moment_at(self.time_ms)
        return source.reach().newest


NOT_GIVEN: Final = When()


@dataclass(frozen=True, slots=True)
class Window:
    """The changes after one moment, through another."""

    after: Moment
    through: Moment
    gaps: tuple[tuple[Moment, Moment], ...] = ()
    """Between these, the changes are not known."""
    is_clipped: bool = False
    """Whether it begins later than was asked for, or may do so."""

    @property
    def is_complete(self) -> bool:
        return not self.gaps and not self.is_clipped

    @property
    def minutes(self) -> float | None:
        """How long it is without its gaps; None if that is unknown, or under a second."""
        total = 0
        for sign, (first, last) in [(1, (self.after, self.through)), *((-1, g) for g in self.gaps)]:
            if first.time_ms is None or last.time_ms is None:
                return None
            total += sign * (last.time_ms - first.time_ms)
        return total / 60_000 if total >= 1000 else None


def window_of(source: Source, reach: Reach, since: When, through: Moment) -> Window:
    """As much of the period from `since` as the source has; without `since`, all that it has.

    Raises `NotKept` for a time if the source knows no times, or has it twice.
    """
    after, is_clipped = reach.oldest, False
    if since.given:
        try:
            after = since.resolve(source)
        except AmbiguousTime as error:
            if not since.is_default:
                raise
            return window_of(source, reach, When(revision=error.revisions[0]), through)
        except NotKept:
            ends = (end for each in reach.periods for end in (each.first, each.last))
            if since.time_ms is not None and all(end.time_ms is None for end in ends):
                raise
            later = [each.first for each in reach.periods if not _is_before(each.last, since)]
            after = later[0] if later else reach.newest
            is_clipped = bool(later) and after.revision > 1  # nothing precedes revision 1
    after = min(after, through, key=lambda each: each.revision)
    gaps = (
        (last, first)
        for last, first in reach.gaps
        if after.revision <= last.revision and first.revision <= through.revision
    )
    return Window(after, through, tuple(gaps), is_clipped)


def _is_before(moment: Moment, when: When) -> bool:
    if when.time_ms is None:
        return moment.revision < (when.revision or 0)
    return moment.time_ms is not None and moment.time_ms < when.time_ms
