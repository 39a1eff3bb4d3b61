"""Revisions that physical compaction spares for a while, because somebody still reads them.

Responses in flight and snapshots that are being written retain them. The list only guides
compaction. Whether a revision can still be read is answered by the snapshot that reads it
(`ReadView.is_intact`), so an expired entry can never lead to a wrong answer. Any thread.
"""

import itertools
import threading
import time
from collections.abc import Callable
from typing import Final

from kvshim.base.types import Revision

RETAIN_SECONDS_MAX: Final = 30.0


class RetainedRevisions:
    """The retained revisions, each with its deadline."""

    def __init__(
        self, on_release: Callable[[], None], now: Callable[[], float] = time.monotonic
    ) -> None:
        """`on_release` is called whenever a revision is released or expires."""
        self._now = now
        self._lock = threading.Lock()
        self._numbers = itertools.count()
        self._retained: dict[int, tuple[Revision, float]] = {}
        self._on_release = on_release

    def retain(self, revision: Revision) -> int:
        """Spare what is alive at a revision. Returns a number for `release`."""
        number = next(self._numbers)
        with self._lock:
            self._retained[number] = (revision, self._now() + RETAIN_SECONDS_MAX)
        return number

    def renew(self, number: int) -> None:
        """Extend the deadline; only for work that no client can delay.

        An expired entry stays expired.
        """
        with self._lock:
            if number in self._retained:
                self._retained[number] = (
                    self._retained[number][0],
                    self._now() + RETAIN_SECONDS_MAX,
                )

    def release(self, number: int) -> None:
        """The reader has finished or given up. Releasing twice is harmless."""
        with self._lock:
            released = self._retained.pop(number, None) is not None
        if released:
            self._on_release()

    def expire(self) -> None:
        """Remove the entries whose deadline has passed."""
        now = self._now()
        with self._lock:
            late = [number for number, (_, deadline) in self._retained.items() if deadline <= now]
        for number in late:
            self.release(number)

    def oldest(self) -> Revision | None:
        """The oldest revision that is retained, or None."""
        now = self._now()
        with self._lock:
            return min(
                (revision for revision, deadline in self._retained.values() if deadline > now),
                default=None,
            )
