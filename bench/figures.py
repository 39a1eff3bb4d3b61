"""Computes medians, ratios and verdicts from the records of a run. Pure."""

import statistics
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from bench.goals import Figure, shown

Record = dict[str, Any]
OURS = "kvshim"


@dataclass(frozen=True, slots=True)
class Line:
    """The result for one figure: each server's median, and whether the goal was met."""

    figure: Figure
    medians: dict[str, float]

    @property
    def ratio(self) -> float | None:
        """kvshim's median divided by the other server's.

        None if either is missing, or if the divisor is 0, as short CPU times can be.
        """
        ours, theirs = self.medians.get(OURS), self.medians.get(self.figure.beside)
        return ours / theirs if ours is not None and theirs else None

    @property
    def margin(self) -> float | None:
        """The factor by which the result beats the goal."""
        return self.figure.margin(self.medians.get(OURS), self.ratio)

    @property
    def verdict(self) -> str:
        """Whether the goal is met; empty if there is no goal or not enough data."""
        if self.margin is None:
            return ""
        return "met" if self.margin >= 1 else "not met"


def medians(records: Sequence[Record]) -> dict[str, dict[str, float]]:
    """Compute the median of each figure and server, over all rounds that measured it."""
    values: dict[str, dict[str, list[float]]] = {}
    for record in records:
        for name, value in record["figures"].items():
            values.setdefault(name, {}).setdefault(record["server"], []).append(value)
    return {
        name: {server: statistics.median(found) for server, found in by_server.items()}
        for name, by_server in values.items()
    }


def lines(run: dict[str, Any]) -> list[Line]:
    """Return the table of a run's results, in the order of the goals."""
    found = run["medians"]
    figures = shown(run["measurements"])
    return [Line(figure, found[figure.name]) for figure in figures if figure.name in found]
