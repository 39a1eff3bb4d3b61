"""Counters and histograms for every call or batch: plain numbers that are read at each scrape.

They take no lock: each call increments several, and locks would show on the event loop. Only one
thread may change each of these.
"""

import math
from collections.abc import Sequence
from itertools import accumulate

from kvshim.metrics.exposition import go_number
from kvshim.metrics.families import Family, Registry, Sample


class Tally:
    """A monotonically increasing counter."""

    __slots__ = ("total",)

    def __init__(self) -> None:
        self.total = 0


class TallyFamily:
    """The tallies of one metric, by the values of its labels."""

    def __init__(
        self, name: str, text: str, labels: Sequence[str] = (), *, registry: Registry
    ) -> None:
        self._name = name
        self._text = text
        self._labels = tuple(labels)
        self._tallies: dict[tuple[str, ...], Tally] = {}
        registry.register(name, self)

    def labels(self, *values: str) -> Tally:
        """Return the tally for these label values, in label order; the same one on each call."""
        assert len(values) == len(self._labels)
        return self._tallies.setdefault(values, Tally())

    def collect(self) -> Family:
        """Called at each scrape, on any thread."""
        samples = [
            Sample(self._name, dict(zip(self._labels, values, strict=True)), tally.total)
            for values, tally in self._tallies.copy().items()
        ]
        return Family(self._name, self._text, "counter", samples)


class BucketCounts:
    """Counts values by bucket. `buckets` are rising upper bounds."""

    __slots__ = ("bounds", "counts", "total")

    def __init__(self, buckets: Sequence[float]) -> None:
        self.bounds = [*buckets, math.inf]
        self.counts = [0] * len(self.bounds)
        self.total = 0.0

    def observe(self, value: float) -> None:
        """Count one value."""
        # Most values are in the first buckets, and compiled this is faster than `bisect`.
        bucket = 0
        while value > self.bounds[bucket]:
            bucket += 1
        self.counts[bucket] += 1
        self.total += value

    def samples(self, name: str, labels: dict[str, str]) -> list[Sample]:
        """For each bound the number of values up to it, then their count and their sum."""
        totals = list(accumulate(self.counts.copy()))
        buckets = [
            Sample(f"{name}_bucket", {**labels, "le": go_number(bound)}, total)
            for bound, total in zip(self.bounds, totals, strict=True)
        ]
        count = Sample(f"{name}_count", labels, totals[-1])
        return [*buckets, count, Sample(f"{name}_sum", labels, self.total)]


class TallyHistogram:
    """A histogram without labels."""

    def __init__(
        self, name: str, text: str, buckets: Sequence[float], *, registry: Registry
    ) -> None:
        self._name = name
        self._text = text
        self._values = BucketCounts(buckets)
        self.observe = self._values.observe
        registry.register(name, self)

    def collect(self) -> Family:
        """Called at each scrape, on any thread. The sum may lack a concurrent value."""
        return Family(self._name, self._text, "histogram", self._values.samples(self._name, {}))


class TallyHistogramFamily:
    """The histograms of one metric, by the values of its labels."""

    def __init__(
        self,
        name: str,
        text: str,
        labels: Sequence[str],
        buckets: Sequence[float],
        *,
        registry: Registry,
    ) -> None:
        self._name = name
        self._text = text
        self._labels = tuple(labels)
        self._buckets = buckets
        self._values: dict[tuple[str, ...], BucketCounts] = {}
        registry.register(name, self)

    def labels(self, *values: str) -> BucketCounts:
        """Return the distribution for these label values; the same one on each call."""
        found = self._values.get(values)
        if found is None:
            assert len(values) == len(self._labels)
            found = self._values.setdefault(values, BucketCounts(self._buckets))
        return found

    def collect(self) -> Family:
        """Called at each scrape, on any thread."""
        samples: list[Sample] = []
        for values, found in self._values.copy().items():
            samples += found.samples(self._name, dict(zip(self._labels, values, strict=True)))
        return Family(self._name, self._text, "histogram", samples)
