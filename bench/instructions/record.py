"""`counts.toml`: the figures of past releases, and the reasons for which one may grow."""

import tomllib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

FILE = Path(__file__).with_name("counts.toml")
GROWTH_PERCENT_MAX = 3.0
GROWTH_MIB_MAX = 2.0

Counts = Mapping[str, int]
"""Instructions per request, by the name of the workload."""

Memory = Mapping[str, float]
"""MiB of anonymous memory, by the node's state."""


@dataclass(frozen=True, slots=True)
class Growth:
    """Allows the count of `request` to be `percent` above that of the release `since`."""

    since: str
    request: str
    percent: float
    reason: str


@dataclass(frozen=True, slots=True)
class MemoryGrowth:
    """Allows the memory in `state` to be `mib` above that of the release `since`."""

    since: str
    state: str
    mib: float
    reason: str


@dataclass(frozen=True, slots=True)
class Record:
    """The file's content. `counts` and `memory` are by version."""

    counts: Mapping[str, Counts]
    growths: tuple[Growth, ...]
    memory: Mapping[str, Memory]
    memory_growths: tuple[MemoryGrowth, ...]

    @classmethod
    def parse(cls, text: str) -> Record:
        content = tomllib.loads(text)
        return cls(
            content["counts"],
            tuple(Growth(**each) for each in content.get("growth", ())),
            content.get("memory", {}),
            tuple(MemoryGrowth(**each) for each in content.get("memory_growth", ())),
        )

    def unexplained(self, release: str, before: Counts, after: Counts) -> list[str]:
        """The requests that have grown since `release` by more than is allowed."""
        allowed = {
            growth.request: growth.percent
            for growth in self.growths
            if growth.since == release and growth.reason.strip()
        }
        return [
            request
            for request, count in after.items()
            if percent(before[request], count) > allowed.get(request, GROWTH_PERCENT_MAX)
        ]

    def unexplained_memory(self, release: str, before: Memory, after: Memory) -> list[str]:
        """The states whose memory has grown since `release` by more than is allowed."""
        allowed = {
            growth.state: growth.mib
            for growth in self.memory_growths
            if growth.since == release and growth.reason.strip()
        }
        return [
            state
            for state, mib in after.items()
            if mib - before[state] > allowed.get(state, GROWTH_MIB_MAX)
        ]


def percent(before: int, after: int) -> float:
    """The growth; negative for a decrease."""
    return 100 * (after - before) / before
