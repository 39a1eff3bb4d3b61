"""Forecasts when a store will reach its quota. Pure.

The size rises and falls with each compaction, so only the smallest size of each period counts.
Growth is steady if that rose five times in a row, and its rate is the least of these rises. An
import or an installation ends sooner.
"""

from collections import deque
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

SAMPLE_SECONDS: Final = 60
HORIZON_SECONDS: Final = 86_400
PERIODS: Final = 6
PERIOD_SAMPLES: Final = (10, 60)
"""The longer period shows growth that comes in bursts, as from an hourly job."""


@dataclass(frozen=True, slots=True)
class Forecast:
    full_in_seconds: int
    since_revision: int
    grown_bytes: int
    """The store has grown steadily since that revision, by at least this much."""


class Growth:
    """The samples of the last six hours."""

    def __init__(self) -> None:
        self._sizes: deque[int] = deque(maxlen=PERIODS * max(PERIOD_SAMPLES))
        self._revisions: deque[int] = deque(maxlen=self._sizes.maxlen)

    def add(self, size: int, revision: int) -> None:
        """Call it every `SAMPLE_SECONDS`."""
        self._sizes.append(size)
        self._revisions.append(revision)

    def revision_before(self, seconds: int) -> int:
        """The revision this long ago; 0 if it is unknown."""
        back = seconds // SAMPLE_SECONDS + 1
        return self._revisions[-back] if back <= len(self._revisions) else 0

    def last_below(self, size: int) -> tuple[int, int] | None:
        """The size and the revision of the last sample that is smaller than this."""
        samples = zip(reversed(self._sizes), reversed(self._revisions), strict=True)
        return next((sample for sample in samples if sample[0] < size), None)

    def forecast(self, quota: int) -> Forecast | None:
        """None unless steady growth reaches the quota within a day."""
        for period in PERIOD_SAMPLES:
            count = PERIODS * period
            sizes = list(self._sizes)[-count:]
            if len(sizes) < count:
                break
            floors = [min(sizes[start : start + period]) for start in range(0, count, period)]
            rise = min(after - before for before, after in pairwise(floors))
            if rise > 0:
                seconds = (quota - sizes[-1]) * period * SAMPLE_SECONDS // rise
                if 0 < seconds <= HORIZON_SECONDS:
                    return Forecast(seconds, self._revisions[-count], floors[-1] - floors[0])
        return None
