"""Limits failed attempts: counts them by key within a time window. Event loop.

The number of keys is bounded, and a new key replaces the oldest. An attacker with that many
addresses has as many attempts anyway, and the limit of each token still holds.
"""

from collections import OrderedDict
from collections.abc import Callable


class AttemptLimiter:
    """Counts failed attempts by key, such as an address or a token's id."""

    def __init__(
        self, attempts_max: int, window_seconds: float, keys_max: int, clock: Callable[[], float]
    ) -> None:
        """`clock` is monotonic, in seconds."""
        self._attempts_max = attempts_max
        self._window_seconds = window_seconds
        self._keys_max = keys_max
        self._clock = clock
        self._counts: OrderedDict[object, tuple[float, int]] = OrderedDict()

    def exhausted(self, key: object) -> bool:
        """True if the key has no attempt left until its window ends."""
        began, count = self._counts.get(key, (0.0, 0))
        return count >= self._attempts_max and self._clock() < began + self._window_seconds

    def count(self, key: object) -> None:
        """Count a failed attempt."""
        began, count = self._counts.get(key, (self._clock(), 0))
        if self._clock() >= began + self._window_seconds:
            began, count = self._clock(), 0
        self._counts[key] = (began, count + 1)
        if len(self._counts) > self._keys_max:
            self._counts.popitem(last=False)
