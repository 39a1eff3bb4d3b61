"""Records the commit index once a second, and keeps each record until it is uploaded.

Event loop.
"""

from bisect import bisect_right
from collections.abc import Sequence
from typing import Final

from kvshim.backup.layout.changes import TimeMark
from kvshim.backup.layout.markers import Gap

MOMENTS_MAX: Final = 50_000
"""Equal to the number of entries that the log retains for backups."""

GAPS_MAX: Final = 100

GAP_MS: Final = 5_000
"""A longer interval between two moments is a gap. An election takes less."""

CLOCK_MS_MAX: Final = 60_000
"""Clocks may differ, or go back, by this much within one timeline."""


class Moments:
    """The commit times and the gaps that are not uploaded yet.

    Every member with --backup-to records moments, in case it must take over as the sender.
    """

    def __init__(self) -> None:
        self._moments: list[TimeMark] = []
        self._gaps: list[Gap] = []
        self._last_forgotten: TimeMark | None = None
        self.newest: TimeMark | None = None
        """The last recorded moment, even if it has no new entry."""

    def reach(self, time_ms: int) -> bool:
        """Would a moment at this time follow the last one without a gap?"""
        last = self.newest
        return last is not None and -CLOCK_MS_MAX <= time_ms - last.time_ms <= GAP_MS

    def note(self, time_ms: int, index: int) -> None:
        """Record that entries up to `index` include every write acknowledged before `time_ms`."""
        last = self.newest
        if last is None or time_ms < last.time_ms - CLOCK_MS_MAX:
            self._moments, self._gaps, last = [], [], None
            self._last_forgotten = None
        if last is None or time_ms > last.time_ms + GAP_MS:
            self._add_gap(Gap(index, 0 if last is None else last.time_ms, time_ms))
        if last is None or index > last.index:
            self._moments.append(TimeMark(time_ms, index))
        self.newest = TimeMark(time_ms, index if last is None else max(index, last.index))
        if len(self._moments) > MOMENTS_MAX:
            dropped = self._moments[MOMENTS_MAX // 10]
            self.forget(dropped.index, dropped.time_ms)

    def between(self, index: int, last: int) -> Sequence[TimeMark]:
        """Moments of entries after `index`, up to `last`."""
        return self._moments[self._after(index) : self._after(last)]

    def to_upload(self, index: int, last: int) -> list[TimeMark]:
        """The moments for a file of the entries after `index`, up to `last`.

        If entries are uploaded again, the last forgotten moment gives the state where their gap
        ends. Without it, a restore to that time would lack all of them.
        """
        moments, forgotten = list(self.between(index, last)), self._last_forgotten
        if forgotten is not None and index < forgotten.index <= last:
            moments.insert(0, forgotten)
        if self.newest is not None and self.newest.index == last and self.newest not in moments:
            moments.append(self.newest)
        return moments

    def first_after(self, index: int) -> TimeMark | None:
        """The oldest moment of an entry after `index`."""
        at = self._after(index)
        return self._moments[at] if at < len(self._moments) else None

    def gaps(self, from_ms: int, to_ms: int) -> list[Gap]:
        """The gaps that begin before `to_ms`, without their parts before `from_ms`."""
        clipped = (Gap(gap.index, max(gap.from_ms, from_ms), gap.to_ms) for gap in self._gaps)
        return [gap for gap in clipped if gap.from_ms < to_ms and gap.to_ms > gap.from_ms + GAP_MS]

    def forget(self, index: int, time_ms: int) -> None:
        """Drop the moments up to `index`.

        If those entries are uploaded again, the time up to `time_ms` is recorded as a gap.
        """
        if count := self._after(index):
            last = self._moments[count - 1]
            self._last_forgotten = TimeMark(min(last.time_ms, time_ms), last.index)
            del self._moments[:count]
        later = [gap for gap in self._gaps if gap.to_ms > time_ms]
        is_covered = bool(later) and later[0].from_ms == 0
        self._gaps = later if is_covered else [Gap(index, 0, time_ms), *later]

    def _add_gap(self, gap: Gap) -> None:
        if len(self._gaps) >= GAPS_MAX:
            gap = Gap(gap.index, self._gaps.pop().from_ms, gap.to_ms)
        self._gaps.append(gap)

    def _after(self, index: int) -> int:
        return bisect_right(self._moments, index, key=lambda moment: moment.index)
