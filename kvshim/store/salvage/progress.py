"""Reports how far a salvage is, and ends it when its caller cancels."""

from collections.abc import Iterable, Iterator
from typing import Final

from kvshim.store.salvage.inputs import Hooks
from kvshim.store.salvage.report import Interrupted

_PHASE_UNITS: Final = 100


class SalvageProgress:
    """Each phase counts the same."""

    def __init__(self, hooks: Hooks, phases: int) -> None:
        self.is_cancelled = hooks.is_cancelled
        self._on_progress = hooks.on_progress
        self._total = phases * _PHASE_UNITS
        self._finished = self._reported = 0

    def watched[T](self, items: Iterable[T]) -> Iterator[T]:
        """The items. Raises `Interrupted`."""
        for item in items:
            self.raise_if_cancelled()
            yield item

    def at(self, done: int, total: int) -> None:
        """Report the position within the current phase. Raises `Interrupted`."""
        self.raise_if_cancelled()
        units = self._finished + _PHASE_UNITS * min(done, total) // max(total, 1)
        if units > self._reported:
            self._reported = units
            self._on_progress(units, self._total)

    def end_phase(self) -> None:
        self.at(1, 1)
        self._finished += _PHASE_UNITS

    def raise_if_cancelled(self) -> None:
        if self.is_cancelled():
            raise Interrupted("rebuilding the store was cancelled")
