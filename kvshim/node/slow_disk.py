"""Detects a disk that is always slow, such as an SD card. `slow fdatasync` reports single waits.

The thread that writes the log owns a `SlowDisk`.
"""

import time
from collections import deque
from collections.abc import Callable
from typing import Final

from kvshim.cluster.membership.timing import SLOW_WRITE_SECONDS
from kvshim.pb.kvshim.member_pb2 import SlowLeaderReplaced
from raft.options import SlowLeadership

WRITES: Final = 50
"""The median is over this many writes, so that single spikes of a good disk do not count."""

SLOW_SECONDS: Final = 0.010
"""etcd recommends that the 99th percentile of fsyncs is below this. Here the median must be."""

RECENT_WRITES: Final = 5
"""A very slow disk is recognized by this many writes, since `WRITES` of them take too long."""

PAUSE_SECONDS: Final = 60.0
"""The minimum time between two reports."""

REPLACED_SHOWN_SECONDS: Final = 24 * 3600.0
"""`kvshim status` says for this long that the disk has cost this member its leadership."""


class SlowDisk:
    """Gets the duration of each write, and reports periodically if most are slow."""

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        self._now = now
        self._seconds: list[float] = []
        self._recent: deque[float] = deque([0.0] * RECENT_WRITES, RECENT_WRITES)
        self._not_before = now()
        self.newest_seconds = 0.0
        self._lost_leadership: tuple[float, SlowLeadership] | None = None

    @property
    def recent_seconds(self) -> float:
        """The median of the last few writes. Any thread."""
        return sorted(self._recent)[RECENT_WRITES // 2]

    def note_lost_leadership(self, ended: SlowLeadership) -> None:
        """The disk has cost this member its leadership."""
        self._lost_leadership = self._now(), ended

    def replaced(self) -> SlowLeaderReplaced | None:
        """The last time that the disk cost this member its leadership, if recent. Any thread."""
        if self._lost_leadership is None:
            return None
        lost_at, ended = self._lost_leadership
        seconds_ago = self._now() - lost_at
        if seconds_ago > REPLACED_SHOWN_SECONDS:
            return None
        return SlowLeaderReplaced(
            seconds_ago=seconds_ago,
            write_seconds=ended.write_seconds,
            others_seconds=ended.others_seconds,
        )

    def slow_median(self, seconds: float) -> float | None:
        """Add a write; returns the median of the last ones if it is due for a report."""
        self.newest_seconds = seconds
        self._seconds.append(seconds)
        self._recent.append(seconds)
        if len(self._seconds) >= WRITES:
            median = sorted(self._seconds)[WRITES // 2]
            self._seconds.clear()
        elif seconds >= SLOW_WRITE_SECONDS and self.recent_seconds >= SLOW_WRITE_SECONDS:
            median = self.recent_seconds
        else:
            return None
        if median < SLOW_SECONDS or self._now() < self._not_before:
            return None
        self._not_before = self._now() + PAUSE_SECONDS
        return median
