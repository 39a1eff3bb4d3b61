"""Computes quantiles of a Prometheus histogram between two scrapes. Pure."""

import math
import re
from collections.abc import Mapping

Buckets = Mapping[float, float]
"""Cumulative counts by upper bound. The last bound is infinite."""


def buckets(page: str, name: str) -> Buckets:
    """Parse the named histogram, which must have no labels. Raises ValueError if it is missing."""
    found = re.findall(rf'^{name}_bucket{{le="([^"]+)"}} (\S+)$', page, re.MULTILINE)
    if not found:
        raise ValueError(f"the metrics page has no histogram {name}")
    return {float(bound): float(count) for bound, count in found}


def between(before: Buckets, after: Buckets) -> Buckets:
    """Return the observations made between two scrapes."""
    return {bound: count - before[bound] for bound, count in after.items()}


def count(of: Buckets) -> int:
    """Return the number of observations."""
    return int(of[math.inf])


def quantile(of: Buckets, share: float) -> float:
    """Estimate a quantile by linear interpolation within its bucket, as Prometheus does.

    Returns the last finite bound if the quantile is above it, and 0 if there are no observations.
    """
    wanted, below, lower = share * of[math.inf], 0.0, 0.0
    for bound in sorted(of):
        if of[bound] >= wanted and of[bound] > below:
            if math.isinf(bound):
                return lower
            return lower + (bound - lower) * (wanted - below) / (of[bound] - below)
        below = of[bound]
        lower = lower if math.isinf(bound) else bound
    return 0.0
